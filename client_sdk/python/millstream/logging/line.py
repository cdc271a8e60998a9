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
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache, partial
from io import BytesIO
from itertools import accumulate, compress, count, groupby, repeat, takewhile, tee
from operator import add, itemgetter, ne, not_
from typing import NamedTuple

_HEADER = struct.Struct("<IIqH")
_HAS_HEADERS = 0xFFFF

Headers = tuple[tuple[str, bytes], ...]
# The four integers with which an entry begins.
_Fields = tuple[int, int, int, int]


class Line(NamedTuple):
    """A formatted log record."""

    value: bytes
    key: bytes
    timestamp_ms: int
    headers: Headers = ()


def encode_entry(line: Line) -> bytes:
    """Encode a line for a spool file."""
    value, key, timestamp_ms, headers = line
    prefix, key_size = _prefix_and_key_size(key, headers)
    body = prefix + value
    return _HEADER.pack(len(body), zlib.crc32(body), timestamp_ms, key_size) + body


def encode_entries(lines: Sequence[Line]) -> list[bytes]:
    """Like ``encode_entry`` for each line, with loops that run in C."""
    if not lines:
        return []
    values, keys, timestamps_ms, headers = zip(*lines, strict=True)
    prefixes, key_sizes = zip(*map(_prefix_and_key_size, keys, headers), strict=True)
    bodies = list(map(add, prefixes, values))
    starts = map(_HEADER.pack, map(len, bodies), map(zlib.crc32, bodies), timestamps_ms, key_sizes)
    return list(map(add, starts, bodies))


def decode_entries(data: bytes) -> tuple[list[Line | None], list[int]]:
    """Return the line of each complete entry, or None if it is corrupt, and the end of each entry.
    The loops over the entries run in C."""
    entries = _complete_entries(data)
    if not entries:
        return [], []
    fields, bodies = zip(*entries, strict=True)
    sizes, checksums, timestamps_ms, key_sizes = zip(*fields, strict=True)
    lines: list[Line | None] = []
    for key_size, group in groupby(key_sizes):
        same = slice(len(lines), len(lines) + len(list(group)))
        lines += _decode_bodies(bodies[same], timestamps_ms[same], key_size)
    for index in compress(count(), map(ne, map(zlib.crc32, bodies), checksums)):
        lines[index] = None
    return lines, list(accumulate(map(add, sizes, repeat(_HEADER.size))))


def lines_of(
    values: Iterable[bytes],
    keys: Iterable[bytes],
    timestamps_ms: Iterable[int],
    headers: Iterable[Headers],
) -> Iterator[Line]:
    """Return the lines for some columns, up to the end of the shortest."""
    # The constructor of a named tuple is written in Python.
    return map(tuple.__new__, repeat(Line), zip(values, keys, timestamps_ms, headers, strict=False))


def _complete_entries(data: bytes) -> list[tuple[_Fields, bytes]]:
    """Return the fixed fields of each complete entry, and its body."""
    # The iterators are lazy, so they take turns: one reads the fields, and the other their body.
    read = BytesIO(data).read
    fields, same_fields = tee(map(_HEADER.unpack, iter(partial(read, _HEADER.size), b"")))
    bodies = map(read, map(itemgetter(0), same_fields))
    entries: list[tuple[_Fields, bytes]] = []
    with suppress(struct.error):  # The data ends within the fields.
        entries.extend(zip(fields, bodies, strict=False))
    if entries:
        (last_size, *_), last_body = entries[-1]
        if len(last_body) < last_size:
            entries.pop()
    # A power failure can leave zeros at the end of a file, and their checksum is correct.
    sizes_and_times = map(itemgetter(0, 2), map(itemgetter(0), entries))
    return entries[: len(list(takewhile(any, sizes_and_times)))]


def _decode_bodies(
    bodies: Sequence[bytes], timestamps_ms: Sequence[int], key_size: int
) -> Iterable[Line | None]:
    if key_size != _HAS_HEADERS:
        values = map(itemgetter(slice(key_size, None)), bodies)
        return lines_of(values, map(itemgetter(slice(key_size)), bodies), timestamps_ms, repeat(()))
    encoded, _, rests = zip(*map(bytes.partition, bodies, repeat(b"\n")), strict=True)
    keys, headers = zip(*map(_decode_source, encoded), strict=True)
    lines: list[Line | None] = list(lines_of(rests, keys, timestamps_ms, headers))
    for index in compress(count(), map(not_, headers)):
        lines[index] = None
    return lines


@lru_cache
def _prefix_and_key_size(key: bytes, headers: Headers) -> tuple[bytes, int]:
    """Return the bytes before an entry's value, and its field for the size of the key."""
    if not headers:
        return key, len(key)
    pairs = [(name, value.decode("latin-1")) for name, value in headers]
    source = json.dumps([key.decode("latin-1"), pairs], separators=(",", ":"))
    return source.encode() + b"\n", _HAS_HEADERS


@lru_cache
def _decode_source(encoded: bytes) -> tuple[bytes, Headers]:
    """Return the key and the headers. There are no headers if the entry is corrupt."""
    try:
        key, pairs = json.loads(encoded)
        return key.encode("latin-1"), tuple((name, text.encode("latin-1")) for name, text in pairs)
    except ValueError, TypeError, AttributeError:  # The checksum does not cover the key's size.
        return b"", ()
