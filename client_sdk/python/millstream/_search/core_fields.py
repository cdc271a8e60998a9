"""Extracts the core fields from the log line of any sender. This module does no I/O."""

import json
import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import Any, NamedTuple, TypeVar

from millstream._fetch.records import Headers
from millstream._search.deep_json import decode_json
from millstream._search.schema import ALIASES, LEVELS, NESTED, PAIR, RANKS

T = TypeVar("T")
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_JSON = json.JSONDecoder(strict=False)
_PAIR = re.compile(PAIR)
_PID = re.compile(r"[0-9]{1,18}")


class CoreFields(NamedTuple):
    """The fields that log lines have in common. A field that the line lacks is None."""

    # In UTC. The record's timestamp, unless the line has an ISO 8601 `time` with a zone.
    time: datetime | None
    # A known level has its usual name in upper case, such as WARNING for `warn`.
    level: str | None
    # The whole text if the line is not a JSON object.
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


def json_object(text: str) -> dict[str, Any] | None:
    """Parse a line. Returns None if it is not a JSON object."""
    if text.lstrip()[:1] == "{":
        with suppress(ValueError, RecursionError):
            document: dict[str, Any] = decode_json(_JSON, text)
            return document
    return None


def core_fields(text: str, headers: Headers, timestamp_ms: int) -> CoreFields:
    """Return the core fields of a line. They are looked up in the same places as in a query,
    except that a message that is an object stays whole."""
    document = json_object(text)
    if document is None:
        fields = {name: one or other for name, one, other in reversed(_PAIR.findall(text))}
        fields["message"] = text
    else:
        fields = document
    line = _Line(fields, headers)
    return CoreFields(
        time=line.take("time", _time) or _record_time(timestamp_ms),
        level=line.take("level", _level),
        message=line.take("message", _text),
        logger=line.take("logger", _text),
        service=line.take("service", _name),
        host=line.take("host", _name),
        pid=line.take("pid", _pid),
        trace_id=line.take("trace_id", _name),
        span_id=line.take("span_id", _name),
        exception=line.take("exception", _exception),
        other=document or {},
    )


class _Line:
    """The places in which the fields of one line are looked up."""

    def __init__(self, fields: dict[str, Any], headers: Headers) -> None:
        self._fields = fields
        self._headers = {
            name: value.decode("utf-8", "replace")
            for name, value in reversed(headers)
            if value is not None
        }
        self._nested = [name for name in NESTED if type(fields.get(name)) is dict]

    def take(self, field: str, convert: Callable[[Any], T | None]) -> T | None:
        """Remove and return the first value of a field for which ``convert`` has a result."""
        for name in (field, *ALIASES.get(field, ())):
            if (value := _take(self._fields, name, convert)) is not None:
                return value
            for nested in self._nested:
                if (value := _take_inside(self._fields, nested, name, convert)) is not None:
                    return value
            if name in self._headers and (value := convert(self._headers[name])) is not None:
                return value
        return None


def _take(fields: dict[str, Any], name: str, convert: Callable[[Any], T | None]) -> T | None:
    """Remove and return a value. A dot is part of the name, or leads into an object."""
    if (found := fields.get(name)) is not None and (value := convert(found)) is not None:
        del fields[name]
        return value
    outer, dot, inner = name.partition(".")
    return _take_inside(fields, outer, inner, convert) if dot else None


def _take_inside(
    fields: dict[str, Any], outer: str, name: str, convert: Callable[[Any], T | None]
) -> T | None:
    inner = fields.get(outer)
    if type(inner) is not dict:
        return None
    value = _take(inner, name, convert)
    if value is not None and not inner:
        del fields[outer]
    return value


def _text(value: Any) -> str | None:
    """Return a value as text. JSON allows lone surrogates, but UTF-8 does not."""
    try:
        text = value if type(value) is str else json.dumps(value, ensure_ascii=False)
    except RecursionError:
        return None
    return text if text.isascii() else text.encode("utf-8", "replace").decode()


def _name(value: Any) -> str | None:
    return None if type(value) in (dict, list) else _text(value)


def _level(value: Any) -> str | None:
    name = _name(value)
    rank = RANKS.get((name or "").lower())
    return name if rank is None else LEVELS[rank][0].upper()


def _pid(value: Any) -> int | None:
    return int(value) if type(value) in (int, str) and _PID.fullmatch(str(value)) else None


def _exception(value: Any) -> str | None:
    """Prefer the traceback in an object. `"exc_info": true` is a flag, and not an exception."""
    if type(value) is bool or (type(value) is dict and "stacktrace" in value):
        return None
    return _text(value)


def _time(value: Any) -> datetime | None:
    with suppress(TypeError, ValueError, OverflowError):
        moment = datetime.fromisoformat(value)
        return moment.astimezone(UTC) if moment.tzinfo else None
    return None


def _record_time(timestamp_ms: int) -> datetime | None:
    try:
        return EPOCH + timedelta(milliseconds=timestamp_ms)
    except OverflowError:
        return None
