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
_LEVELS = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
# The core fields that identify the sender, and their attributes.
_ORIGIN = {"service": "service.name", "host": "host.name", "pid": "process.pid"}
_encode = json.JSONEncoder(ensure_ascii=False).encode


class _Double(float):
    """A number that a line spells as ``json`` does: 1e-05 and 1e+16, not 0.00001 and 1e16."""

    __slots__ = ()


# msgspec is several times as fast as ``json``. It calls the hook for each ``_Double``.
_encode_compactly = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(repr(number))).encode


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
    record: LogRecord,
) -> tuple[bytes, int | None]:
    """Return the JSON line for a log record, and its timestamp in milliseconds if it has one.

    A line that would exceed ``bytes_max`` omits the core fields that only repeat attributes.
    """
    time_ns = record.time_unix_nano or record.observed_time_unix_nano
    attributes, level = _object(record.attributes), _level(record)
    first: dict[str, object] = {"time": _time(time_ns)} if time_ns else {}
    if level:
        first["level"] = level
    if "logger" in scope_fields:
        first["logger"] = scope_fields["logger"]
    first["message"] = _plain(record.body)
    last = _details(record, attributes, level)
    last.update(scope_fields)
    derived = {**_origin(attributes), **origin, **_exception(attributes)} if attributes else origin
    # Formatting adds a space after each comma and colon.
    line = msgspec.json.format(_encode_compactly({**first, **derived, **last}), indent=0)
    if len(line) > bytes_max:
        line = msgspec.json.format(_encode_compactly(first | last), indent=0)
    return line, time_ns // 1_000_000 or None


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


def _details(record: LogRecord, attributes: dict[str, object], level: str) -> dict[str, object]:
    details: dict[str, object] = {"attributes": attributes} if attributes else {}
    if (text := record.severity_text) and text != level:
        details["severity_text"] = text
    if number := record.severity_number:
        details["severity_number"] = number
    if event_name := record.event_name:
        details["event_name"] = event_name
    if trace_id := record.trace_id:
        details["trace_id"] = trace_id.hex()
    if span_id := record.span_id:
        details["span_id"] = span_id.hex()
    if flags := record.flags:
        details["trace_flags"] = flags
    if observed_ns := record.observed_time_unix_nano:
        details["observed_time"] = _time(observed_ns)
    if dropped := record.dropped_attributes_count:
        details["dropped_attributes_count"] = dropped
    return details


def _level(record: LogRecord) -> str:
    index = (record.severity_number - 1) // 4
    return record.severity_text.upper() or (_LEVELS[index] if 0 <= index < len(_LEVELS) else "")


def _time(time_ns: int) -> str:
    seconds, rest_ns = divmod(time_ns, 1_000_000_000)
    return f"{_second(seconds)}.{rest_ns:09}Z"


@lru_cache(maxsize=256)  # the records of one export usually cover only a few seconds
def _second(seconds: int) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}"


def _object(pairs: Sequence[KeyValue]) -> dict[str, object]:
    # Slicing copies the repeated field to a list, which is much faster to iterate over.
    return {pair.key: _plain(pair.value) for pair in pairs[:]} if pairs else {}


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
            return _Double(value.double_value)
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
