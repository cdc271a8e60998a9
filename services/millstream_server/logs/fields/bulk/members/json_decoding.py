"""Decodes many JSON objects, with the same results as ``parse_object``.

msgspec decodes the lines in bulk, but it keeps only the last value of a repeated key, and does not
remove colour codes. Such lines are left to the parser. For example, ``{"a":1,"a":2}`` has two
colons, whereas its decoded object has one when it is encoded again.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import compress, count, repeat
from operator import ne, not_
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.extraction.members import Fields
from millstream_server.logs.fields.parsing.json_object import (
    COLON_OR_ESCAPE,
    JsonNumber,
    encode_colons,
)

# Lines are checked just after their decoding, while the objects are in the processor's cache.
_SLICE_LINES = 256
_EMPTY = b"{}"
_ESCAPE_OR_COLOUR = re.compile(f"{COLON_OR_ESCAPE.pattern}|#033".encode())
_decode_dict = msgspec.json.Decoder(dict[str, Any], float_hook=JsonNumber).decode


def decode_objects(values: Sequence[bytes]) -> tuple[JsonObjects, NDArray[np.intp]]:
    """Return the objects that are certainly right, and the indexes of their lines."""
    dicts: list[Fields] = []
    rejected = set[int]()
    for start in range(0, len(values), _SLICE_LINES):
        lines = values[start : start + _SLICE_LINES]
        decoded: list[Fields] = []
        with suppress(ValueError, RecursionError):  # This is faster, but stops at a line of text.
            decoded += map(_decode_dict, lines)
        decoded += map(_dict_in, lines[len(decoded) :])
        failed = list(compress(count(), map(not_, decoded)))
        rejected.update(map(start.__add__, _rejected(lines, decoded, failed)))
        dicts += decoded
    indexes = np.delete(np.arange(len(dicts)), list(rejected))
    return JsonObjects([dicts[index] for index in indexes.tolist()]), indexes


def _dict_in(value: bytes) -> Fields:
    try:
        return _decode_dict(value) if value[:1] == b"{" else {}
    except ValueError, RecursionError:
        return {}


def _rejected(lines: Sequence[bytes], objects: Sequence[Any], failed: Sequence[int]) -> list[int]:
    """Return the lines whose objects are inexact, or are empty because their decoding failed."""
    compared = list(lines)
    for index in failed:
        compared[index] = _EMPTY
    return [*failed, *_inexact(compared, objects)]


def _inexact(values: Sequence[bytes], objects: Sequence[Any]) -> Iterator[int]:
    """Yield the lines with colours or repeated keys. As in ``parse_object``, a repeated key shows
    as a missing colon."""
    data = b"".join(values)
    has_escapes = _has_escaped_colon_or_colour(data)
    if has_escapes:
        yield from compress(count(), map(_ESCAPE_OR_COLOUR.search, values))
    try:
        if has_escapes or _colons(encode_colons(objects)) != _colons(data):
            kept = map(bytes.count, map(encode_colons, objects), repeat(b":"))
            yield from compress(count(), map(ne, kept, map(bytes.count, values, repeat(b":"))))
    except RecursionError:
        yield from range(len(values))


def _has_escaped_colon_or_colour(data: bytes) -> bool:
    if _contains(data, b"#033"):
        return True
    return _contains(data, b"\\u00") and COLON_OR_ESCAPE.search(data.decode("latin-1")) is not None


def _colons(data: bytes) -> int:
    return int(np.count_nonzero(np.frombuffer(data, np.uint8) == ord(":")))


def _contains(data: bytes, part: bytes) -> bool:
    """Like ``part in data``, but faster, especially if the first byte is absent."""
    start = data.find(part[:1])
    return start >= 0 and byte_kernels.find(data, part, start) >= 0
