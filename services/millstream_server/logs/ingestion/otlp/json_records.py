"""Decodes log records in OTLP/JSON directly, if they are written as exporters do. Does no I/O.

``usual_record`` decodes one record. ``usual_columns`` has the same results for many, with loops
that run in C. It groups their values by kind, as ``values.plain_values`` does.

Other spellings, invalid values and unknown fields are left to ``json_messages``, which implements
all of Protobuf's JSON mapping, but takes several times as long.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, compress, islice, repeat
from operator import attrgetter, eq, itemgetter
from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from millstream_server.logs.ingestion.otlp.log_records import (
    PlainRecord,
    RecordColumns,
    RecordScalars,
    scalar_columns,
)
from millstream_server.logs.ingestion.otlp.values import Double, plain_doubles

# Deeper values may need to be pruned.
_DEPTH_MAX = 16
_TIMES = ("time_unix_nano", "observed_time_unix_nano")
_IDS = ("trace_id", "span_id")
Count = Annotated[int, Meta(ge=0, lt=2**31)]


class JsonPair(Struct, forbid_unknown_fields=True, gc=False):
    """An attribute."""

    key: str
    value: dict[str, Any]


class _JsonArray(Struct, forbid_unknown_fields=True, gc=False):
    values: tuple[dict[str, Any], ...] = ()


class _JsonMap(Struct, forbid_unknown_fields=True, gc=False):
    values: tuple[JsonPair, ...] = ()


class _JsonRecord(Struct, rename="camel", forbid_unknown_fields=True, gc=False):
    time_unix_nano: int | str = 0
    observed_time_unix_nano: int | str = 0
    severity_number: Count = 0
    severity_text: str = ""
    body: dict[str, Any] = {}
    attributes: tuple[JsonPair, ...] = ()
    event_name: str = ""
    trace_id: str = ""
    span_id: str = ""
    flags: Count = 0
    dropped_attributes_count: Count = 0


_decode = msgspec.json.Decoder(_JsonRecord).decode


def usual_record(text: bytes) -> PlainRecord | None:
    """Decode a record, or return None if it is unusual or invalid."""
    try:
        record = _decode(text)
        time_ns = int(record.time_unix_nano)
        observed_ns = int(record.observed_time_unix_nano)
        if (time_ns | observed_ns) >> 64:
            return None
        scalars = RecordScalars(
            time_ns,
            observed_ns,
            record.severity_number,
            record.severity_text,
            record.event_name,
            bytes.fromhex(record.trace_id),
            bytes.fromhex(record.span_id),
            record.flags,
            record.dropped_attributes_count,
        )
        attributes = {pair.key: _plain(pair.value, 0) for pair in record.attributes}
        return scalars, _plain(record.body, 0), attributes
    except ValueError, OverflowError, RecursionError, msgspec.DecodeError:
        return None


def usual_columns(texts: Iterable[bytes]) -> RecordColumns | None:
    """Decode records, or return None if any is unusual or invalid. There must be at least one."""
    try:
        records = list(map(_decode, texts))
        scalars = scalar_columns(records, RecordScalars.__struct_fields__)
        for name in _TIMES:
            scalars[name] = _integers(scalars[name], range(2**64))
        for name in _IDS:
            scalars[name] = list(map(bytes.fromhex, scalars[name]))
        bodies = _plain_values(list(map(attrgetter("body"), records)), 0)
        return RecordColumns(bodies, attribute_objects(records), **scalars)
    except ValueError, OverflowError, RecursionError, msgspec.DecodeError:
        return None


def attribute_objects(records: list[Any]) -> list[dict[str, object]]:
    """Convert the attributes of each record. Raises an error if a value is unusual or invalid."""
    return list(_objects(list(map(attrgetter("attributes"), records)), 0))


def _integers(values: Iterable[int | str], allowed: range) -> list[int]:
    numbers = list(map(int, values))
    if min(numbers) not in allowed or max(numbers) not in allowed:
        raise OverflowError
    return numbers


def _objects(pair_lists: list[Sequence[JsonPair]], depth: int) -> Iterator[dict[str, object]]:
    pairs = list(chain.from_iterable(pair_lists))
    values = _plain_values(list(map(attrgetter("value"), pairs)), depth)
    items = zip(map(attrgetter("key"), pairs), values, strict=True)
    return map(dict, map(islice, repeat(items), map(len, pair_lists)))


def _plain_values(any_values: list[dict[str, Any]], depth: int) -> list[object]:
    if max(map(len, any_values), default=0) > 1:
        raise ValueError("a value has several kinds")
    kinds = list(map(next, map(iter, any_values), repeat(None)))
    groups: dict[str | None, Iterator[object]] = {None: repeat(None)}
    for kind in set(kinds) - {None}:
        own = compress(any_values, map(eq, kinds, repeat(kind)))
        groups[kind] = iter(_of_kind(kind, list(map(itemgetter(kind), own)), depth))
    return list(map(next, map(groups.__getitem__, kinds)))


def _of_kind(kind: str | None, values: list[Any], depth: int) -> Iterable[object]:
    types = set(map(type, values))
    match kind:
        case "stringValue" if types == {str}:
            return values
        case "intValue" if types <= {str, int}:
            return _integers(values, range(-(2**63), 2**63))
        case "boolValue" if types == {bool}:
            return values
        case "doubleValue" if types <= {float, int}:
            return plain_doubles(list(map(float, values)))
        case "arrayValue" if depth < _DEPTH_MAX:
            arrays = list(map(attrgetter("values"), msgspec.convert(values, list[_JsonArray])))
            items = iter(_plain_values(list(chain.from_iterable(arrays)), depth + 1))
            return map(list, map(islice, repeat(items), map(len, arrays)))
        case "kvlistValue" if depth < _DEPTH_MAX:
            maps = msgspec.convert(values, list[_JsonMap])
            return _objects(list(map(attrgetter("values"), maps)), depth + 1)
    raise ValueError(kind)


def _plain(any_value: dict[str, Any], depth: int) -> object:
    if not any_value:
        return None
    [(kind, value)] = any_value.items()
    match kind:
        case "stringValue" if type(value) is str:
            return value
        case "intValue" if type(value) in (str, int) and -(2**63) <= (whole := int(value)) < 2**63:
            return whole
        case "boolValue" if type(value) is bool:
            return value
        case "doubleValue" if type(value) in (float, int):
            return Double(value)
        case "arrayValue" if depth < _DEPTH_MAX:
            return [_plain(item, depth + 1) for item in msgspec.convert(value, _JsonArray).values]
        case "kvlistValue" if depth < _DEPTH_MAX:
            pairs = msgspec.convert(value, _JsonMap).values
            return {pair.key: _plain(pair.value, depth + 1) for pair in pairs}
    raise ValueError(kind)
