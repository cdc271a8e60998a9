"""The core fields of a log line, as the broker found them. This module does no I/O."""

import json
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from types import NoneType
from typing import Any, NamedTuple

from millstream.v1 import search_service_pb2 as pb

EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TEXT_FIELDS = ("level", "message", "logger", "service", "host", "trace_id", "span_id", "exception")


def _exact_number(text: str) -> float | Decimal:
    number = float(text)
    with suppress(ArithmeticError):  # The exponent is beyond even a Decimal.
        if repr(number) != text and Decimal(repr(number)) != (exact := Decimal(text)):
            return exact
    return number


_JSON = json.JSONDecoder(strict=False)
_EXACT_JSON = json.JSONDecoder(strict=False, parse_float=_exact_number)


class CoreFields(NamedTuple):
    """The fields that log lines have in common. A field that the line lacks is None."""

    # In UTC. The record's timestamp, unless the line has an ISO 8601 `time` with a zone.
    time: datetime | None
    # A known level has its usual name in upper case, such as WARNING for `warn`.
    level: str | None
    # The whole text if the line has no known format.
    message: str | None
    logger: str | None
    service: str | None
    host: str | None
    pid: int | None
    trace_id: str | None
    span_id: str | None
    exception: str | None
    # The rest of the JSON object, without the values above.
    other: dict[str, Any]


def json_object(text: str, *, is_exact: bool = False) -> dict[str, Any] | None:
    """Parse a line. Returns None if it is not a JSON object. With ``is_exact``, a number that a
    float would round is a Decimal."""
    if text.lstrip()[:1] == "{":
        with suppress(ValueError, RecursionError):
            document: dict[str, Any] = (_EXACT_JSON if is_exact else _JSON).decode(text)
            return document
    return None


def core_fields_from_proto(line: pb.LogLine, text: str, timestamp_ms: int) -> CoreFields:
    """Convert the fields of a record with this text and timestamp from their Protobuf message."""
    found = {field.name: value for field, value in line.ListFields()}
    # The fields are None if they have an integer with more digits than Python converts.
    other = json_object(line.other_json) if line.structured else None
    if other is None:
        found["message"], other = text, {}
    # These fields are text in the SDK, even if the line has an object or an array in their place.
    for name in ("message", "logger", "exception"):
        if type(other.get(name)) in (dict, list) and (name == "message" or name not in found):
            found[name] = as_text(other.pop(name))
    found["time"] = as_time(line.time) or record_time(timestamp_ms)
    found["other"] = other
    return CoreFields._make(map(found.get, CoreFields._fields))


def event_fields(text: str, other_json: str, timestamp_ms: int) -> CoreFields:
    """Return the fields of an event. ``other_json`` may add those that the search has extracted."""
    own = json_object(text, is_exact=True)
    found = {
        "time": record_time(timestamp_ms),
        "message": text if own is None else None,
        "other": (own or {}) | (json_object(other_json, is_exact=True) or {}),
    }
    return CoreFields._make(map(found.get, CoreFields._fields))


def with_own_members(event: CoreFields) -> CoreFields:
    """Return an event's fields with the members that have a core name and fit its type."""
    members = event.other
    found: dict[str, Any] = {}
    for name in _TEXT_FIELDS:
        if type(value := members.get(name)) not in (dict, list, NoneType):
            found[name] = str(value) if type(value) is Decimal else as_text(value)
    if type(pid := members.get("pid")) is int and -(2**63) <= pid < 2**63:
        found["pid"] = pid
    return event._replace(time=as_time(members.get("time")) or event.time, **found)


def as_text(value: Any) -> str | None:
    """Return a value as text. JSON allows lone surrogates, but UTF-8 does not."""
    try:
        text = value if type(value) is str else json.dumps(value, ensure_ascii=False, default=str)
    except RecursionError:
        return None
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def as_time(value: Any) -> datetime | None:
    """Convert an ISO 8601 time with a zone to UTC. Returns None for any other value."""
    with suppress(TypeError, ValueError, OverflowError):
        moment = datetime.fromisoformat(value)
        return moment.astimezone(UTC) if moment.tzinfo else None
    return None


def record_time(timestamp_ms: int) -> datetime | None:
    """Convert a timestamp. Returns None if it is outside the years 1 to 9999."""
    try:
        return EPOCH + timedelta(milliseconds=timestamp_ms)
    except OverflowError:
        return None
