"""The log file of a segment: frames that are appended at the end and can be read at any position.

The active segment keeps one descriptor for writing and reading. That descriptor may be closed while
the segment is idle and descriptors are scarce (see ``open_files.py``). A rolled segment opens its
file for each read. Thousands of segments therefore need no descriptors, and a file can be deleted
while it is being read. Opening takes about 10 µs, whereas an uncached read takes milliseconds.
"""

import errno
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from threading import Lock

from millstream_server.runtime.system.interfaces import File
from millstream_server.storage.segment.open_files import OpenFiles

# Files smaller than this get no preallocated blocks, because most partitions stay small.
_RESERVE_FROM_BYTES = 64 * 1024
# The last fifth of a disk is not preallocated, because the broker shares it among the topics.
_SCARCE_PARTS = 5
_SCARCE_BYTES_MAX = 16 * 1024**3


class SegmentStore:
    """One segment file. Only one thread at a time may write, but any thread may read."""

    def __init__(self, files: OpenFiles, path: str) -> None:
        self._files = files
        self.path = path
        # The size of the complete frames in the file. Readers use the segment's ``tail`` instead.
        self.size = 0
        # The number of bytes that are known to be synced.
        self.synced_size = 0
        # True from ``create`` or ``open_for_writing`` until ``retire``.
        self.is_open = False
        # True if the file was used recently (see ``KeptFile``).
        self.used = True
        self._file: File | None = None
        self._allocated = 0
        #: ``reserve`` need not be called while the file is smaller than this.
        self.reserve_due_bytes = _RESERVE_FROM_BYTES
        # True while the file may end with part of a failed write.
        self._torn = False
        # The number of current users of the descriptor. After ``retire``, the last user closes it.
        self._users = 0
        self._lock = Lock()

    def create(self) -> None:
        """Create an empty file and open it. Its directory entry is not synced yet."""
        self._file = self._files.open(self.path, create=True)
        self._file.truncate(0)
        self.size = self.synced_size = 0
        self.is_open = True
        self._files.keeps_open(self)

    def open_for_writing(self) -> None:
        """Open an existing file for appends, and read its size."""
        self.is_open = True
        with self.writable() as file:
            self.size = file.size()
            # An earlier process may have preallocated space.
            self._allocated = self.size + file.reserved()

    def measure(self) -> None:
        """Read the size of a file without keeping it open."""
        with self.reading() as file:
            self.size = self.synced_size = file.size()

    @contextmanager
    def writable(self) -> Iterator[File]:
        """Provide the file for writing. It is reopened if necessary, and stays open during this
        context. Raises OSError, with EBADF after ``retire``."""
        file = self._enter()
        try:
            yield file
        finally:
            self._leave(file)

    def _enter(self) -> File:
        """Return the file for writing. The caller must pass it to ``_leave`` afterwards."""
        with self._lock:
            if self._file is not None and self.is_open:
                self._users += 1
                self.used = True
                return self._file
        return self._reopen()

    def _reopen(self) -> File:
        opened = self._files.open(self.path) if self.is_open else None
        with self._lock:
            if not self.is_open or (self._file is None and opened is None):
                if opened is not None:
                    opened.close()
                raise OSError(errno.EBADF, f"{self.path} is closed")
            if self._file is None:
                self._file = opened
            elif opened is not None:  # Another thread has just opened the file.
                opened.close()
                opened = None
            file = self._file
            assert file is not None
            self._users += 1
            self.used = True
        if opened is not None:
            self._files.keeps_open(self)
        return file

    def append(self, buffers: Sequence[bytes | memoryview], size: int) -> None:
        """Append ``size`` bytes. After an OSError, the caller must call ``truncate_torn_tail``."""
        file = self._enter()
        try:
            self._torn = True
            file.write(self.size, buffers)
            self.size += size
            self._torn = False
        finally:
            self._leave(file)

    @property
    def reserved_bytes(self) -> int:
        """The disk space that is preallocated after the end of the file."""
        return max(0, self._allocated - self.size)

    def reserve(self, ahead_max: int) -> None:
        """Preallocate as many bytes as the file already has, up to ``ahead_max``. Does nothing
        while at least half of that amount is still preallocated, or if disk space is scarce."""
        ahead = min(ahead_max, self.size)
        self.reserve_due_bytes = self.size + _RESERVE_FROM_BYTES // 4
        if ahead >= _RESERVE_FROM_BYTES and self.reserved_bytes < ahead // 2:
            if not self._has_ample_space(ahead):
                return
            begin, end = self.size + self.reserved_bytes, self.size + ahead
            with self.writable() as file:
                file.allocate(begin, end - begin)
            self._allocated = end

    def _has_ample_space(self, size_bytes: int) -> bool:
        try:
            total_bytes, free_bytes = self._files.disk_usage(self.path)
        except OSError:  # The log's folder may just have been renamed.
            return False
        return free_bytes - size_bytes >= min(total_bytes // _SCARCE_PARTS, _SCARCE_BYTES_MAX)

    def truncate_torn_tail(self) -> None:
        """Truncate the bytes that a failed write left after the last complete append (invariant
        33). Raises OSError, in which case the file is unusable."""
        if not self._torn:  # Nothing was written.
            return
        with self.writable() as file:
            if file.size() != self.size:
                file.truncate(self.size)
                self._allocated = 0
            self._torn = False

    def truncate(self, size: int) -> None:
        """Truncate the file to ``size`` bytes and sync it."""
        with self.writable() as file:
            file.truncate(size)
            self.size = size
            self._allocated = self.reserve_due_bytes = 0
            file.sync()
            self.synced_size = size

    def sync(self) -> None:
        """Sync all written bytes with fdatasync. Raises OSError, which is fatal (invariant 32)."""
        target = self.size
        if self.synced_size < target:
            file = self._enter()
            try:
                file.sync()
            finally:
                self._leave(file)
            self.synced_size = target

    def release_reserve(self) -> None:
        """Free the preallocated blocks."""
        if self.reserved_bytes:
            with self.writable() as file:
                file.truncate(self.size)
            self._allocated = 0

    @contextmanager
    def reading(self) -> Iterator[File]:
        """Provide the file for reading. It stays readable even if it is retired or deleted during
        this context. Raises FileNotFoundError if it was deleted earlier."""
        with self._lock:
            file = self._file if self.is_open else None
            if file is not None:
                self._users += 1
                self.used = True
        if file is None:
            opened = self._files.open(self.path, read_only=True)
            try:
                yield opened
            finally:
                opened.close()
            return
        try:
            yield file
        finally:
            self._leave(file)

    def _leave(self, file: File) -> None:
        with self._lock:
            self._users -= 1
            if self.is_open or self._users:
                return
            self._close(file)
        self._files.closed(self)

    def close_if_idle(self) -> bool:
        """Close the file unless it is in use or has unsynced bytes. Returns True if it is
        closed."""
        with self._lock:
            if self._file is None:
                return True
            if self._users or self._torn or self.synced_size < self.size:
                return False
            if self.reserved_bytes:
                with suppress(OSError):  # A failure only wastes disk space.
                    self._file.truncate(self.size)
                    self._allocated = 0
            self._close(self._file)
            return True

    def retire(self) -> None:
        """Close the descriptor as soon as it is not in use."""
        with self._lock:
            self.is_open = False
            closes = self._file is not None and self._users == 0
            if closes and self._file is not None:
                self._close(self._file)
        if closes:
            self._files.closed(self)

    def _close(self, file: File) -> None:
        file.close()
        self._file = None
