"""Finds the time of a line without parsing all of its fields."""

import re
from datetime import tzinfo
from typing import Any

import msgspec

from millstream_server.logs.line.formats.json_object import RepeatedValues
from millstream_server.logs.line.formats.table import ALIASES
from millstream_server.logs.line.formats.text import visible_text
from millstream_server.logs.line.formats.times import (
    SECOND_NS,
    TIME,
    matched_time_ns,
    parse_time_ns,
)
from millstream_server.logs.line.layers import layers_from, recognize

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
#: Finds a part of every time in a line, but no IPv4 address, and few hexadecimal IDs.
MAY_HAVE_TIME = re.compile(
    r"\d(?::\d\d?[:.]\d"  # 12:00:07
    r"|(?<=[-/.]\d)\d[-T_ ]{1,3}\d\d?\.\d\d[:.]\d"  # 2026-01-31-12.00.07
    r"|\d{5}[-T ]\d"  # 20260131T120007
    r"|\d{8,19}+(?![a-df]|e[\da-f]{3}))"  # 1769860800
)
_HEADING = re.compile(
    r"[-=#* ]*+(?:(?:start|end)[-_ ]?(?:date|time)|(?:\w++ )?(?:started|ended|finished|completed))"
    r"(?: at| on)?:? ++",
    re.IGNORECASE,
)
_EPOCH_AND_DATE = re.compile(r"(?:\S++ ){0,3}?(\d{10}) (\d{4}[-/.]\d\d[-/.]\d\d) ")
_DAY_NS = 86_400 * SECOND_NS


def line_time_ns(
    text: str, zone: tzinfo, reference_ns: int | None, day_first: bool = False
) -> int | None:
    """Return the time of a line in nanoseconds since 1970, or None if it has none.

    The outermost time applies. A time that a message merely mentions does not.
    The other arguments are those of ``parse_time_ns``.
    """
    if text[:1] == "{":
        try:
            for value in msgspec.structs.astuple(decode_json_times(text)):
                if value and (time_ns := parse_time_ns(str(value), zone, reference_ns, day_first)):
                    return time_ns
        except (ValueError, RecursionError):
            pass  # The full parser accepts more.
    else:
        before = BEFORE_TIME.match(text)
        if found := (before and TIME.match(text, before.end())) or TIME.match(text):
            return matched_time_ns(found, zone, reference_ns, day_first)
    if not MAY_HAVE_TIME.search(text):
        return None
    return _time_in_layers(visible_text(text), zone, reference_ns, day_first)


def unformatted_time_ns(text: str, zone: tzinfo, reference_ns: int, day_first: bool) -> int | None:
    """Return the time of a line whose source has no times that ``line_time_ns`` finds.

    That is the time in a heading which starts or ends a run, or a column of seconds since 1970
    which the next column confirms. A number alone could be an ID.
    """
    time_ns = None
    if heading := _HEADING.match(text):
        rest = text[heading.end() :].rstrip("-=#*. ")
        if found := TIME.fullmatch(rest):
            time_ns = matched_time_ns(found, zone, reference_ns, day_first)
    elif columns := _EPOCH_AND_DATE.match(text):
        epoch_ns = int(columns[1]) * SECOND_NS
        noon_ns = parse_time_ns(f"{columns[2]} 12:00:00")
        if noon_ns and abs(epoch_ns - noon_ns) < 2 * _DAY_NS:
            time_ns = epoch_ns
    return time_ns if time_ns and time_ns < reference_ns + _DAY_NS else None


def _time_in_layers(
    text: str, zone: tzinfo, reference_ns: int | None, day_first: bool
) -> int | None:
    for layer in layers_from(recognize(text)):
        for value in filter(None, map(layer.fields.get, TIME_KEYS)):
            first = value[0] if type(value) is RepeatedValues else value
            if not isinstance(first, str | int):
                continue
            time_ns = parse_time_ns(str(first), zone, reference_ns, day_first)
            if time_ns:
                return time_ns
    pair = _LATER_PAIR.search(text.partition("\n")[0])
    found = pair and TIME.match(text, pair.end())
    return matched_time_ns(found, zone, reference_ns, day_first) if found else None
