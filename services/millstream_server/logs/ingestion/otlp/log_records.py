"""Converts OpenTelemetry log records to Millstream records. Does no I/O.

A record's value is a line of JSON. It has the same core fields as the lines that
``millstream.logging`` writes, so that one query finds both. Those that come from attributes follow
OpenTelemetry's semantic conventions for resources and exceptions.
"""

import json
import math
from base64 import b64encode
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache

import msgspec
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, InstrumentationScope, KeyValue
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

# Each level covers four severity numbers, starting at 1.
_LEVEL_NAMES = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
_LEVELS = {index + 1: _LEVEL_NAMES[index // 4] for index in range(4 * len(_LEVEL_NAMES))}
# The core fields that identify the sender, and their attributes.
_ORIGIN = {"service": "service.name", "host": "host.name", "pid": "process.pid"}
# The attributes of a record from which core fields are derived.
_DERIVED_FROM = frozenset(
    {*_ORIGIN.values(), "exception.type", "exception.message", "exception.stacktrace"}
)
_encode = json.JSONEncoder(ensure_ascii=False).encode


class Double(float):
    """A number that a line spells as ``json`` does: 1e-05 and 1e+16, not 0.00001 and 1e16."""

    __slots__ = ()


# msgspec is several times as fast as ``json``. It calls the hook for each ``Double``.
_encode_compactly = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(repr(number))).encode


class PlainRecord(msgspec.Struct, gc=False):
    """A log record whose body and attributes have JSON's types."""

    time_ns: int
    observed_ns: int
    severity_number: int
    severity_text: str
    body: object
    attributes: dict[str, object]
    event_name: str
    trace_id: bytes
    span_id: bytes
    flags: int
    dropped_attributes_count: int


def plain_record(record: LogRecord) -> PlainRecord:
    """Convert the values of a Protobuf record."""
    return PlainRecord(
        record.time_unix_nano,
        record.observed_time_unix_nano,
        record.severity_number,
        record.severity_text,
        record.body.string_value or _plain(record.body),
        _object(record.attributes),
        record.event_name,
        record.trace_id,
        record.span_id,
        record.flags,
        record.dropped_attributes_count,
    )


def headers_and_origin(resource: Resource) -> tuple[dict[str, bytes | None], dict[str, object]]:
    """Return the attributes of a resource as header values, and the core fields that it adds to
    each of its lines."""
    headers = {pair.key: _header_value(pair.value) for pair in resource.attributes}
    return headers, _origin(_object(resource.attributes))


def fields_of(scope: InstrumentationScope) -> dict[str, object]:
    """Return the fields that a scope adds to each of its lines."""
    fields = {
        "logger": scope.name,
        "scope_version": scope.version,
        "scope_attributes": _object(scope.attributes),
    }
    return {name: value for name, value in fields.items() if value}


def line_of(
    origin: Mapping[str, object],
    scope_fields: Mapping[str, object],
    bytes_max: int,
    record: PlainRecord,
) -> bytes:
    """Return the JSON line for a log record.

    A line that would exceed ``bytes_max`` omits the core fields that only repeat attributes.
    """
    time_ns, attributes = record.time_ns or record.observed_ns, record.attributes
    fields: dict[str, object] = {"time": _time(time_ns)} if time_ns else {}
    if level := record.severity_text.upper() or _LEVELS.get(record.severity_number, ""):
        fields["level"] = level
    if "logger" in scope_fields:
        fields["logger"] = scope_fields["logger"]
    fields["message"] = record.body
    derived = origin
    if not _DERIVED_FROM.isdisjoint(attributes):
        derived = {**_origin(attributes), **origin, **_exception(attributes)}
    fields |= derived
    _add_details(fields, record, level)
    fields |= scope_fields
    # Formatting adds a space after each comma and colon.
    line = msgspec.json.format(_encode_compactly(fields), indent=0)
    if len(line) <= bytes_max:
        return line
    for name in derived:
        del fields[name]
    return msgspec.json.format(_encode_compactly(fields), indent=0)


def _origin(attributes: Mapping[str, object]) -> dict[str, object]:
    origin = {name: value for name, key in _ORIGIN.items() if (value := attributes.get(key))}
    pid = origin.get("pid")
    # Every value in OTEL_RESOURCE_ATTRIBUTES is a string.
    if isinstance(pid, str) and pid.isdecimal() and len(pid) < 20:
        origin["pid"] = int(pid)
    return origin


def _exception(attributes: Mapping[str, object]) -> dict[str, str]:
    """Return the field ``exception``: the stack trace, followed by the type and the message unless
    it contains the message. The stack traces of Go, for example, do not."""
    kind = attributes.get("exception.type")
    message = attributes.get("exception.message")
    stack = attributes.get("exception.stacktrace")
    if not (kind or message or stack):
        return {}
    kind, message, stack = _text(kind), _text(message), _text(stack).rstrip("\n")
    if stack and message.strip() in stack:
        return {"exception": stack}
    summary = ": ".join(filter(None, (kind, message)))
    return {"exception": f"{stack}\n{summary}" if stack else summary}


def _text(value: object) -> str:
    return value if isinstance(value, str) else "" if value is None else _encode(value)


def _add_details(fields: dict[str, object], record: PlainRecord, level: str) -> None:
    if attributes := record.attributes:
        fields["attributes"] = attributes
    if (text := record.severity_text) and text != level:
        fields["severity_text"] = text
    if number := record.severity_number:
        fields["severity_number"] = number
    if event_name := record.event_name:
        fields["event_name"] = event_name
    # An id of only zeros is invalid, and means that the record is part of no trace.
    if any(trace_id := record.trace_id):
        fields["trace_id"] = trace_id.hex()
    if any(span_id := record.span_id):
        fields["span_id"] = span_id.hex()
    if flags := record.flags:
        fields["trace_flags"] = flags
    if observed_ns := record.observed_ns:
        fields["observed_time"] = _time(observed_ns)
    if dropped := record.dropped_attributes_count:
        fields["dropped_attributes_count"] = dropped


def _time(time_ns: int) -> str:
    digits = str(time_ns).zfill(10)
    return f"{_second(digits[:-9])}.{digits[-9:]}Z"


@lru_cache(maxsize=256)  # the records of one export usually cover only a few seconds
def _second(seconds: str) -> str:
    return f"{datetime.fromtimestamp(int(seconds), UTC):%Y-%m-%dT%H:%M:%S}"


def _object(pairs: Sequence[KeyValue]) -> dict[str, object]:
    values: dict[str, object] = {}
    # Slicing copies the repeated field to a list, which is much faster to iterate over.
    for pair in pairs[:]:
        value = pair.value
        # Trying the two usual types is cheaper than asking for the type.
        values[pair.key] = value.string_value or value.int_value or _plain(value)
    return values


def _plain(value: AnyValue) -> object:
    """Convert a value to a JSON type. Bytes and non-finite numbers become strings, as in Protobuf's
    JSON mapping."""
    match kind := value.WhichOneof("value"):
        case "string_value":
            return value.string_value
        case "array_value":
            return [_plain(element) for element in value.array_value.values]
        case "kvlist_value":
            return _object(value.kvlist_value.values)
        case "bytes_value":
            return b64encode(value.bytes_value).decode()
        case "double_value" if not math.isfinite(value.double_value):
            return _encode(value.double_value)
        case "double_value":
            return Double(value.double_value)
        case "bool_value" | "int_value":
            return getattr(value, kind)
    return None


def _header_value(value: AnyValue) -> bytes | None:
    if value.HasField("bytes_value"):
        return value.bytes_value
    plain = _plain(value)
    if plain is None:
        return None
    return (plain if isinstance(plain, str) else _encode(plain)).encode()
