"""Whether a log directory still works. One object, shared by its logs and its writer."""

import errno

from millstream_server.runtime.system.interfaces import Clock
from millstream_server.storage.model.errors import (
    DirectoryOfflineError,
    DiskFullError,
    DiskRefusedError,
    StorageError,
)

_NO_ROOM = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
# Refusals that leave the disk as it was: too many open files, a read-only or forbidden path.
_REFUSALS = frozenset({errno.EMFILE, errno.ENFILE, errno.EROFS, errno.EACCES, errno.EPERM})


def is_refusal(error: OSError) -> bool:
    """True if the error may pass: no space, no permission or no free descriptor."""
    return error.errno in _NO_ROOM or error.errno in _REFUSALS


class DirectoryHealth:
    """Keeps the first fatal failure of a directory, which lasts until the process ends, and detects
    a hanging disk, which may recover."""

    def __init__(self, path: str, clock: Clock) -> None:
        self._path = path
        self._clock = clock
        # When the current operation began, monotonic. Written by the directory's thread, read by
        # the event loop.
        self._operation_since_ms: int | None = None
        self.failure: DirectoryOfflineError | None = None

    def begin_operation(self) -> None:
        """A disk operation begins. This also ends the previous one."""
        self._operation_since_ms = self._clock.monotonic_ms()

    def end_operations(self) -> None:
        """No disk operation is running."""
        self._operation_since_ms = None

    def stuck_ms(self) -> int:
        """How long the current operation has been running; 0 if there is none. A hanging disk
        returns no errors, so the node checks this to give up leadership (see
        ``NodeRegistration``)."""
        since_ms = self._operation_since_ms
        return 0 if since_ms is None else self._clock.monotonic_ms() - since_ms

    def check(self) -> None:
        """Raises DirectoryOfflineError once the directory has failed."""
        if self.failure is not None:
            raise self.failure

    def fail(self, action: str, error: BaseException) -> DirectoryOfflineError:
        """Take the directory offline (invariant 32). Returns the error to raise."""
        if self.failure is None:
            self.failure = DirectoryOfflineError(
                f"log directory {self._path} is offline: {action} failed: {error!r}"
            )
        return self.failure

    def refusal(self, action: str, error: OSError) -> StorageError:
        """The error for a failed step that changed nothing. An I/O error takes the directory
        offline."""
        if error.errno in _NO_ROOM:
            return DiskFullError(f"{action} failed: no space in {self._path}: {error.strerror}")
        if error.errno in _REFUSALS:
            return DiskRefusedError(f"{action} failed in {self._path}: {error.strerror}")
        return self.fail(action, error)
