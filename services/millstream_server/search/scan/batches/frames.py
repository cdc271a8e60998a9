"""Locates the batches in a part of a segment file, and verifies their checksums.

Programs that log a line at a time write very small batches, so this reads only the fields that it
needs, at fixed positions (see ``millstream.record.batch``).
"""

import struct
from bisect import bisect_left
from collections.abc import Iterable

import google_crc32c

from millstream.record import BatchHeader, CorruptBatchError, parse_header
from millstream.record.batch import BROKER_BYTES, CODEC_MASK, verify_header_crc
from millstream.shared.varints import decode_varint

_CRC_AND_ATTRIBUTES = struct.Struct("<38xIxI")
# A larger batch is verified just before its first use, so that it is loaded into the cache once.
_VERIFIED_AT_ONCE_BYTES = 16 * 1024


class Frames:
    """Framed batches. Their indexes count from the start of the data. Call ``verify`` or
    ``header`` before reading a batch."""

    def __init__(self, data: bytes) -> None:
        """Raises CorruptBatchError unless the data consists of complete batches."""
        self.data = data
        self.view = memoryview(data)
        #: The position of each batch, and the position after it.
        self.starts: list[int] = []
        self.ends: list[int] = []
        #: The indexes of the compressed batches.
        self.compressed: list[int] = []
        self._unverified_crcs: dict[int, int] = {}
        try:
            self._walk()
        except (IndexError, ValueError, struct.error) as error:
            raise CorruptBatchError(f"batch {len(self.ends)} of the chunk: {error}") from None

    def _walk(self) -> None:
        data = self.data
        starts = self.starts
        ends = self.ends
        checksum = google_crc32c.value
        size = len(data)
        end = 0
        while end < size:
            low = data[end + 1]
            high = data[end + 2]
            if low >= 0x80 > high:
                length = low - 0x80 + high * 0x80
                start = end + 3
            else:
                length, start = decode_varint(data, end + 1, size)
            end = start + length
            crc, attributes = _CRC_AND_ATTRIBUTES.unpack_from(data, start)
            if length > _VERIFIED_AT_ONCE_BYTES and end <= size:
                self._unverified_crcs[len(ends)] = crc
            elif end > size or checksum(data[start + BROKER_BYTES : end]) != crc:
                raise ValueError("crc does not match")
            if attributes & CODEC_MASK:
                self.compressed.append(len(ends))
            starts.append(start)
            ends.append(end)

    def verify(self, indexes: Iterable[int]) -> None:
        """Raise CorruptBatchError unless these batches have the right checksums."""
        crcs = self._unverified_crcs
        for index in filter(crcs.__contains__, indexes) if crcs else ():
            covered = self.view[self.starts[index] + BROKER_BYTES : self.ends[index]]
            if google_crc32c.value(covered) != crcs[index]:
                raise CorruptBatchError(f"batch {index} of the chunk: crc does not match")
            del crcs[index]

    def header(self, index: int) -> BatchHeader:
        """Verify a batch, and return its header. Raises CorruptBatchError."""
        if index in self._unverified_crcs:
            self.verify([index])
        start = self.starts[index]
        header = parse_header(self.data, start, self.ends[index])
        verify_header_crc(self.data[start : start + BROKER_BYTES], header)
        return header

    def batch(self, index: int) -> bytes:
        """Return a batch without its frame."""
        return self.data[self.starts[index] : self.ends[index]]

    def span(self, indexes: range) -> range:
        """Return the positions of some batches, with their frames."""
        return range(self.ends[indexes.start - 1] if indexes.start else 0, self.ends[indexes[-1]])

    def marks(self, indexes: range) -> list[bytes]:
        """Return the part of each batch's header that has its offset, its leader epoch, its append
        time and the checksum of all further bytes."""
        return [
            self.data[at : at + BROKER_BYTES] for at in self.starts[indexes.start : indexes.stop]
        ]

    def groups(self, indexes: range, position: int, stretch_bytes: int) -> list[range]:
        """Divide some indexes by the stretch of the file in which each frame begins. ``position``
        is that of the data in the file."""
        ends = self.ends
        groups = []
        first = indexes.start
        while first < indexes.stop:
            start = ends[first - 1] if first else 0
            stretch_end = start + stretch_bytes - (position + start) % stretch_bytes
            last = bisect_left(ends, stretch_end, first, indexes.stop - 1)
            groups.append(range(first, last + 1))
            first = last + 1
        return groups
