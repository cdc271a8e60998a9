"""Splits a line into its core fields and its other fields, so that readers need not parse it.

The *core fields*, such as the time, the level and the message, have the same name and notation for
every format. The line ``{"ts": 1769860800, "lvl": "warn", "msg": "no stock", "item": "tea"}`` has
the time ``2026-01-31T12:00:00Z``, the level ``WARNING`` and the message ``no stock``. Its other
fields are ``{"item": "tea"}``, because a member that supplies a core field is not shown twice.
"""

import re
from collections import defaultdict
from collections.abc import Callable, Iterable
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

import msgspec

from millstream.v1 import search_service_pb2 as pb
from millstream_server.logs.fields.extraction.layer_levels import layer_rank
from millstream_server.logs.fields.extraction.locations import (
    FieldLocation,
    Kind,
    Occurrence,
    Position,
    Source,
)
from millstream_server.logs.fields.extraction.members import Fields, as_text
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL, shown_level
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.precedence import (
    layer_order,
    shown_layer_count,
    shown_times,
)
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.fields.parsing.json_object import RepeatedValues
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.layers import LOGFMT, Layer
from millstream_server.logs.fields.parsing.pairs import parse_pairs
from millstream_server.logs.fields.stack_traces.exceptions import ParsedException, exceptions_in
from millstream_server.logs.fields.stack_traces.frame_folders import without_folders
from millstream_server.logs.fields.traces.ids import normalized_id, request_id_of
from millstream_server.logs.formats.level_names import standard_name
from millstream_server.logs.formats.rows import TextFormat
from millstream_server.logs.formats.stack_traces import stack_trace_in
from millstream_server.logs.formats.text import visible_text, without_surrogates
from millstream_server.logs.formats.times import SECOND_NS, parse_time_ns, zoned_time_ns

EXCEPTION = LineField("exception")
_Value = str | int
_SCALARS = (str, int)
_PID = re.compile(r"[0-9]{1,18}")
_TIME = LineField("time")
_TEXT_SOURCES = (Source.TEXT, Source.HEADING, Source.STACK_TRACE)
_EXCEPTION_PARTS = (LineField("exception.stacktrace"), LineField("exception.message"))
# Several layers have these fields, with values that differ only in precision or in spelling.
_SHOWN_ONCE = ("time", "level")
# A text format's field for the text after its own fields.
_REST = "rest"
_ZONE_OFFSET_MAX_S = 14 * 3600
_ZONE_STEP_S = 15 * 60
_JSON = msgspec.json.Encoder(enc_hook=lambda number: msgspec.Raw(number.encode()))
# If the other fields are nested too deeply to be encoded, this many levels remain.
_DEPTH_KEPT = 100


def _text(value: _Value) -> str:
    return without_surrogates(as_text(value))


def _time(value: _Value) -> str | None:
    return _in_rfc_3339(_text(value))


@lru_cache(maxsize=4)  # The same few times of a line are converted repeatedly.
def _in_rfc_3339(text: str) -> str | None:
    try:
        if "T" in text and datetime.fromisoformat(text).tzinfo:
            return text
    except ValueError:
        pass
    time_ns = zoned_time_ns(text)
    if time_ns is None or not 0 <= time_ns < 1 << 63:
        return None
    seconds, rest_ns = divmod(time_ns, SECOND_NS)
    fraction = f".{rest_ns:09}".rstrip("0").rstrip(".")
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}{fraction}Z"


def _pid(value: _Value) -> int | None:
    return int(value) if _PID.fullmatch(as_text(value)) else None


def _exception(value: _Value) -> str | None:
    """``"exc_info": true`` is a flag, and not an exception."""
    return None if isinstance(value, bool) else _text(value)


# Each core field, with a function that converts a value or returns None if it does not fit.
_CORE_FIELDS: dict[LineField, Callable[[_Value], str | int | None]] = {
    _TIME: _time,
    LEVEL: _text,
    LineField(MESSAGE): _text,
    LineField("logger"): _text,
    LineField("host"): _text,
    LineField("pid"): _pid,
    LineField("service"): _text,
    LineField("trace_id"): _text,
    LineField("span_id"): _text,
    EXCEPTION: _exception,
}
CORE_NAMES = tuple(field.name for field in _CORE_FIELDS)


def interpret(
    line: ParsedLine, timestamp_ms: int | None = None, extracted: Fields | None = None
) -> pb.LogLine:
    """Return the fields of a line. A query for the value of any core field matches the line.

    A time without a zone is among the other fields, unless it repeats ``timestamp_ms``. So are
    the fields that a search has ``extracted``, and all members of an event.
    """
    if line.is_event:
        return _interpret_event(line, extracted or {})
    shown = shown_layers(line)
    core: dict[str, Any] = {}
    if shown and (message := shown[-1].inner) is not None:
        core[MESSAGE] = _text(visible_text(message))
    read = {field: field.read(line) for field in _CORE_FIELDS if field.name not in core}
    levels = read[LEVEL]
    # The members that may repeat a core field, by the depth of their layers.
    members: dict[int, dict[LineField, Occurrence]] = defaultdict(dict)
    for field, values in read.items():
        if not values.occurrences:
            continue
        value = shown_level(values) if field is LEVEL else _shown_value(field, values)
        if value is not None and (converted := _CORE_FIELDS[field](value)) is not None:
            core[field.name] = converted
        for location, value in values.occurrences:
            if location.source is (Source.LAYER if shown else Source.PAIR) and _is_single(location):
                members[location.depth].setdefault(field, (location, value))
    layers = shown or [Layer(LOGFMT, line.pairs().pairs)]
    remaining = [
        _other_fields(layers[depth], members[depth], core, timestamp_ms)
        for depth in (layer_order(line.shape.layers[: len(shown)]) if len(shown) > 1 else (0,))
    ]
    chain = raised_in(core.get(MESSAGE, line.free_text), core.get("exception", ""))
    for role, raised in zip(("exception", "cause"), chain, strict=False):
        frame = without_folders(raised.frame)
        texts = {"type": raised.type, "message": raised.message, "frame": frame}
        core |= {f"{role}_{part}": _text(text) for part, text in texts.items() if text}
    parts = line.message_and_trace()
    if parts and "exception" not in core and core.get(MESSAGE) == line.messages()[0]:
        core[MESSAGE], core["exception"] = parts
    if levels.rank is not None:
        core["standard_level"] = standard_name(levels.rank)
    if "trace_id" in core and normalized_id(core["trace_id"]) is None:
        core["is_trace_id_placeholder"] = True
    if request_id := request_id_of(line):
        core["request_id"] = _text(request_id)
    other = remaining[0]
    for fields in remaining[1:]:
        other |= {name: value for name, value in fields.items() if name not in other}
    if _REST in other and any(
        isinstance(layer.format, TextFormat) and _REST in layer.fields for layer in shown
    ):
        _add_pairs_of_rest(line, other)
    if "exception" in core:
        _remove_repetitions(other, core["exception"])
        if "span_kind" in other and type(events := other.get("events")) is list:
            other["events"] = [_without_repetitions(each, core["exception"]) for each in events]
    if extracted:
        other |= extracted
    return pb.LogLine(structured=bool(shown), other_json=_encoded(other), **core)


def _interpret_event(line: ParsedLine, extracted: Fields) -> pb.LogLine:
    if line.json is None:
        return pb.LogLine(message=_text(line.text), other_json=_encoded(extracted))
    return pb.LogLine(structured=True, other_json=_encoded(line.json.fields | extracted))


def raised_in(message: str, exception: str) -> list[ParsedException]:
    """Return ``exceptions_in`` for a line's field ``exception``, or else for its message."""
    chain = exceptions_in(exception) if exception else []
    if not (chain and chain[0].frame) and stack_trace_in(message):
        return exceptions_in(message) or chain
    return chain


def shown_layers(line: ParsedLine) -> list[Layer]:
    """Return the layers that are shown as fields. The text within the last one is the message."""
    layers = line.layers
    if len(layers) < 2:
        return layers
    ranks = dict(enumerate(map(layer_rank, layers)))
    with_text = [depth for depth, layer in enumerate(layers) if layer.inner is not None]
    return layers[: shown_layer_count(line.shape.layers, ranks, with_text)]


def _shown_value(field: LineField, values: LineValues) -> Any:
    """Return the own value of a core field, unless it is an array or a part of the line's text."""
    found: Iterable[Occurrence] = values.own[:1]
    if field is _TIME:
        times = shown_times(values.own, values.found(with_mentions=True))
        found = (each for each in times if isinstance(each[1], _SCALARS) and _time(each[1]))
    for location, value in found:
        if location.position is not Position.ELEMENT and location.source not in _TEXT_SOURCES:
            return value
    return None


def _is_single(location: FieldLocation) -> bool:
    return location.position is Position.FIRST and location.kind in (Kind.SCALAR, Kind.ZERO_ID)


def _other_fields(
    layer: Layer,
    members: dict[LineField, Occurrence],
    core: dict[str, Any],
    timestamp_ms: int | None,
) -> Fields:
    """Return the fields of a layer that do not repeat a core field."""
    other = layer.fields.copy()
    for key in (layer.inner_key, *layer.lifted_keys, *layer.format.routine):
        if key in other:
            del other[key]
    # A message that is an object or an array stays whole, and so do the aliases beside it.
    has_body = type(other.get(MESSAGE)) in (dict, list)
    for field, (location, value) in members.items():
        is_shown = location.kind is Kind.ZERO_ID or _is_shown(field, value, core, timestamp_ms)
        if is_shown and not (has_body and MESSAGE in (field.name, location.path[0])):
            _remove(other, location.path)
    return other


def _is_shown(
    field: LineField, value: _Value, core: dict[str, Any], timestamp_ms: int | None
) -> bool:
    converted = _CORE_FIELDS[field](value)
    if converted is None:
        return field is _TIME and _repeats(as_text(value), timestamp_ms)
    return field.name in core and (core[field.name] == converted or field.name in _SHOWN_ONCE)


def _add_pairs_of_rest(line: ParsedLine, other: Fields) -> None:
    """Show the pairs that follow a format's own fields, such as ``request_time=0.250`` in an access
    log, as fields."""
    rest = other[_REST]
    if type(rest) is not str:
        return
    searchable = line.pairs().pairs
    for name, value in parse_pairs(rest).pairs.items():
        if name not in CORE_NAMES and searchable.get(name) == value:
            other.setdefault(name, value)


def _repeats(local_time: str, timestamp_ms: int | None) -> bool:
    """True if a time is that of the timestamp, give or take a second, in some time zone."""
    if timestamp_ms is None:
        return False
    time_ns = parse_time_ns(local_time, UTC, timestamp_ms * 1_000_000)
    if time_ns is None:
        return False
    seconds = abs(time_ns // SECOND_NS - timestamp_ms // 1000)
    return seconds <= _ZONE_OFFSET_MAX_S and (seconds + 1) % _ZONE_STEP_S <= 2


def _remove_repetitions(other: Fields, exception: str) -> None:
    """Remove the attributes from which OTLP's field ``exception`` was built."""
    for field in _EXCEPTION_PARTS:
        for location, value in field.occurrences_in(other):
            is_text = location.position is Position.FIRST and type(value) is str
            if is_text and value.strip() in exception:
                _remove(other, location.path)


def _without_repetitions(event: Any, exception: str) -> Any:
    """Return an event of a span without the attributes that the field ``exception`` repeats."""
    if type(event) is dict:
        event = event.copy()
        _remove_repetitions(event, exception)
    return event


def _remove(fields: Fields, path: tuple[str, ...]) -> None:
    """Remove a value, and the objects that this leaves empty. Inner objects belong to the line, so
    they are replaced with copies."""
    key = path[0]
    if key not in fields:
        return
    if len(path) > 1:
        if type(fields[key]) is not dict:  # The key is repeated.
            return
        inner = fields[key] = fields[key].copy()
        _remove(inner, path[1:])
        if inner:
            return
    elif type(fields[key]) is RepeatedValues:
        values = fields[key]
        fields[key] = values[1] if len(values) == 2 else values[1:]
        return
    del fields[key]


def _encoded(fields: dict[str, Any]) -> str:
    try:
        return _JSON.encode(fields).decode()
    except UnicodeEncodeError, RecursionError:
        return _JSON.encode(_encodable(fields, _DEPTH_KEPT)).decode()


def _encodable(value: Any, depth: int) -> Any:
    """Return a value without lone surrogates, and with at most ``depth`` levels."""
    if not isinstance(value, dict | list):
        return without_surrogates(value) if type(value) is str else value
    if not depth:
        return "(nested too deeply)"
    if isinstance(value, list):
        return [_encodable(element, depth - 1) for element in value]
    return {without_surrogates(key): _encodable(inner, depth - 1) for key, inner in value.items()}
