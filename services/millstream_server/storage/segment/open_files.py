"""File system access for a log directory, with a limit on open file descriptors.

A log keeps its active segment open. With thousands of logs most are idle, so files that were not
used recently are closed, and reopened on demand. A file with unsynced bytes stays open, because the
kernel reports write-back errors only to descriptors that are open at that time.

Connections may use up all remaining descriptors. Some are therefore reserved for syncing folders,
because a sync that cannot open its folder would take the directory offline (invariant 32).

A node lets segments use at most a quarter of its file descriptors, and at most 4,000.
"""

import errno
from collections.abc import Callable
from contextlib import suppress
from threading import Lock
from typing import Protocol

from millstream_server.runtime.system.interfaces import File, Files

_EXHAUSTED = frozenset({errno.EMFILE, errno.ENFILE})


class KeptFile(Protocol):
    """An object that keeps a file open until the descriptor is needed elsewhere."""

    # Every use sets this to True. ``OpenFiles`` resets it to find files that were not used
    # recently.
    used: bool

    def close_if_idle(self) -> bool:
        """Close the file unless it is in use or has unsynced bytes. Returns True if it is
        closed."""


class OpenFiles:
    """A wrapper around ``Files`` that limits how many files stay open. It is thread-safe, but
    callers must not hold a lock that ``close_if_idle`` acquires."""

    def __init__(self, files: Files, kept_max: int) -> None:
        self._kept_max = kept_max
        self._files = files
        self._reserve_path = ""
        self._reserve_size = 0
        self._reserve: list[File] = []
        self._kept: dict[KeptFile, None] = {}
        self._lock = Lock()
        # If no descriptor is free, these operations close another file and retry.
        self.open = self._with_retry(files.open)
        self.sync_directory = self._with_retry(files.sync_directory, from_reserve=True)
        self.list_directory = self._with_retry(files.list_directory)
        self.remove_tree = self._with_retry(files.remove_tree)
        self.lock_directory = files.lock_directory
        self.exists = files.exists
        self.make_directory = files.make_directory
        self.rename = files.rename
        self.remove = files.remove
        self.disk_usage = files.disk_usage

    def _with_retry[**P, T](
        self, operation: Callable[P, T], *, from_reserve: bool = False
    ) -> Callable[P, T]:
        def run(*args: P.args, **kwargs: P.kwargs) -> T:
            released = False
            try:
                while True:
                    try:
                        return operation(*args, **kwargs)
                    except OSError as error:
                        if error.errno not in _EXHAUSTED:
                            raise
                        # Loop, because another thread may take the descriptor that becomes free.
                        if from_reserve and self._release_one():
                            released = True
                        elif not self._close_some(0):
                            raise
            finally:
                if released:
                    self._fill_reserve()

        return run

    def keep_reserve(self, path: str, size: int) -> None:
        """Reserve ``size`` descriptors for when no other is free, by opening an existing path."""
        self._reserve_path, self._reserve_size = path, size
        self._fill_reserve()

    def _fill_reserve(self) -> None:
        with self._lock, suppress(OSError):
            while len(self._reserve) < self._reserve_size:
                self._reserve.append(self._files.open(self._reserve_path, read_only=True))

    def _release_one(self) -> bool:
        with self._lock:
            if self._reserve:
                self._reserve.pop().close()
                return True
            return False

    def close(self) -> None:
        """Close the reserved descriptors."""
        self._reserve_size = 0
        while self._release_one():
            pass

    @property
    def kept(self) -> int:
        """The number of files that are kept open."""
        return len(self._kept)

    def keeps_open(self, file: KeptFile) -> None:
        """Register a file that stays open. This may close other files to stay within the limit."""
        with self._lock:
            self._kept[file] = None
        if len(self._kept) > self._kept_max:
            self._close_some(self._kept_max * 3 // 4)

    def closed(self, file: KeptFile) -> None:
        """Unregister a file that was closed."""
        with self._lock:
            self._kept.pop(file, None)

    def _close_some(self, left: int) -> bool:
        """Close idle files until at most ``left`` are open, starting with those not used since the
        last call. Returns True if any was closed."""
        with self._lock:
            before = len(self._kept)
            for unused_only in (True, False):
                for file in tuple(self._kept):
                    if len(self._kept) <= left:
                        break
                    if unused_only and file.used:
                        file.used = False
                    elif file.close_if_idle():
                        del self._kept[file]
            return len(self._kept) < before
