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
from typing import Any

import msgspec
import numpy as np
import stringzilla
from numpy.typing import NDArray

from millstream_server.logs.columns.parsing.members.json_objects import JsonObjects
from millstream_server.logs.line.fields import Fields
from millstream_server.logs.line.formats.json_object import (
    COLON_OR_ESCAPE,
    JsonNumber,
    encode_colons,
)

_SAMPLE_LINES = 64
# The lines of the sample are decoded twice, so it takes at most one in this many.
_SAMPLE_STEP_MIN = 7
_STRUCT_KEYS_MAX = 64
# If more than one in this many lines has other keys than the sample, dicts are faster after all.
_LINES_PER_MISFIT_MIN = 32
_ESCAPE_OR_COLOUR = re.compile(f"{COLON_OR_ESCAPE.pattern}|#033".encode())
_decode_dict = msgspec.json.Decoder(dict[str, Any], float_hook=JsonNumber).decode


def decode_objects(values: Sequence[bytes]) -> tuple[JsonObjects, NDArray[np.intp]]:
    """Return the objects that are certainly right, and the indexes of their lines."""
    objects, failed = _as_structs(values) or _as_dicts(values)
    objects = objects.without(failed)
    indexes = np.delete(np.arange(len(values)), list(failed))
    if failed:
        values = list(map(values.__getitem__, indexes.tolist()))
    wrong = set(_inexact(values, objects))
    return objects.without(wrong), np.delete(indexes, list(wrong))


def _as_dicts(values: Sequence[bytes]) -> tuple[JsonObjects, set[int]]:
    dicts: list[Fields] = []
    with suppress(ValueError, RecursionError):  # This is faster, but stops at a line of text.
        dicts += map(_decode_dict, values)
    dicts += map(_dict_in, values[len(dicts) :])
    return JsonObjects(dicts), set(compress(count(), map(not_, dicts)))


def _dict_in(value: bytes) -> Fields:
    try:
        return _decode_dict(value) if value[:1] == b"{" else {}
    except (ValueError, RecursionError):
        return {}


def _as_structs(values: Sequence[bytes]) -> tuple[JsonObjects, set[int]] | None:
    """Decode lines into structs with the keys of a sample, which takes half as long as dicts.
    Returns None if too many lines do not fit."""
    step = max(_SAMPLE_STEP_MIN, len(values) // _SAMPLE_LINES | 1)
    sample = map(_dict_in, values[::step])
    keys = tuple(dict.fromkeys(chain.from_iterable(sample)))
    if not 0 < len(keys) <= _STRUCT_KEYS_MAX:
        return None
    try:
        decode, attributes = _struct_decoder(keys)
    except ValueError:  # msgspec rejects names that need escapes.
        return None
    structs: list[Any] = []
    failed = set[int]()
    remaining = map(decode, values)
    while len(structs) < len(values):
        try:
            structs += remaining
        except (ValueError, RecursionError):
            failed.add(len(structs))
            structs.append(decode(b"{}"))
            if len(failed) * _LINES_PER_MISFIT_MIN > len(values):
                return None
    return JsonObjects(structs, attributes), failed


@lru_cache(maxsize=64)
def _struct_decoder(keys: tuple[str, ...]) -> tuple[Callable[[bytes], Any], dict[str, str]]:
    attributes = {key: f"member{index}" for index, key in enumerate(keys)}
    members = [
        (attribute, Any, msgspec.field(default=msgspec.UNSET, name=key))
        for key, attribute in attributes.items()
    ]
    struct = msgspec.defstruct("Members", members, forbid_unknown_fields=True, gc=False)
    return msgspec.json.Decoder(struct, float_hook=JsonNumber).decode, attributes


def _inexact(values: Sequence[bytes], decoded: JsonObjects) -> Iterator[int]:
    """Yield the lines with colours or repeated keys. As in ``parse_object``, a repeated key shows
    as a missing colon."""
    data = b"".join(values)
    objects = decoded.objects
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
