"""Decodes many JSON objects, with the same results as ``parse_object``.

msgspec decodes the lines in bulk, but it keeps only the last value of a repeated key, and does not
remove colour codes. Such lines are left to the parser. For example, ``{"a":1,"a":2}`` has two
colons, whereas its decoded object has one when it is encoded again.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import chain, compress, count, repeat
from operator import ne, not_
from typing import Any, get_args

import msgspec
import numpy as np
import stringzilla
from numpy.typing import NDArray

from millstream_server.logs.columns.parsing.members.json_objects import JsonObjects, PlainValue
from millstream_server.logs.line.fields import Fields
from millstream_server.logs.line.formats.json_object import (
    COLON_OR_ESCAPE,
    JsonNumber,
    encode_colons,
)

# Lines are checked just after their decoding, while the objects are in the processor's cache.
_SLICE_LINES = 256
_EMPTY = b"{}"
_SAMPLE_LINES = 64
# The lines of the sample are decoded twice, so it takes at most one in this many.
_SAMPLE_STEP_MIN = 7
_STRUCT_KEYS_MAX = 64
# If more than one in this many lines has other keys than the sample, dicts are faster after all.
_LINES_PER_MISFIT_MIN = 32
_PLAIN_TYPES = frozenset(get_args(PlainValue))
_ESCAPE_OR_COLOUR = re.compile(f"{COLON_OR_ESCAPE.pattern}|#033".encode())
_decode_dict = msgspec.json.Decoder(dict[str, Any], float_hook=JsonNumber).decode


def decode_objects(values: Sequence[bytes]) -> tuple[JsonObjects, NDArray[np.intp]]:
    """Return the objects that are certainly right, and the indexes of their lines."""
    return _accepted(*(_as_structs(values) or _as_dicts(values)))


def decode_rare_objects(values: Sequence[bytes]) -> tuple[JsonObjects, NDArray[np.intp]]:
    """Like ``decode_objects``, but slower. It also accepts the lines with rare keys or types."""
    return _accepted(*_as_dicts(values))


def _accepted(objects: JsonObjects, rejected: set[int]) -> tuple[JsonObjects, NDArray[np.intp]]:
    return objects.without(rejected), np.delete(np.arange(len(objects.objects)), list(rejected))


def _as_dicts(values: Sequence[bytes]) -> tuple[JsonObjects, set[int]]:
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
    return JsonObjects(dicts), rejected


def _dict_in(value: bytes) -> Fields:
    try:
        return _decode_dict(value) if value[:1] == b"{" else {}
    except (ValueError, RecursionError):
        return {}


def _as_structs(values: Sequence[bytes]) -> tuple[JsonObjects, set[int]] | None:
    """Decode lines into structs with the keys of a sample, which takes half as long as dicts.
    The decoder also checks the types of the members that are plain in the sample, which saves a
    later pass over them. Returns None if too many lines do not fit."""
    step = max(_SAMPLE_STEP_MIN, len(values) // _SAMPLE_LINES | 1)
    # A rare key, such as that of a stack trace, is most likely in the longest line.
    sample = list(map(_dict_in, [*values[::step], max(values, key=len, default=b"")]))
    keys = tuple(dict.fromkeys(chain.from_iterable(sample)))
    if not 0 < len(keys) <= _STRUCT_KEYS_MAX:
        return None
    members = chain.from_iterable(map(dict.items, sample))
    other_keys = {key for key, value in members if type(value) not in _PLAIN_TYPES}
    plain_keys = frozenset(keys) - other_keys
    try:
        decode, attributes = _struct_decoder(keys, plain_keys)
    except ValueError:  # msgspec rejects names that need escapes.
        return None
    structs: list[Any] = []
    rejected = set[int]()
    misfit_count = 0
    for start in range(0, len(values), _SLICE_LINES):
        lines = values[start : start + _SLICE_LINES]
        decoded, failed = _decode_all(decode, lines)
        misfit_count += len(failed)
        if misfit_count * _LINES_PER_MISFIT_MIN > len(values):
            return None
        rejected.update(map(start.__add__, _rejected(lines, decoded, failed)))
        structs += decoded
    return JsonObjects(structs, attributes, plain_keys), rejected


def _decode_all(
    decode: Callable[[bytes], Any], lines: Sequence[bytes]
) -> tuple[list[Any], list[int]]:
    """Return a struct for each line, and the indexes of the lines that got an empty one."""
    structs: list[Any] = []
    failed = []
    remaining = map(decode, lines)
    while len(structs) < len(lines):
        try:
            structs += remaining
        except (ValueError, RecursionError):
            failed.append(len(structs))
            structs.append(decode(_EMPTY))
    return structs, failed


@lru_cache(maxsize=64)
def _struct_decoder(
    keys: tuple[str, ...], plain_keys: frozenset[str]
) -> tuple[Callable[[bytes], Any], dict[str, str]]:
    attributes = {key: f"member{index}" for index, key in enumerate(keys)}
    members = [
        (
            attribute,
            PlainValue if key in plain_keys else Any,
            msgspec.field(default=msgspec.UNSET, name=key),
        )
        for key, attribute in attributes.items()
    ]
    struct = msgspec.defstruct("Members", members, forbid_unknown_fields=True, gc=False)
    return msgspec.json.Decoder(struct, float_hook=JsonNumber).decode, attributes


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
    return start >= 0 and stringzilla.find(data, part, start) >= 0
