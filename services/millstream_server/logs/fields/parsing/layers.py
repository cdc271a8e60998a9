"""Recognizes the format of a text, and the formats of the texts within it.

Each format is a *layer*. A line of nginx in Docker's log file has two: Docker's JSON, and the
access line in its member ``log``.
"""

import re
from functools import cache, lru_cache
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from millstream_server.logs.fields.parsing.json_access import access_formats, implied_fields
from millstream_server.logs.fields.parsing.json_object import (
    gathered,
    parse_object,
    repaired_object,
)
from millstream_server.logs.fields.parsing.keys import BYTES_KEY, MESSAGE
from millstream_server.logs.fields.parsing.pairs import (
    parse_logfmt,
    parse_pairs,
    parse_structured_data,
)
from millstream_server.logs.fields.parsing.priorities import (
    BRACKETED_STARTS,
    FIRST_WORD_FORMAT,
    overrules_word,
)
from millstream_server.logs.formats.level_names import RANKS
from millstream_server.logs.formats.rows import (
    PATTERN_FLAGS,
    AccessFormat,
    Format,
    JsonFormat,
    TextFormat,
)
from millstream_server.logs.formats.stack_traces import stack_trace_in
from millstream_server.logs.formats.table import (
    ACCESS_FORMATS,
    ALIASES,
    JSON_FORMATS,
    TEXT_FORMAT_PART,
    TEXT_FORMAT_START,
    TEXT_FORMATS,
)
from millstream_server.logs.formats.text import visible_text, with_plain_spaces

#: Text within more layers than this is searched for words and pairs only.
LAYERS_MAX = 8
#: A JSON object other than a wrapper.
JSON = Format(name="json", title="JSON", samples=())
#: The JSON object of an event. It has no message, and thus no further layers.
EVENT = Format(name="event", title="event", samples=())
#: A text that consists of pairs, of which one is its message.
LOGFMT = Format(name="logfmt", title="logfmt", samples=())
#: The keys that may hold the message of an object.
MESSAGE_KEYS = (MESSAGE, *ALIASES[MESSAGE])
#: The keys that may hold the level of an object.
LEVEL_KEYS = frozenset(("level", *ALIASES["level"]))
#: The JSON formats whose keys change how an object is read, with their first key and all keys.
KEYED_ROWS = [
    (row.keys[0], set(row.keys), row)
    for row in JSON_FORMATS
    if row.is_wrapper or row.lifted or row.codes
]
#: A group of a text format with one of these values gives no field.
ABSENT_VALUES = (None, "", "-")
#: The groups of a text format whose content is parsed further.
PARSED_GROUPS = ("_pairs", "_json")
#: The form in which a wrapped text without a format is tried again, after its wrapper's time.
TIMED_TEXT = "[{}] {}"
_FORMAT_START = re.compile(TEXT_FORMAT_START, re.ASCII).match
# This also finds logfmt, JSON, and the invisible characters that could hide a format.
_FORMAT_PART = re.compile(
    rf"{TEXT_FORMAT_PART}|=|\{{|#033|\x1b|\ufeff|\xa0|\u202f", re.ASCII
).search
# Codes are cached, and none in JSON is this long.
_CODE_CHARS_MAX = 16
_CODES = {
    row.name: row.codes for row in (*JSON_FORMATS, *ACCESS_FORMATS, *TEXT_FORMATS) if row.codes
}
_TEXT_ORDER = {row.name: index for index, row in enumerate(TEXT_FORMATS)}


class Layer(msgspec.Struct):
    """A text, divided into fields and the text that they surround."""

    format: Format
    fields: dict[str, Any]
    #: The wrapped line or the message.
    inner: str | None = None
    #: The field that holds ``inner``, if any does.
    inner_key: str | None = None
    #: The level that a code stands for, such as an HTTP status.
    rank: int | None = None
    #: The keys whose content was lifted into other fields.
    lifted_keys: tuple[str, ...] = ()
    #: For an access line in JSON, the fields that are not among its members.
    implied: dict[str, Any] | None = None
    #: The text has the format only if trailing commas or no-break spaces are tolerated.
    is_repaired: bool = False
    #: A parser has divided the whole JSON object around this layer, and not its message.
    divides_object: bool = False

    @property
    def all_fields(self) -> dict[str, Any]:
        """The written and the implied fields."""
        return self.fields | self.implied if self.implied else self.fields


class CompiledFormat(NamedTuple):
    """A text format that is ready for matching."""

    pattern: re.Pattern[str]
    format: TextFormat
    #: The groups that are fields, each with the name of its field.
    groups: list[tuple[str, str]]


def unwrap(text: str) -> Layer | None:
    """Return the outermost layer of a text if it is a wrapper."""
    layer = _json_layer(text) or text_layer(text, only_wrappers=True)
    return layer if layer and layer.format.is_wrapper else None


def recognize(text: str) -> Layer | None:
    """Return the outermost layer of a text, or None if it has no known format."""
    if not (_FORMAT_PART(text) or _FORMAT_START(text)):
        return None
    return _json_layer(text) or logfmt_layer(text) or text_layer(text, only_wrappers=False)


def layers_from(outermost: Layer | None) -> list[Layer]:
    """Return a layer and those within it, the outermost first."""
    layers: list[Layer] = []
    layer = outermost
    while layer is not None:
        layers.append(layer)
        if not layer.inner or len(layers) == LAYERS_MAX:
            break
        text = visible_text(layer.inner)
        outer = layer
        layer = recognize(text)
        if layer is None and outer.format.is_wrapper and outer.rank is None:
            layer = _after_time(outer, text)
        if layer and layer.format.is_wrapper and not _may_hold(outer, layer):
            break
        if layer and outer.format.names_sender and _is_overruled(outer, layer):
            break
        if layer and outer.format.quotes_request and layer.format is LOGFMT:
            break  # A malformed request may consist of pairs.
        if layer and layer.inner == text:  # The format only describes its text.
            return layers if layer == outer else [*layers, layer]
    return layers


def is_object(row: Format) -> bool:
    """True if the layers of a format are JSON objects."""
    return row is JSON or row is EVENT or isinstance(row, JsonFormat)


def _after_time(wrapper: Layer, text: str) -> Layer | None:
    """Find the level in a text such as ``[main] ERROR no stock``, whose time is in its wrapper."""
    time = wrapper.fields.get("time")
    if type(time) is not str:
        return None
    layer = text_layer(TIMED_TEXT.format(time, text), only_wrappers=False)
    level = layer.fields.get("level") if layer else None
    return Layer(layer.format, {"level": level}, text) if layer and level else None


def _may_hold(outer: Layer, wrapper: Layer) -> bool:
    """In a program's own message, ``cart | no stock`` is not the prefix of a container."""
    return outer.format.is_wrapper or "time" in wrapper.fields or "level" not in outer.fields


def _is_overruled(sender: Layer, layer: Layer) -> bool:
    """After a severe priority, ``success: 0, failed: 12`` does not begin with a level."""
    if sender.rank is None or not sender.inner or layer.format.name != FIRST_WORD_FORMAT:
        return False
    facility = sender.fields.get("facility")
    is_bracketed = sender.inner.startswith(BRACKETED_STARTS)
    return overrules_word(sender.rank, facility, layer.fields["level"], is_bracketed)


def object_layer(fields: dict[str, Any]) -> Layer:
    """Return the layer for the members of a JSON object."""
    is_keyed = False
    for key, keys, row in KEYED_ROWS:
        if key in fields and fields.keys() >= keys:
            is_keyed = True
            if row.lifted:
                return _lifted_layer(row, fields) or _with_message(JSON, fields)
            if row.codes:
                return _with_code(row, _with_message(JSON, fields))
            if key == BYTES_KEY and type(fields[key]) is list:
                fields[key] = _from_bytes(fields[key])
            if type(fields[key]) is str:
                return Layer(row, fields, fields[key], key)
    layer = _with_message(JSON, fields)
    for access in () if is_keyed else access_formats(fields.keys()):
        layer.implied = implied_fields(access, fields)
        if layer.implied is not None:
            layer.rank = status_rank(access, fields, layer.inner)
            break
    return layer


def status_rank(row: AccessFormat, fields: dict[str, Any], message: str | None) -> int | None:
    """Return the rank for the status of an access line in JSON, unless the line states a level."""
    stated = fields.keys() & LEVEL_KEYS
    if row.fixed_level and fields.get("level") == row.fixed_level:
        stated.remove("level")
    if stated or (message and _states_level(visible_text(message))):
        return None
    return rank_of_code(row.name, str(fields[row.codes.group]))


def _states_level(message: str) -> bool:
    layer = recognize(message)
    if layer and layer.rank is not None and not layer.format.is_wrapper:
        return True
    return not LEVEL_KEYS.isdisjoint(
        [*parse_pairs(message).pairs, *(layer.fields if layer else ())]
    )


def _lifted_layer(row: JsonFormat, fields: dict[str, Any]) -> Layer | None:
    """Add a logger's nested fields to the top level. Returns None if the object lacks any."""
    lifted: dict[str, Any] = {}
    for name, path in row.lifted.items():
        value: Any = fields
        for key in path:
            if type(value) is not dict or key not in value:
                return None
            value = value[key]
        if name == "*":
            if type(value) is not dict:
                return None
            lifted |= value
        elif value not in (None, {}):
            lifted[name] = value
    if row.trace_key and "exception" in lifted and type(text := fields[row.trace_key]) is str:
        # An exception that was never raised has no frames, and is only the last line.
        text = text.rstrip()
        lifted["exception"] = stack_trace_in(text) or text.rpartition("\n")[2]
    # A collector may have added the same names, and neither value may be lost.
    added = [
        (name, value)
        for name, value in lifted.items()
        if type(value) is not str or fields.get(name) != value
    ]
    layer = _with_message(JSON, gathered([*fields.items(), *added]))
    layer.lifted_keys = row.keys
    return _with_code(row, layer)


def _with_code(row: JsonFormat, layer: Layer) -> Layer:
    """Give a layer the level for which its code stands, if the format has codes."""
    if row.codes and isinstance(code := layer.fields[row.codes.group], str | int):
        layer.rank = rank_of_code(row.name, str(code)[:_CODE_CHARS_MAX])
    return layer


def _with_message(row: Format, fields: dict[str, Any]) -> Layer:
    for key in MESSAGE_KEYS:
        message = fields.get(key)
        if type(message) is str:
            return Layer(row, fields, message, key)
    return Layer(row, fields)


def _from_bytes(numbers: list[Any]) -> str | list[Any]:
    """journald writes a message with control characters as an array of bytes."""
    try:
        return visible_text(bytes(map(int, numbers)).decode("utf-8", "replace"))
    except TypeError, ValueError:
        return numbers


def json_layer(text: str) -> Layer | None:
    """Return the layer of a JSON object. Raises RecursionError if it is nested too deeply."""
    if (fields := parse_object(text)) is not None:
        return object_layer(fields)
    if (fields := repaired_object(text)) is not None:
        return replace(object_layer(fields), is_repaired=True)
    return None


def event_layer(text: str) -> Layer | None:
    """Like ``json_layer``, but the members mean nothing, and a flawed object is not repaired."""
    fields = parse_object(text)
    return None if fields is None else Layer(EVENT, fields)


def _json_layer(text: str) -> Layer | None:
    try:
        return json_layer(text)
    except RecursionError:
        return None


def logfmt_layer(text: str) -> Layer | None:
    """Return the layer of a text that consists of pairs, if one of them is a message."""
    fields = parse_logfmt(text)
    if fields is None:
        return None
    layer = _with_message(LOGFMT, fields)
    return layer if layer.inner else None


def text_layer(text: str, *, only_wrappers: bool) -> Layer | None:
    """Return the layer for the first text format that matches. No-break spaces count as spaces if
    that gives the text a level, an earlier format of the table, or more of its time."""
    layer = matched_layer(text, text, only_wrappers=only_wrappers)
    spaced = with_plain_spaces(text)
    if spaced != text:
        repaired = matched_layer(text, spaced, only_wrappers=only_wrappers)
        if repaired and (layer is None or _completeness(repaired) > _completeness(layer)):
            return replace(repaired, is_repaired=True)
    return layer


def _completeness(layer: Layer) -> tuple[bool, int, int]:
    has_level = layer.rank is not None or "level" in layer.fields
    return has_level, -_TEXT_ORDER[layer.format.name], len(str(layer.fields.get("time", "")))


def matched_layer(text: str, spaced: str, *, only_wrappers: bool = False) -> Layer | None:
    """Divide a text as the first format divides ``spaced``, which differs at most in its spaces."""
    for pattern, row, groups in compiled_formats(only_wrappers=only_wrappers):
        if match := pattern.match(spaced):
            found = match if spaced is text else _groups_in(text, match)
            fields = {
                name: value
                for group, name in groups
                if (value := found[group]) not in ABSENT_VALUES
            }
            if row.decoded and (value := row.decoded.values.get(found[row.decoded.group])):
                fields[row.decoded.name] = value
            if "_pairs" in pattern.groupindex and found["_pairs"]:
                fields = parse_structured_data(found["_pairs"]) | fields
            inner = fields.pop(MESSAGE, None) or text[match.end() :]
            if "_json" in pattern.groupindex and found["_json"]:
                members = _json_layer(found["_json"])
                if members is None or members.is_repaired:
                    continue
                fields = gathered([*fields.items(), *members.fields.items()])
            rank = rank_of_code(row.name, match[row.codes.group]) if row.codes else None
            return Layer(row, fields, inner, None, rank)
    return None


def _groups_in(text: str, match: re.Match[str]) -> dict[str, str]:
    return {group: text[slice(*match.span(group))] for group in match.re.groupindex}


@cache  # Compiling on first use keeps the start of a node and of a command fast.
def compiled_formats(*, only_wrappers: bool) -> list[CompiledFormat]:
    """Return the text formats, in the order in which they apply."""
    return [
        CompiledFormat(re.compile(row.pattern, PATTERN_FLAGS), row, list(row.groups.items()))
        for row in TEXT_FORMATS
        if row.is_wrapper or not only_wrappers
    ]


@lru_cache(maxsize=1024)
def rank_of_code(format_name: str, code: str | None) -> int | None:
    """Return the rank of the level for which a format's code stands."""
    for level, codes in _CODES[format_name].levels.items():
        if code and re.fullmatch(codes, code):
            return RANKS[level]
    return None
