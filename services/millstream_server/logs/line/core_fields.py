"""Splits a line into its core fields and its other fields, so that readers need not parse it."""

import re
from collections.abc import Callable
from datetime import datetime
from typing import Any

import msgspec

from millstream.v1 import search_service_pb2 as pb
from millstream_server.logs.line.fields import (
    MESSAGE,
    Field,
    Line,
    as_text,
    without_surrogates,
)
from millstream_server.logs.line.levels import LEVEL, level_name

_Value = str | bool
_PID = re.compile(r"[0-9]{1,18}")
_REQUEST_ID = Field("request_id")
_JSON = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(number.encode()))
# If the other fields are nested too deeply to be encoded, this many levels remain.
_DEPTH_KEPT = 100


def _text(value: _Value) -> str:
    return without_surrogates(as_text(value))


def _time(value: _Value) -> str | None:
    text = _text(value)
    try:
        return text if datetime.fromisoformat(text).tzinfo else None
    except ValueError:
        return None


def _pid(value: _Value) -> int | None:
    return int(value) if _PID.fullmatch(as_text(value)) else None


def _exception(value: _Value) -> str | None:
    """``"exc_info": true`` is a flag, and not an exception."""
    return None if isinstance(value, bool) else _text(value)


# Each core field, with a function that converts a value or returns None if it does not fit.
_CORE_FIELDS: list[tuple[Field, Callable[[_Value], str | int | None]]] = [
    (Field("time"), _time),
    (LEVEL, _text),
    (Field(MESSAGE), _text),
    (Field("logger"), _text),
    (Field("service"), _text),
    (Field("host"), _text),
    (Field("pid"), _pid),
    (Field("trace_id"), _text),
    (Field("span_id"), _text),
    (Field("exception"), _exception),
]


def interpret(line: Line) -> pb.LogLine:
    """Return the fields of a line. A query for the value of any core field matches the line."""
    core: dict[str, Any] = {}
    other = line.fields.copy()
    # A message that is an object or an array stays whole, and so do the aliases beside it.
    has_body = type(other.get(MESSAGE)) in (dict, list)
    for field, convert in _CORE_FIELDS:
        name = field.name
        # Most lines have the field at the top level, which is the first place that `locate` tries.
        if isinstance(value := other.get(name), str) and (converted := convert(value)) is not None:
            core[name] = converted
            del other[name]
            continue
        for value, path in field.locate(line):
            is_in_json_array = path is None and line.is_structured
            if value is None or is_in_json_array or (converted := convert(value)) is None:
                continue
            core[name] = converted
            if path and not (has_body and MESSAGE in (name, path[0])):
                _remove(other, path)
            break
    if (level := level_name(line, LEVEL)) is not None:
        core[LEVEL.name] = _text(level)
    if request_id := _REQUEST_ID.first_text(line):
        core[_REQUEST_ID.name] = _text(request_id)
    return pb.LogLine(structured=line.is_structured, other_json=_encoded(other), **core)


def _remove(fields: dict[str, Any], path: tuple[str, ...]) -> None:
    """Remove a value, and the objects that this leaves empty. Inner objects belong to the line, so
    they are replaced with copies."""
    key = path[0]
    if len(path) > 1:
        inner = fields[key] = fields[key].copy()
        _remove(inner, path[1:])
        if inner:
            return
    del fields[key]


def _encoded(fields: dict[str, Any]) -> str:
    try:
        return _JSON.encode(fields).decode()
    except (UnicodeEncodeError, RecursionError):
        return _JSON.encode(_encodable(fields, _DEPTH_KEPT)).decode()


def _encodable(value: Any, depth: int) -> Any:
    """Return a value without lone surrogates, and with at most ``depth`` levels."""
    if type(value) not in (dict, list):
        return without_surrogates(value) if type(value) is str else value
    if not depth:
        return "(nested too deeply)"
    if type(value) is list:
        return [_encodable(element, depth - 1) for element in value]
    return {without_surrogates(key): _encodable(inner, depth - 1) for key, inner in value.items()}
