"""Decodes only the members that matter for a few fields, which takes half the time.

This serves the usual count: flat JSON objects by level or service.
"""

import re
from collections.abc import Callable, Sequence
from functools import lru_cache
from itertools import repeat
from typing import Any, TypedDict

import msgspec

from millstream_server.logs.columns.shapes.objects import Objects
from millstream_server.logs.line.fields import NESTED, Field, Fields
from millstream_server.logs.line.layers import KEYED_ROWS, MESSAGE_KEYS
from millstream_server.logs.line.levels import CODED_LEVELS, DEFAULT_LEVEL_KEYS

# Each field costs a pass over the data.
_FIELDS_MAX = 3
_KEY_WITHOUT_ESCAPES = re.compile(r"[\w.@-]+", re.ASCII)
_FORMAT_KEYS = frozenset(NESTED).union(
    CODED_LEVELS, DEFAULT_LEVEL_KEYS, *(keys for _, keys, _ in KEYED_ROWS)
)


def projected_objects(fields: Sequence[Field], values: Sequence[bytes]) -> Objects | None:
    """Return the members of each line on which these fields can depend. Returns None unless all
    lines are objects in which those members are strings, and have no disguises or repeated keys."""
    keys = _FORMAT_KEYS.union(*(field.keys for field in fields))
    if len(fields) > _FIELDS_MAX or (decode := _decoder(keys)) is None:
        return None
    try:
        objects = Objects(list(map(decode, values)))
    except (ValueError, RecursionError):
        return None
    data = b"".join(values)
    if contains(data, b"#033") or contains(data, b"\\u00"):
        return None
    # A repeated message does not matter, because the parser looks for no fields in it.
    for key in keys & objects.keys:
        having = sum(map(dict.__contains__, objects.objects, repeat(key)))
        if data.count(f'"{key}"'.encode()) != having:
            return None
    return objects


def contains(data: bytes, part: bytes) -> bool:
    """Like ``part in data``, but faster if the first byte is absent."""
    return (start := data.find(part[:1])) >= 0 and data.find(part, start) >= 0


@lru_cache(maxsize=16)
def _decoder(keys: frozenset[str]) -> Callable[[bytes], Fields] | None:
    if not all(map(_KEY_WITHOUT_ESCAPES.fullmatch, keys)):
        return None
    define: Any = TypedDict
    members = define("Members", dict.fromkeys(keys.union(MESSAGE_KEYS), str), total=False)
    return msgspec.json.Decoder(members).decode
