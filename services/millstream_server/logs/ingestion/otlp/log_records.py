"""Converts OpenTelemetry log records to Millstream records. Does no I/O.

A record's value is a line of JSON. It has the same core fields as the lines that
``millstream.logging`` writes, so that one query finds both. Those that come from attributes follow
OpenTelemetry's semantic conventions for resources and exceptions. For example, a record with the
severity text ``ERROR``, the body ``no stock`` and one attribute, from service ``cart``, becomes::

    {"level": "ERROR", "message": "no stock", "service": "cart", "attributes": {"item": "tea"}}

A line is joined from pieces of text, so that the fields that lines share are encoded only once.
"""

import json
import math
from base64 import b64encode
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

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
_quote = json.encoder.encode_basestring
_format = msgspec.json.format
# The fields of a severity are cached, unless its text is longer than this.
_CACHED_LENGTH_MAX = 32


class Double(float):
    """A number that a line spells as ``json`` does: 1e-05 and 1e+16, not 0.00001 and 1e16."""

    __slots__ = ()


# msgspec is several times as fast as ``json``. It calls the hook for each ``Double``.
_encode_compactly = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(repr(number))).encode


class RecordScalars(msgspec.Struct, gc=False):
    """The fields of a `LogRecord` other than its body and its attributes."""

    time_unix_nano: int
    observed_time_unix_nano: int
    severity_number: int
    severity_text: str
    event_name: str
    trace_id: bytes
    span_id: bytes
    flags: int
    dropped_attributes_count: int


#: A log record, with its body and its attributes in JSON's types.
PlainRecord = tuple[RecordScalars | LogRecord, object, dict[str, object]]


class ResourceFields(msgspec.Struct, frozen=True):
    """The core fields that a resource adds to each of its lines, and their text in a line."""

    values: Mapping[str, Any] = {}
    text: str = ""


class ScopeFields(msgspec.Struct, frozen=True):
    """The text that a scope adds to each of its lines, before the message and at the end."""

    logger: str
    details: str


def bodies_of(records: Iterable[LogRecord]) -> list[object]:
    """Return the bodies of records in JSON's types."""
    return [record.body.string_value or _plain(record.body) for record in records]


def plain_record(record: LogRecord) -> PlainRecord:
    """Convert the values of a Protobuf record."""
    return record, _plain(record.body), _object(record.attributes)


def headers_and_origin(resource: Resource) -> tuple[dict[str, bytes | None], ResourceFields]:
    """Return the attributes of a resource as header values, and the core fields that it adds to
    each of its lines."""
    headers = {pair.key: _header_value(pair.value) for pair in resource.attributes}
    values = _origin(_object(resource.attributes))
    return headers, ResourceFields(values, _members(values))


def fields_of(scope: InstrumentationScope) -> ScopeFields:
    """Return the fields that a scope adds to each of its lines."""
    return ScopeFields(
        f'"logger": {_quote(scope.name)}, ' if scope.name else "",
        _present(scope_version=scope.version, scope_attributes=_object(scope.attributes)),
    )


def lines_of(
    origin: ResourceFields, scope: ScopeFields, bytes_max: int, records: Sequence[PlainRecord]
) -> Iterator[tuple[bytes, int, int]]:
    """Yield the JSON line of each record, its time and its observed time.

    A line that would exceed ``bytes_max`` omits the core fields that only repeat attributes. The
    loop avoids calls of Python functions, which would be a large part of its cost.
    """
    logger = scope.logger
    details = scope.details
    all_members = _members_of_each([attributes for _, _, attributes in records])
    for (record, body, attributes), members in zip(records, all_members, strict=True):
        time = observed = ""
        if observed_ns := record.observed_time_unix_nano:
            digits = str(observed_ns).zfill(10)
            observed = f', "observed_time": "{_second(digits[:-9])}.{digits[-9:]}Z"'
        if time_ns := record.time_unix_nano or observed_ns:
            digits = str(time_ns).zfill(10)
            time = f'"time": "{_second(digits[:-9])}.{digits[-9:]}Z", '
        text = record.severity_text
        severity_of = _cached_severity if len(text) <= _CACHED_LENGTH_MAX else _severity
        level, severity = severity_of(text, record.severity_number)
        message = _quote(body) if type(body) is str else _json(body)
        derived = origin.text
        if not _DERIVED_FROM.isdisjoint(attributes):
            derived = _members({**_origin(attributes), **origin.values, **_exception(attributes)})
        listed = f', "attributes": {{{members}}}' if members else ""
        event_name = record.event_name
        event = f', "event_name": {_quote(event_name)}' if event_name else ""
        # An id of only zeros is invalid, and means that the record is part of no trace.
        trace_id = record.trace_id
        trace = f', "trace_id": "{trace_id.hex()}"' if any(trace_id) else ""
        span_id = record.span_id
        span = f', "span_id": "{span_id.hex()}"' if any(span_id) else ""
        trace_flags = record.flags
        flags = f', "trace_flags": {trace_flags}' if trace_flags else ""
        count = record.dropped_attributes_count
        dropped = f', "dropped_attributes_count": {count}' if count else ""
        for core in (derived, ""):
            line = (
                f'{{{time}{level}{logger}"message": {message}{core}{listed}{severity}{event}'
                f"{trace}{span}{flags}{observed}{dropped}{details}}}"
            ).encode()
            if len(line) <= bytes_max:
                break
        yield line, time_ns, observed_ns


def _json(value: object) -> str:
    # Formatting adds a space after each comma and colon.
    return _format(_encode_compactly(value), indent=0).decode()


def _members(fields: Mapping[str, object]) -> str:
    """Return the fields as JSON, each after a comma."""
    return f", {_json(fields)[1:-1]}" if fields else ""


def _members_of_each(objects: list[dict[str, object]]) -> list[str]:
    """Return each object as JSON, without its braces."""
    # Encoding all at once is much cheaper. There are too many parts if an object contains "}, {".
    parts = _json(objects)[2:-2].split("}, {", len(objects))
    return parts if len(parts) == len(objects) else [_json(fields)[1:-1] for fields in objects]


def _present(**fields: object) -> str:
    return _members({name: value for name, value in fields.items() if value})


def _severity(text: str, number: int) -> tuple[str, str]:
    """Return the field ``level``, and the fields with the original severity."""
    level = text.upper() or _LEVELS.get(number, "")
    original = _present(severity_text="" if text == level else text, severity_number=number)
    return f'"level": {_quote(level)}, ' if level else "", original


_cached_severity = lru_cache(maxsize=256)(_severity)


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
    kind = _text(kind)
    message = _text(message)
    stack = _text(stack).rstrip("\n")
    if stack and message.strip() in stack:
        return {"exception": stack}
    summary = ": ".join(filter(None, (kind, message)))
    return {"exception": f"{stack}\n{summary}" if stack else summary}


def _text(value: object) -> str:
    return value if isinstance(value, str) else "" if value is None else _encode(value)


@lru_cache(maxsize=256)  # the records of one export usually cover only a few seconds
def _second(seconds: str) -> str:
    return f"{datetime.fromtimestamp(int(seconds), UTC):%Y-%m-%dT%H:%M:%S}"


def items_of(pairs: Sequence[KeyValue]) -> list[tuple[str, object]]:
    """Return the keys of attributes, and their values in JSON's types."""
    # Slicing copies the repeated field to a list, which is much faster to iterate over. Trying the
    # two usual types is cheaper than asking for the type.
    return [
        (pair.key, (value := pair.value).string_value or value.int_value or _plain(value))
        for pair in pairs[:]
    ]


def _object(pairs: Sequence[KeyValue]) -> dict[str, object]:
    return dict(items_of(pairs))


def _plain(value: AnyValue) -> object:
    """Convert a value to a JSON type. Bytes and non-finite numbers become strings, as in Protobuf's
    JSON mapping."""
    kind = value.WhichOneof("value")
    match kind:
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
