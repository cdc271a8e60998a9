"""Tracks whether a log directory is online. Its logs and its writer share one instance."""

import errno
from collections.abc import Callable
from threading import Lock
from typing import Protocol
from weakref import WeakSet

from millstream_server.runtime.system.interfaces import Clock
from millstream_server.storage.model.errors import (
    DirectoryOfflineError,
    DiskFullError,
    DiskRefusedError,
    StorageError,
)

_NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
# Errors that leave the disk unchanged: too many open files, or a read-only or forbidden path.
_DENIED = frozenset({errno.EMFILE, errno.ENFILE, errno.EROFS, errno.EACCES, errno.EPERM})


def is_temporary(error: OSError) -> bool:
    """Return True if the error may be temporary: no space, no permission or no free descriptor."""
    return error.errno in _NO_SPACE or error.errno in _DENIED


class FailsWithDirectory(Protocol):
    """A log, which is offline once its directory is."""

    def fail(self, error: StorageError) -> None:
        """Go offline. Any thread may call this."""


class DirectoryHealth:
    """Records a directory's first fatal failure, which lasts until the process exits. Also detects
    a stalled disk, which may recover."""

    def __init__(self, path: str, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        #: Frees disk space for a trim that lacks it, or returns False. It blocks.
        self.release_for_trim: Callable[[], bool] = lambda: False
        # The monotonic time at which the current operation began. The writer thread writes it,
        # and the event loop reads it.
        self._operation_since_ms: int | None = None
        self.failure: DirectoryOfflineError | None = None
        self._logs: WeakSet[FailsWithDirectory] = WeakSet()
        self._lock = Lock()

    def watch(self, log: FailsWithDirectory) -> None:
        """Notify a log of the directory's failure, also if that has already happened."""
        with self._lock:
            self._logs.add(log)
            if self.failure is not None:
                log.fail(self.failure)

    def begin_operation(self) -> None:
        """Record that a disk operation begins, and that the previous one has finished."""
        self._operation_since_ms = self._clock.monotonic_ms()

    def end_operations(self) -> None:
        """Record that no disk operation is running."""
        self._operation_since_ms = None

    def stuck_ms(self) -> int:
        """Return how long the current operation has been running, or 0 if there is none. A stalled
        disk returns no errors, so the node uses this value to decide when to resign its leaderships
        (see ``NodeRegistration``)."""
        since_ms = self._operation_since_ms
        return 0 if since_ms is None else self._clock.monotonic_ms() - since_ms

    def check(self) -> None:
        """Raise DirectoryOfflineError if the directory has failed."""
        if self.failure is not None:
            raise self.failure

    def fail(self, action: str, error: BaseException) -> DirectoryOfflineError:
        """Take the directory offline (invariant 32). Returns the error to raise."""
        with self._lock:
            if self.failure is None:
                self.failure = DirectoryOfflineError(
                    f"log directory {self._path} is offline: {action} failed: {error!r}"
                )
                for log in self._logs:
                    log.fail(self.failure)
            return self.failure

    def error_for(self, action: str, error: OSError) -> StorageError:
        """Return the error to raise for a failed step that changed nothing. An I/O error also takes
        the directory offline."""
        if error.errno in _NO_SPACE:
            return DiskFullError(f"{action} failed: no space in {self._path}: {error.strerror}")
        if error.errno in _DENIED:
            return DiskRefusedError(f"{action} failed in {self._path}: {error.strerror}")
        return self.fail(action, error)
