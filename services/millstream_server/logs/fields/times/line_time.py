"""Finds the time of a line without parsing all of its fields."""

import re
from datetime import tzinfo
from typing import Any

import msgspec

from millstream_server.logs.fields.parsing.json_object import RepeatedValues
from millstream_server.logs.fields.parsing.layers import (
    JSON,
    LEVEL_KEYS,
    LOGFMT,
    Layer,
    layers_from,
    recognize,
)
from millstream_server.logs.formats.table import ALIASES
from millstream_server.logs.formats.text import visible_text, with_plain_spaces
from millstream_server.logs.formats.times import (
    TIME,
    matched_time_ns,
    parse_time_ns,
)

#: The first of these members that has a valid time applies.
TIME_KEYS = ("time", *ALIASES["time"])
_Times = msgspec.defstruct(
    "_Times",
    [
        (f"key{index}", Any, msgspec.field(default=None, name=key))
        for index, key in enumerate(TIME_KEYS)
    ],
)
#: Decodes only the members ``TIME_KEYS`` of a JSON object, in that order.
decode_json_times = msgspec.json.Decoder(_Times, float_hook=str).decode
_NAMED = rf'(?:{"|".join(TIME_KEYS)}|t)="?'
#: The usual texts before a time: those of syslog, klog, Redis, access logs and logfmt.
BEFORE_TIME = re.compile(rf"\[|<\d++>(?:1 )?|[DIWEF]|\d++:[MSCX] |\S++ - \S++ \[|{_NAMED}")
_LATER_PAIR = re.compile(rf" {_NAMED}")
# A sentence with a time near its start can have these formats.
_GENERIC_FORMATS = ("time-first", "level-first", "time-and-level")
#: Finds a part of every time in a line, but no IPv4 address, and few hexadecimal IDs.
MAY_HAVE_TIME = re.compile(
    r"\d(?::\d\d?[:.]\d"  # 12:00:07
    r"|(?<=[-/.]\d)\d[-T_ ]{1,3}\d\d?\.\d\d[:.]\d"  # 2026-01-31-12.00.07
    r"|(?<=@4)0{7}"  # TAI64N
    r"|\d{5}[-T ]\d"  # 20260131T120007
    r"|\d{8,19}+(?![a-df]|e[\da-f]{3}))"  # 1769860800
)


def line_time_ns(
    text: str,
    zone: tzinfo,
    reference_ns: int | None,
    layouts: tuple[str, ...] = (),
    *,
    with_mentions: bool = False,
) -> int | None:
    """Return the time of a line in nanoseconds since 1970, or None if it has none.

    The outermost time applies. A time that a message merely mentions does not, but
    ``with_mentions`` accepts one at the message's start or in a pair.
    The other arguments are those of ``parse_time_ns``.
    """
    text = with_plain_spaces(text)
    if text[:1] == "{":
        try:
            for value in msgspec.structs.astuple(decode_json_times(text)):
                if value and (time_ns := parse_time_ns(str(value), zone, reference_ns, layouts)):
                    return time_ns
        except ValueError, RecursionError:
            pass  # The full parser accepts more.
    else:
        before = BEFORE_TIME.match(text)
        if found := (before and TIME.match(text, before.end())) or TIME.match(text):
            return matched_time_ns(found, zone, reference_ns, layouts)
    if not MAY_HAVE_TIME.search(text):
        return None
    text = visible_text(text)
    # The innermost JSON or logfmt so far, whose message holds the remaining layers.
    program: Layer | None = None
    for layer in layers_from(recognize(text)):
        if program and _is_sentence(layer, program):
            return None
        for value in filter(None, map(layer.all_fields.get, TIME_KEYS)):
            first = value[0] if type(value) is RepeatedValues else value
            if not isinstance(first, str | int):
                continue
            time_ns = parse_time_ns(str(first), zone, reference_ns, layouts)
            if time_ns:
                return time_ns
        if not with_mentions and (layer.format is JSON or layer.format is LOGFMT):
            program = layer
    if program and _has_level(program) and "t" not in program.fields:
        return None  # A pair with a time can only be within a value.
    pair = _LATER_PAIR.search(text.partition("\n")[0])
    found = pair and TIME.match(text, pair.end())
    return matched_time_ns(found, zone, reference_ns, layouts) if found else None


def _is_sentence(message: Layer, program: Layer) -> bool:
    """True if the message of a line of JSON or logfmt has a time, but is not a forwarded line."""
    if "time" not in message.fields:
        return False
    is_generic = message.format.name in _GENERIC_FORMATS
    if _has_level(program):
        return is_generic or message.format.is_wrapper
    return is_generic and not _has_level(message)


def _has_level(layer: Layer) -> bool:
    return layer.rank is not None or not LEVEL_KEYS.isdisjoint(layer.fields)
