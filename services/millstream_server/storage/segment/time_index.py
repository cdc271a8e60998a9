"""The sparse time index of a segment, which stores the largest timestamps below each indexed
offset. It is only a hint (invariant 35).

::

    <base offset>.timeindex   entries of 28 bytes, little-endian
    u64  offset
    i64  largest producer timestamp of the segment's batches below that offset
    i64  largest append timestamp of those batches
    u32  CRC-32C of the segment's base offset and the 24 bytes before

Neither timestamp ever decreases. A search begins at the last entry with an earlier timestamp,
because all batches below that entry's offset are older. When a segment is rolled, it gets an entry
at its end offset with the largest timestamps of the whole segment.
"""

from typing import NamedTuple

from millstream_server.runtime.system.interfaces import Files
from millstream_server.storage.segment.index_file import IndexFile

# Smaller than every timestamp. It means that there is no batch.
NO_TIMESTAMP_MS = -(1 << 63)


class TimeEntry(NamedTuple):
    """The largest timestamps of all batches below an offset, in milliseconds since 1970 UTC."""

    offset: int
    max_timestamp_ms: int
    append_timestamp_ms: int


class TimeIndex(IndexFile[TimeEntry]):
    """The time index of one segment."""

    def __init__(self, files: Files, path: str, base_offset: int) -> None:
        super().__init__(files, path, base_offset, "<Qqq", TimeEntry)

    def last_below_time(self, timestamp_ms: int, *, by_append_time: bool) -> TimeEntry | None:
        """Return the last entry whose timestamp is below ``timestamp_ms``. Raises
        CorruptIndexError."""
        field = 2 if by_append_time else 1
        found = None
        for entry in self.entries():
            if entry[field] >= timestamp_ms:
                break
            found = entry
        return found
