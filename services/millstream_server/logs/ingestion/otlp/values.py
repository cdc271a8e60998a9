"""Converts OTLP's `AnyValue` to JSON's types. Does no I/O.

``plain_value`` defines the conversion. ``plain_values`` has the same results for a long list, but
groups the values by their kind, and reads each group with loops that run in C. For
``[1, "a", [2], [3, 4]]``, the groups are one integer, one string and two arrays. The elements of
all arrays, ``[2, 3, 4]``, are then converted as one list, and divided again.
"""

import json
import math
from base64 import b64encode
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, compress, islice, repeat, takewhile
from operator import attrgetter, eq, itemgetter, methodcaller
from typing import Any

import msgspec
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, KeyValue

#: Copies a repeated field to a list, which is much faster to iterate over.
as_list: Callable[[Any], list[Any]] = itemgetter(slice(None))

# Grouping fewer values costs more than it saves.
_GROUPED_VALUES_MIN = 16
_kind_of = methodcaller("WhichOneof", "value")
_string_of = attrgetter("string_value")
_key_of = attrgetter("key")
_value_of = attrgetter("value")


class Double(float):
    """A number that a line spells as ``json`` does: 1e-05 and 1e+16, not 0.00001 and 1e16."""

    __slots__ = ()


def plain_value(value: AnyValue) -> object:
    """Convert a value to a JSON type. Bytes and non-finite numbers become strings, as in Protobuf's
    JSON mapping."""
    kind = value.WhichOneof("value")
    match kind:
        case "string_value" | "int_value" | "bool_value":
            return getattr(value, kind)
        case "double_value":
            return _plain_double(value.double_value)
        case "bytes_value":
            return b64encode(value.bytes_value).decode()
        case "array_value":
            return plain_values(as_list(value.array_value.values))
        case "kvlist_value":
            return plain_object(value.kvlist_value.values)
    return None


def plain_object(pairs: Sequence[KeyValue]) -> dict[str, object]:
    """Convert attributes to an object. Of several values with one key, the last is kept."""
    return {pair.key: plain_value(pair.value) for pair in as_list(pairs)}


def plain_values(values: list[AnyValue]) -> list[object]:
    """Convert each value to a JSON type."""
    if len(values) < _GROUPED_VALUES_MIN:
        return list(map(plain_value, values))
    strings = list(takewhile(bool, map(_string_of, values)))
    if len(strings) == len(values):
        return strings
    kinds = list(map(_kind_of, values))
    groups = {
        kind: _of_kind(kind, compress(values, map(eq, kinds, repeat(kind)))) for kind in set(kinds)
    }
    return list(map(next, map(groups.__getitem__, kinds)))


def plain_items(pairs: list[KeyValue]) -> Iterator[tuple[str, object]]:
    """Return the key of each attribute, and its value in a JSON type."""
    return zip(map(_key_of, pairs), plain_values(list(map(_value_of, pairs))), strict=True)


def _of_kind(kind: str | None, values: Iterable[AnyValue]) -> Iterator[object]:
    match kind:
        case None:
            return repeat(None)
        case "string_value" | "int_value" | "bool_value":
            return map(attrgetter(kind), values)
        case "double_value":
            return _plain_doubles(list(map(attrgetter(kind), values)))
        case "array_value":
            return map(list, _members(values, "array_value.values", plain_values))
        case "kvlist_value":
            return map(dict, _members(values, "kvlist_value.values", plain_items))
    return map(plain_value, values)


def _members(
    values: Iterable[AnyValue], field: str, convert: Callable[[list[Any]], Iterable[Any]]
) -> Iterator[Iterator[Any]]:
    """Convert the members of all arrays or maps together, and return those of each. The caller must
    consume them in order."""
    lists = list(map(as_list, map(attrgetter(field), values)))
    converted = iter(convert(list(chain.from_iterable(lists))))
    return map(islice, repeat(converted), map(len, lists))


def _plain_double(number: float) -> object:
    return Double(number) if math.isfinite(number) else json.dumps(number)


def _plain_doubles(numbers: list[float]) -> Iterator[object]:
    """Convert each number to a JSON type."""
    # Encoding a ``Double`` calls Python code, which only very large and very small numbers need.
    if msgspec.json.encode(numbers).decode() == repr(numbers).replace(" ", ""):
        return iter(numbers)
    return map(_plain_double, numbers)
