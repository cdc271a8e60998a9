"""A file that holds disk space for the writes that a node needs when another program has filled
the disk: the Raft log, checkpoints, and the copies that a trim makes.

Space is released in small pieces, and only when a write fails, because the other program may take
whatever becomes free. The write is then repeated at the same position. A failed sync is never
repeated (invariant 32, syncs).
"""

import asyncio
import errno
import os
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from threading import Lock
from typing import Any, Protocol

import structlog

from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.runtime.system.interfaces import File, Files

FILE_NAME = "ballast"
_log = structlog.get_logger()
_KIB = 1024
_MIB = 1024 * 1024
_PERIOD_S = 2.0
_PIECE_BYTES = 32 * _KIB
# The size on a disk with ample space. Trims leave this much, and checkpoints leave half of it.
_BASE_BYTES = 256 * _KIB
_AMPLE_BYTES = 1024 * _MIB
# Otherwise it is this fraction of the disk, which is twice the size of a log topic's segment.
_DISK_PARTS = 40
_BYTES_MAX = 32 * _MIB


def wanted_bytes(total_bytes: int, free_bytes: int) -> int:
    """Return the size to which the ballast may grow. It never makes disk space short."""
    if min(total_bytes // 5, _AMPLE_BYTES // 4) < free_bytes < _AMPLE_BYTES:
        return max(_BASE_BYTES, min(total_bytes // _DISK_PARTS, _BYTES_MAX))
    return _BASE_BYTES if free_bytes >= 4 * _BASE_BYTES else 0


class Ballast:
    """The ballast of a locked data folder. Thread-safe."""

    def __init__(self, folder: str, files: Files) -> None:
        self._folder = folder
        self._path = os.path.join(folder, FILE_NAME)
        self._files = files
        self._lock = Lock()
        # The file has at least this size.
        self._size_bytes = 0
        self._has_warned = False
        #: File systems that release space when a write of the Raft log or of a checkpoint fails.
        self.raft_files: Files = _RetryingFiles(files, partial(self._retry, 0), lambda _: True)
        self.broker_files: Files = _RetryingFiles(
            files, partial(self._retry, _BASE_BYTES // 2), _is_checkpoint
        )

    async def maintain(self) -> None:
        """Restore the ballast whenever the disk has space, until the task is cancelled."""
        while True:
            if not await asyncio.to_thread(self.grow):
                await asyncio.sleep(_PERIOD_S)

    def grow(self) -> bool:
        """Grow by one step, if the disk has space. Return True if another step is due."""
        with suppress(OSError):  # The next period tries again.
            wanted = wanted_bytes(*self._files.disk_usage(self._folder))
            if self._size_bytes >= wanted:
                return False
            with self._lock, closing(self._files.open(self._path, create=True)) as file:
                if (size := file.size()) < wanted:
                    # Zeros would take no space on a file system that compresses.
                    file.write(size, [os.urandom(min(wanted - size, _MIB))])
                self._size_bytes = file.size()
                self._has_warned = False
                return self._size_bytes < wanted
        return False

    def release_for_trim(self) -> bool:
        """Release the space that a trim may use. Return False if there is none."""
        return self._release(_BYTES_MAX, _BASE_BYTES)

    def _release(self, size_bytes: int, kept_bytes: int) -> bool:
        with self._lock, suppress(OSError), closing(self._files.open(self._path)) as file:
            if file.size() <= kept_bytes:
                return False
            self._size_bytes = max(kept_bytes, file.size() - size_bytes)
            file.truncate(self._size_bytes)
            file.sync()  # Some file systems reuse blocks only after a commit.
            if not self._has_warned:
                self._has_warned = True
                _log.warning(
                    "disk is full, releasing space from the ballast file",
                    path=self._path,
                    action="free up disk space, or run `millstream topic trim TOPIC -o POSITION`",
                )
            return True
        return False

    def _retry[T](self, kept_bytes: int, operation: Callable[[], T]) -> T:
        piece_bytes = _PIECE_BYTES
        while True:
            try:
                return operation()
            except OSError as error:
                if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                    raise
                if not self._release(piece_bytes, kept_bytes):
                    if not kept_bytes:  # The process exits with this message.
                        error.strerror = (
                            f"{error.strerror}; enlarge the disk, or delete some files outside "
                            f"{self._folder}, and start the node again"
                        )
                    raise
            piece_bytes *= 2


def _is_checkpoint(path: str) -> bool:
    return path.endswith(TEMPORARY_SUFFIX) and ".log." not in os.path.basename(path)


class _Retry(Protocol):
    def __call__[T](self, operation: Callable[[], T], /) -> T: ...


class _RetryingFiles:
    """Wraps ``Files``, with retries. Only the operations on essential paths are retried."""

    def __init__(self, files: Files, retry: _Retry, is_essential: Callable[[str], bool]) -> None:
        self._files = files
        self._retry = retry
        self._is_essential = is_essential

    def open(self, path: str, *, create: bool = False, read_only: bool = False) -> File:
        opening = partial(self._files.open, path, create=create, read_only=read_only)
        if read_only or not self._is_essential(path):
            return opening()
        return _RetryingFile(self._retry(opening), self._retry)

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method: Callable[..., Any] = getattr(self._files, name)
        return method


class _RetryingFile:
    def __init__(self, file: File, retry: _Retry) -> None:
        self._file = file
        self._retry = retry

    def write(self, position: int, buffers: Sequence[bytes | memoryview]) -> None:
        self._retry(partial(self._file.write, position, buffers))

    def __getattr__(self, name: str) -> Callable[..., Any]:
        method: Callable[..., Any] = getattr(self._file, name)
        return method
