"""A formatted log line, and its encoding in a spool file.

A spool file is a sequence of entries. Integers are little-endian::

    uint32  size of key and value
    uint32  CRC-32 of key and value
    int64   timestamp, in milliseconds since 1970
    uint16  size of the key
    bytes   key, then value

Version 2 adds entries with headers. In these, the size of the key is 65535, and the key is replaced
by a line of JSON: ``[key, [[name, value], ...]]``, with bytes decoded as Latin-1.
"""

import json
import struct
import zlib
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

_HEADER = struct.Struct("<IIqH")
_HAS_HEADERS = 0xFFFF

Headers = tuple[tuple[str, bytes], ...]


class Line(NamedTuple):
    """A formatted log record."""

    value: bytes
    key: bytes
    timestamp_ms: int
    headers: Headers = ()


def encode_entry(line: Line) -> bytes:
    """Encode a line for a spool file."""
    value, key, timestamp_ms, headers = line
    if headers:
        body, key_size = _encode_source(key, headers) + value, _HAS_HEADERS
    else:
        body, key_size = key + value, len(key)
    return _HEADER.pack(len(body), zlib.crc32(body), timestamp_ms, key_size) + body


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
        if zlib.crc32(body) != checksum:
            yield None, end
        elif key_size == _HAS_HEADERS:
            encoded, _, value = body.partition(b"\n")
            source = _decode_source(encoded)
            yield source and Line(value, source[0], timestamp_ms, source[1]), end
        else:
            yield Line(body[key_size:], body[:key_size], timestamp_ms), end


@lru_cache
def _encode_source(key: bytes, headers: Headers) -> bytes:
    pairs = [(name, value.decode("latin-1")) for name, value in headers]
    return json.dumps([key.decode("latin-1"), pairs], separators=(",", ":")).encode() + b"\n"


@lru_cache
def _decode_source(encoded: bytes) -> tuple[bytes, Headers] | None:
    try:
        key, pairs = json.loads(encoded)
        return key.encode("latin-1"), tuple((name, text.encode("latin-1")) for name, text in pairs)
    except (ValueError, TypeError, AttributeError):  # The checksum does not cover the key's size.
        return None
