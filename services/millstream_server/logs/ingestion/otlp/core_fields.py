"""Derives the fields of a line from a resource, a scope, a severity or attributes. Does no I/O.

Many lines share each of these, so the results are JSON text that is ready to be joined. A line has
the same core fields as the lines that ``millstream.logging`` writes, so that one query finds both.
Those that come from attributes follow OpenTelemetry's semantic conventions for resources and
exceptions.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache, partial
from typing import Any, cast

import msgspec
from opentelemetry.proto.common.v1.common_pb2 import AnyValue, InstrumentationScope
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream_server.logs.ingestion.otlp.values import plain_object, plain_value

# Each level covers four severity numbers, starting at 1.
_LEVEL_NAMES = ("TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL")
#: The name of the level for each severity number.
SEVERITY_NAMES = {index + 1: _LEVEL_NAMES[index // 4] for index in range(4 * len(_LEVEL_NAMES))}
# The core fields that identify the sender, and their attributes.
_ORIGIN = {"service": "service.name", "host": "host.name", "pid": "process.pid"}
EXCEPTION_ATTRIBUTES = ("exception.type", "exception.message", "exception.stacktrace")
#: The attributes of a record that ``derived_fields`` reads.
DERIVED_FROM = frozenset({*_ORIGIN.values(), *EXCEPTION_ATTRIBUTES})
# The fields of a severity are cached, unless its text is longer than this.
_CACHED_LENGTH_MAX = 32

_encode = json.JSONEncoder(ensure_ascii=False).encode
# msgspec is several times as fast as ``json``. It calls the hook for each ``Double``.
_encode_compactly = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(repr(number))).encode
# Formatting adds a space after each comma and colon.
_with_spaces = cast("Callable[[bytes], bytes]", partial(msgspec.json.format, indent=0))


class ResourceFields(msgspec.Struct, frozen=True):
    """The core fields that a resource adds to each of its lines, and their text in a line."""

    values: Mapping[str, Any] = {}
    text: bytes = b""


class ScopeFields(msgspec.Struct, frozen=True):
    """The text that a scope adds to each of its lines, before the message and at the end."""

    logger: bytes
    details: bytes


class SeverityFields(msgspec.Struct, frozen=True):
    """The text of the field ``level``, and of the fields with the original severity."""

    level: bytes
    original: bytes


def json_text(value: object) -> bytes:
    """Encode a value as a line spells it."""
    text = _encode_compactly(value)
    return text if type(value) is str else _with_spaces(text)


def json_texts(values: Iterable[object]) -> Iterator[bytes]:
    """Like ``json_text`` for each value, with a loop that runs in C."""
    return map(_with_spaces, map(_encode_compactly, values))


def headers_and_origin(resource: Resource) -> tuple[dict[str, bytes | None], ResourceFields]:
    """Return the attributes of a resource as header values, and the core fields that it adds to
    each of its lines."""
    headers = {pair.key: _header_value(pair.value) for pair in resource.attributes}
    values = _origin(plain_object(resource.attributes))
    return headers, ResourceFields(values, _members(values))


def fields_of(scope: InstrumentationScope) -> ScopeFields:
    """Return the fields that a scope adds to each of its lines."""
    return ScopeFields(
        b'"logger": %b, ' % _encode_compactly(scope.name) if scope.name else b"",
        present_members(
            scope_version=scope.version, scope_attributes=plain_object(scope.attributes)
        ),
    )


def derived_fields(origin: ResourceFields, attributes: Mapping[str, object]) -> bytes:
    """Return the core fields that come from a record's resource and from its own attributes."""
    return _members({**_origin(attributes), **origin.values, **_exception(attributes)})


def severity_fields(text: str, number: int) -> SeverityFields:
    """Return the fields that a severity adds to a line."""
    convert = _cached_severity if len(text) <= _CACHED_LENGTH_MAX else _severity
    return convert(text, number)


def _severity(text: str, number: int) -> SeverityFields:
    level = text.upper() or SEVERITY_NAMES.get(number, "")
    return SeverityFields(
        b'"level": %b, ' % _encode_compactly(level) if level else b"",
        present_members(severity_text="" if text == level else text, severity_number=number),
    )


_cached_severity = lru_cache(maxsize=256)(_severity)


def _members(fields: Mapping[str, object]) -> bytes:
    """Return the fields as JSON, each after a comma."""
    return b", " + json_text(fields)[1:-1] if fields else b""


def present_members(**fields: object) -> bytes:
    """Return the fields that are not empty as JSON, each after a comma."""
    return _members({name: value for name, value in fields.items() if value})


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
    kind, message, stack = map(attributes.get, EXCEPTION_ATTRIBUTES)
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


def _header_value(value: AnyValue) -> bytes | None:
    if value.HasField("bytes_value"):
        return value.bytes_value
    plain = plain_value(value)
    return None if plain is None else _text(plain).encode()
