"""Decodes log records in OTLP/JSON directly, if they are written as exporters do. Does no I/O.

Other spellings, invalid values and unknown fields are left to ``json_messages``, which implements
all of Protobuf's JSON mapping. With only that decoder, converting an export takes about four times
the CPU time: 470 instead of 120 µs for three sample records, and 67 instead of 15 ms for 500.
"""

from typing import Annotated, Any

import msgspec
from msgspec import Meta, Struct

from millstream_server.logs.ingestion.otlp.log_records import PlainRecord, RecordScalars
from millstream_server.logs.ingestion.otlp.values import Double

# Deeper values may need to be pruned.
_DEPTH_MAX = 16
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


def attribute_objects(records: list[Any]) -> list[dict[str, object]]:
    """Convert the attributes of each record. Raises an error if a value is unusual or invalid."""
    return [{pair.key: _plain(pair.value, 0) for pair in each.attributes} for each in records]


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
