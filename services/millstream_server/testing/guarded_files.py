"""Blocks the file access of a killed node, whose threads may still be running."""

import errno
import threading
from collections.abc import Callable
from typing import Any

from millstream_server.runtime.system.interfaces import DirectoryLock, File, Files


class GuardedFiles:
    """Delegates every call to a ``Files`` and its open files, until ``shut`` is called."""

    def __init__(self, files: Files) -> None:
        self._files = files
        self._lock = threading.RLock()
        self._is_shut = False
        self._open: list[File] = []
        self._locks: list[DirectoryLock] = []

    def shut(self) -> None:
        """Wait for the operation in progress, close all files and locks, and make every later
        operation fail."""
        with self._lock:
            self._is_shut = True
            for file in self._open:
                file.close()
            for lock in self._locks:
                lock.release()

    def _guarded(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def call(*arguments: Any, **options: Any) -> Any:
            with self._lock:
                if self._is_shut:
                    raise OSError(errno.EIO, "the node was killed")
                return function(*arguments, **options)

        return call

    def open(self, path: str, **options: bool) -> Any:
        """Open a file whose operations are guarded too."""
        file = self._guarded(self._files.open)(path, **options)
        self._open.append(file)
        return _GuardedFile(file, self._guarded)

    def lock_directory(self, path: str) -> DirectoryLock:
        """Lock a folder, and remember the lock so that it can be released."""
        lock: DirectoryLock = self._guarded(self._files.lock_directory)(path)
        self._locks.append(lock)
        return lock

    def __getattr__(self, name: str) -> Callable[..., Any]:
        return self._guarded(getattr(self._files, name))


class _GuardedFile:
    def __init__(
        self, file: File, guarded: Callable[[Callable[..., Any]], Callable[..., Any]]
    ) -> None:
        self._file = file
        self._guarded = guarded

    def close(self) -> None:
        self._file.close()

    def __getattr__(self, name: str) -> Callable[..., Any]:
        made = self._guarded(getattr(self._file, name))
        setattr(self, name, made)
        return made
