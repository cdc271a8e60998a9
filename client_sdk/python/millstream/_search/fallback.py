"""Finds the core fields of a hit that arrived without them, as from a broker of version 0.3.0.

This logic is frozen. New formats and field names belong in the server's ``logs.fields``.
"""

import re
from collections.abc import Callable
from typing import Any

from millstream._fetch.records import Headers
from millstream._search.core_fields import CoreFields, as_text, as_time, json_object, record_time
from millstream._search.schema import ALIASES, LEVELS, NESTED, PAIR, RANKS

_PAIR = re.compile(PAIR)
_PID = re.compile(r"[0-9]{1,18}")


def parse_core_fields(text: str, headers: Headers, timestamp_ms: int) -> CoreFields:
    """Return the core fields of a line. A message that is an object stays whole."""
    document = json_object(text)
    if document is None:
        fields = {name: quoted or bare for name, quoted, bare in reversed(_PAIR.findall(text))}
        fields["message"] = text
    else:
        fields = document
    line = _LineFields(fields, headers)
    return CoreFields(
        time=line.take("time", as_time) or record_time(timestamp_ms),
        level=line.take("level", _level),
        message=line.take("message", as_text),
        logger=line.take("logger", as_text),
        service=line.take("service", _name),
        host=line.take("host", _name),
        pid=line.take("pid", _pid),
        trace_id=line.take("trace_id", _name),
        span_id=line.take("span_id", _name),
        exception=line.take("exception", _exception),
        other=document or {},
    )


class _LineFields:
    """The places in which the fields of one line are looked up."""

    def __init__(self, fields: dict[str, Any], headers: Headers) -> None:
        self._fields = fields
        self._headers = {
            name: value.decode("utf-8", "replace")
            for name, value in reversed(headers)
            if value is not None
        }
        self._nested = [name for name in NESTED if type(fields.get(name)) is dict]

    def take[T](self, field: str, convert: Callable[[Any], T | None]) -> T | None:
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


def _take[T](fields: dict[str, Any], name: str, convert: Callable[[Any], T | None]) -> T | None:
    """Remove and return a value. A dot is part of the name, or leads into an object."""
    if (found := fields.get(name)) is not None and (value := convert(found)) is not None:
        del fields[name]
        return value
    outer, dot, inner = name.partition(".")
    return _take_inside(fields, outer, inner, convert) if dot else None


def _take_inside[T](
    fields: dict[str, Any], outer: str, name: str, convert: Callable[[Any], T | None]
) -> T | None:
    inner = fields.get(outer)
    if type(inner) is not dict:
        return None
    value = _take(inner, name, convert)
    if value is not None and not inner:
        del fields[outer]
    return value


def _name(value: Any) -> str | None:
    return None if type(value) in (dict, list) else as_text(value)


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
    return as_text(value)
