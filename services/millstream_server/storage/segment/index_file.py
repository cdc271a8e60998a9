"""An index file: fixed-width entries that are sorted by their first field and have a checksum each.

Indexes are only hints (invariant 35). An entry with a wrong checksum raises ``CorruptIndexError``,
and the index is then rebuilt from the segment. If a file lacks its last entries, searches only take
longer. The checksum is seeded with the segment's base offset, so that the index of another segment
is rejected.
"""

import struct
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from threading import Lock
from typing import NamedTuple

import google_crc32c

from millstream_server.runtime.system.interfaces import File, Files

_CRC = struct.Struct("<I")


class CorruptIndexError(Exception):
    """The index is missing or has an invalid entry."""


class IndexFile[Entry: NamedTuple]:
    """One index. Its latest entries may be buffered in memory.

    Only one thread at a time may write. ``last_at_or_below`` may run concurrently on any thread.
    """

    def __init__(
        self, files: Files, path: str, base_offset: int, layout: str, make: type[Entry]
    ) -> None:
        self._files = files
        self.path = path
        self._layout = struct.Struct(layout)
        self._width = self._layout.size + _CRC.size
        self._make = make
        self._seed = google_crc32c.value(base_offset.to_bytes(8, "little"))
        # The number of entries in the file, and the later entries that are buffered in memory. They
        # share one tuple so that readers see both change atomically. None until the file's size is
        # read.
        self._loaded: tuple[int, list[Entry]] | None = None
        # In page-cache mode the event loop adds entries while a background job flushes them.
        self._lock = Lock()

    @property
    def _state(self) -> tuple[int, list[Entry]]:
        if self._loaded is None:
            self._loaded = (self._entries_in_file(), [])
        return self._loaded

    @_state.setter
    def _state(self, state: tuple[int, list[Entry]]) -> None:
        self._loaded = state

    def _entries_in_file(self) -> int:
        try:
            with self._reading() as file:
                return file.size() // self._width
        except CorruptIndexError:  # The file does not exist yet, or retention has just deleted it.
            return 0

    @property
    def last(self) -> Entry | None:
        """The last entry. Raises CorruptIndexError."""
        in_file, pending = self._state
        if pending:
            return pending[-1]
        return self._read(in_file - 1, 1)[0] if in_file else None

    def open(self) -> None:
        """Discard the cached state, so that the next access reads the file. A missing file counts
        as empty."""
        self._loaded = None

    def clear(self) -> None:
        """Remove all entries, and the file if there is one. Raises OSError."""
        if self._files.exists(self.path):
            self._files.remove(self.path)
        self._loaded = (0, [])

    def pending(self) -> list[Entry]:
        """Return the entries that are buffered in memory."""
        return list(self._state[1])

    def add(self, entry: Entry) -> None:
        """Add an entry at the end, in memory."""
        with self._lock:
            self._state[1].append(entry)

    def flush(self) -> None:
        """Write the buffered entries to the file, without a sync. Raises OSError."""
        with self._lock:
            in_file, pending = self._state
            if pending:
                self._write(in_file, pending)
                self._state = (in_file + len(pending), [])

    def replace(self, entries: Iterable[Entry]) -> None:
        """Replace all entries and rewrite the file. Raises OSError."""
        items = list(entries)
        with self._lock:
            self._state = (0, items)
            self._write(0, items, truncate=True)
            self._state = (len(items), [])

    def truncate(self, key_end: int) -> None:
        """Drop the entries whose first field is at least ``key_end``. Raises CorruptIndexError and
        OSError."""
        with self._lock:
            in_file, pending = self._state
            keep = [entry for entry in pending if entry[0] < key_end]
            if in_file:
                count = self._count_below(key_end, in_file)
                if count < in_file:
                    self._write(count, [], truncate=True)
                    in_file = count
            self._state = (in_file, keep)

    def last_at_or_below(self, key: int) -> Entry | None:
        """Return the last entry whose first field is at most ``key``. Raises CorruptIndexError."""
        in_file, pending = self._state
        if pending and pending[0][0] <= key:
            return pending[bisect_right(pending, key, key=_first) - 1]
        count = self._count_below(key + 1, in_file) if in_file else 0
        return self._read(count - 1, 1)[0] if count else None

    def entries(self) -> list[Entry]:
        """Return all entries. Raises CorruptIndexError."""
        in_file, pending = self._state
        return [*(self._read(0, in_file) if in_file else []), *pending]

    def _count_below(self, key_end: int, count: int) -> int:
        low, high = 0, count
        with self._reading() as file:
            while low < high:
                middle = (low + high) // 2
                if self._decode(file, middle, 1)[0][0] < key_end:
                    low = middle + 1
                else:
                    high = middle
        return low

    def _read(self, first: int, count: int) -> list[Entry]:
        with self._reading() as file:
            return self._decode(file, first, count)

    @contextmanager
    def _reading(self) -> Iterator[File]:
        try:
            file = self._files.open(self.path, read_only=True)
        except FileNotFoundError:
            raise CorruptIndexError(f"{self.path} is missing") from None
        try:
            yield file
        finally:
            file.close()

    def _decode(self, file: File, first: int, count: int) -> list[Entry]:
        data = file.read(first * self._width, count * self._width)
        if len(data) != count * self._width:
            raise CorruptIndexError(f"{self.path} is truncated")
        out = []
        for start in range(0, len(data), self._width):
            body = data[start : start + self._layout.size]
            (crc,) = _CRC.unpack_from(data, start + self._layout.size)
            if google_crc32c.extend(self._seed, body) != crc:
                raise CorruptIndexError(f"{self.path} has an entry with a wrong checksum")
            out.append(self._make(*self._layout.unpack(body)))
        return out

    def _write(self, first: int, entries: list[Entry], *, truncate: bool = False) -> None:
        data = bytearray()
        for entry in entries:
            body = self._layout.pack(*entry)
            data += body + _CRC.pack(google_crc32c.extend(self._seed, body))
        file = self._files.open(self.path, create=True)
        try:
            file.write(first * self._width, [bytes(data)])
            if truncate:
                file.truncate(first * self._width + len(data))
        finally:
            file.close()


def _first(entry: NamedTuple) -> int:
    first: int = entry[0]
    return first
