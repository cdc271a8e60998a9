"""A formatted log line, and its encoding in a spool file.

A spool file is a sequence of entries. Integers are little-endian::

    uint32  size of key and value
    uint32  CRC-32 of key and value
    int64   timestamp, in milliseconds since 1970
    uint16  size of the key
    bytes   key, then value
"""

import struct
import zlib
from collections.abc import Iterator
from typing import NamedTuple

_HEADER = struct.Struct("<IIqH")


class Line(NamedTuple):
    """A formatted log record."""

    value: bytes
    key: bytes
    timestamp_ms: int


def encode_entry(line: Line) -> bytes:
    """Encode a line for a spool file."""
    body = line.key + line.value
    return _HEADER.pack(len(body), zlib.crc32(body), line.timestamp_ms, len(line.key)) + body


def decode_entries(data: bytes) -> Iterator[tuple[Line | None, int]]:
    """Yield the line of each complete entry, or None if it is corrupt, and the entry's end."""
    end = 0
    while end + _HEADER.size <= len(data):
        size, checksum, timestamp_ms, key_size = _HEADER.unpack_from(data, end)
        start = end + _HEADER.size
        end = start + size
        # A power failure can leave zeros at the end of a file, and their checksum is correct.
        if end > len(data) or not (size or timestamp_ms):
            return
        body = data[start:end]
        intact = zlib.crc32(body) == checksum
        yield Line(body[key_size:], body[:key_size], timestamp_ms) if intact else None, end
