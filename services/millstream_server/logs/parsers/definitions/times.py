"""Reads the field ``time`` of a parser, whose layout has the codes of ``strftime``.

``strptime`` is slow, depends on the locale, and knows neither nanoseconds nor missing years. So a
layout becomes an expression with a group for each part: ``%H:%M`` has ``hour`` and ``minute``. A
part occurs at most once and all other text is escaped, which bounds the cost of a match.
"""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from functools import cache, lru_cache
from itertools import pairwise

from millstream_server.logs.formats.time_zones import zone_named
from millstream_server.logs.formats.times import SECOND_NS, TIME_SYNTAX, parse_time_ns
from millstream_server.logs.parsers.definitions.rule import ParserRule

MILLISECONDS_FIELD = "msecs"
_MILLISECONDS = re.compile(r"(\d{1,3})(?:\.\d+)?", re.ASCII)
# In a rule's expression: the end of a group, a separator, and perhaps padding.
_BEFORE_MILLISECONDS = r"\)\\?[.,:](?: \*)?"
_MONTHS = ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
_NUMBER = r" ?\d\d?"
_NAME = r"[A-Za-z]{3,9}"
_OFFSET = r"[-+]\d\d?(?::?\d\d)?"
#: For each code, the part of a time that it writes, and an expression for it.
_CODES = {
    "Y": ("year", r"\d{4}"),
    "y": ("year", r"\d\d"),
    "m": ("month", _NUMBER),
    **dict.fromkeys("bBh", ("month", _NAME)),
    **dict.fromkeys("de", ("day", _NUMBER)),
    "j": ("day_of_year", r"\d{1,3}"),
    **dict.fromkeys("aA", ("weekday", _NAME)),
    **dict.fromkeys("HkIl", ("hour", _NUMBER)),
    **dict.fromkeys("pP", ("half", "[AaPp][Mm]")),
    "M": ("minute", r"\d\d?"),
    "S": ("second", r"\d\d?"),
    **dict.fromkeys("fLN", ("fraction", r"\d{1,9}")),
    "z": ("offset", f"Z|{_OFFSET}"),
    "Z": ("zone", rf"[A-Za-z]{{1,10}}(?:/[\w/-]+|{_OFFSET})?|{_OFFSET}"),
    "s": ("epoch", r"\d{10,19}"),
}
_SHORTHANDS = {
    "F": "%Y-%m-%d",
    "R": "%H:%M",
    "c": "%a %b %e %H:%M:%S %Y",
    **dict.fromkeys("TX", "%H:%M:%S"),
    **dict.fromkeys("Dx", "%m/%d/%y"),
}
_TOKEN = re.compile(r"%[-_:\d]?(.?)|[^%]+", re.DOTALL)
#: These test the texts after and before a part of a time.
may_continue_time = re.compile(
    r"[.:]\d|,\d{3}|Z| ?[-+]\d\d| (?:\d|[AP]M|UTC|MSK|WIB|[A-Z]{2,3}T\b|[A-Z][a-z]+/)"
).match
may_precede_time = re.compile(r"(?:\d,?[ T_:-]{1,3}|\A\[[A-Z]{2,3}[TC] )\Z").search
# One unmistakable part after a time. A group has the text that could also be another field.
_FURTHER_PART = re.compile(
    r"\.(\d+)|,(\d{3}|\d{6}|\d{9})(?![\d,])|:(\d{2,3})(?!\d)"
    r"| ?[-+](?:\d\d:\d\d|0\d(?:00|30|45))\b| ?([-+](?:1[0-4](?:00|30|45)|0\d))\b|([-+]1[0-4])\b"
    r"| (WES?T\b|[AP]M(?=:))|Z\b| [A-Z][A-Za-z]*(?:/[\w/+-]+)?"
)
_ABBREVIATION = re.compile(r"[A-Z]{2,4}T")
_TIME_FIELDS = ("time", "date", "zone", "timezone", "tz", "fraction", MILLISECONDS_FIELD)
_LEAP_YEAR_GAP_MAX = 8
#: A time without a year or a date may be this far after the reference.
_YEARLESS_LEAD_S = 2 * 86_400
_DATELESS_LEAD_S = 3600


def rule_time_ns(rule: ParserRule, text: str, zone: tzinfo, reference_ns: int | None) -> int | None:
    """Return the nanoseconds since 1970 for a value of the field ``time``, or else None.

    ``zone`` applies if neither the text nor the rule has one. A missing year or date is the latest
    one that ``reference_ns`` allows.
    """
    try:
        if rule.time_zone:
            zone = zone_named(rule.time_zone)
        if not rule.time_layout:
            return parse_time_ns(text.strip(), zone, reference_ns)
        found = layout_pattern(rule.time_layout).fullmatch(text)
        if found:
            return _time_ns(found.groupdict(), zone, reference_ns)
        longer = _with_iso_date(text, rule.time_layout, reference_ns)
        return parse_time_ns(longer, zone, reference_ns)
    except ValueError, OverflowError:
        return None


def _with_iso_date(text: str, layout: str, reference_ns: int | None) -> str:
    """A ``whole_time`` has more parts than its layout, which still decides how to read a date such
    as 02/01/26. Raises ValueError."""
    found = layout_pattern(layout).match(text)
    parts = found.groupdict() if found else {}
    if found is None or not parts.get("month", "").isdigit():
        return text
    local = {name: part for name, part in parts.items() if name not in ("second", "offset", "zone")}
    time_ns = _time_ns(local, UTC, reference_ns)
    if time_ns is None or "epoch" in parts:
        return text
    day = datetime.fromtimestamp(time_ns // SECOND_NS, UTC).date()
    rest = text[found.end("minute") :].lstrip(":.")
    return f"{day} {int(parts['hour']):02}:{int(parts['minute']):02}:{rest}"


def whole_time(line: str, fields: Mapping[str, object]) -> str:
    """Return a line's field ``time``, with any date, fraction or zone that the format has left
    beside it. A number that starts another field, such as a process id, is never such a part."""
    time = str(fields["time"])
    before, _, after = line.partition(time)
    if not (may_continue_time(after) or may_precede_time(before)):
        return time
    others = [str(value) for name, value in fields.items() if name not in _TIME_FIELDS]
    end = len(before) + len(time)
    for found in any_time().finditer(line, 0, _end_of_parts(line, end, others)):
        if found.start() <= len(before) and found.end() >= end:
            day = before[found.start() :].rstrip(" -")
            if day.isdigit() and any(value.endswith(day) for value in others):
                break
            zone = line[1 : found.start()].strip()  # Monit's zone comes first.
            zoned = f"{found[0]} {zone}"
            return zoned if zone.isalpha() and any_time().fullmatch(zoned) else found[0]
    return time


def _end_of_parts(line: str, end: int, values: list[str]) -> int:
    """Return how far a time may extend beyond ``end``, given the values of the other fields."""
    while part := _FURTHER_PART.match(line, end):
        if group := part.lastindex:
            for text in (part[group], part[group].lstrip("+-")):
                rest = line[part.end(group) - len(text) :]
                if any(value.startswith(text) and rest.startswith(value) for value in values):
                    return end
        end = part.end()
    return end


@cache
def any_time() -> re.Pattern[str]:
    """Return a pattern for the times that need no layout."""
    return re.compile(TIME_SYNTAX, re.ASCII)


def counts_milliseconds(rule: ParserRule) -> bool:
    """True if the field ``msecs`` completes the time, as in Python's ``%(asctime)s.%(msecs)d``.
    It is a count and no decimal fraction, so ``12:00:01.5`` is 5 ms after the second."""
    return any(
        (first, second) == ("time", MILLISECONDS_FIELD)
        and re.search(rf"{_BEFORE_MILLISECONDS}\(\?P<{group}>", rule.expression)
        for (_, first), (group, second) in pairwise(rule.groups)
    )


@lru_cache(maxsize=4096)
def milliseconds_in(text: str) -> int:
    """Return the count in a value of the field ``msecs``, or 0 if it has none."""
    found = _MILLISECONDS.fullmatch(text)
    return int(found[1]) if found else 0


def layout_expression(layout: str) -> str:
    """Return an RE2 expression without groups for the times of a layout. Raises ValueError."""
    return "".join(f"(?:{expression})" for _, expression in _checked_parts(layout))


def _parts(layout: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the expression of each part. Plain text has no name."""
    for token in _TOKEN.finditer(layout):
        code = token[1]
        if code is None or code == "%":
            yield "", re.escape(code or token[0])
        elif code in _SHORTHANDS:
            yield from _parts(_SHORTHANDS[code])
        elif code in _CODES:
            yield _CODES[code]
        else:
            known = " ".join(f"%{code}" for code in _CODES)
            raise ValueError(f"the time layout has the unknown code {token[0]}; use {known}")


def _checked_parts(layout: str) -> list[tuple[str, str]]:
    parts = list(_parts(layout))
    names = [name for name, _ in parts if name]
    for name in names:
        if names.count(name) > 1:
            raise ValueError(f"the time layout {layout!r} has the {name} twice")
    if "epoch" not in names and not {"hour", "minute"} <= set(names):
        raise ValueError(
            f"the time layout {layout!r} needs an hour and a minute, as in %Y-%m-%d %H:%M:%S"
        )
    if ("month" in names) != ("day" in names):
        raise ValueError(f"the time layout {layout!r} needs both a month and a day, or neither")
    return parts


@lru_cache(maxsize=256)
def layout_pattern(layout: str) -> re.Pattern[str]:
    """Return a pattern with a named group for each part of a layout. Raises ValueError."""
    groups = [f"(?P<{name}>{text})" if name else text for name, text in _checked_parts(layout)]
    return re.compile("".join(groups), re.ASCII)


def _time_ns(parts: dict[str, str], zone: tzinfo, reference_ns: int | None) -> int | None:
    fraction = parts.pop("fraction", "")
    if "epoch" in parts:
        return parse_time_ns(f"{parts['epoch']}.{fraction or 0}")
    second = int(parts.pop("second", 0))
    reference_s = None if reference_ns is None else reference_ns // (60 * SECOND_NS) * 60
    start_s = _minute_start_s(tuple(parts.items()), zone, reference_s)
    if start_s is None or second > 60:
        return None
    return (start_s + second) * SECOND_NS + int(fraction.ljust(9, "0"))


@lru_cache(maxsize=1024)
def _minute_start_s(
    items: tuple[tuple[str, str], ...], zone: tzinfo, reference_s: int | None
) -> int | None:
    """Return the start of a minute. Consecutive lines share it, so few of them pay for this."""
    parts = dict(items)
    hour = int(parts["hour"])
    if "half" in parts:
        hour = hour % 12 + (12 if parts["half"].upper() == "PM" else 0)
    clock = time(hour, int(parts["minute"]))
    own_zone = parts.get("offset") or parts.get("zone", "")

    def start_on(day: date) -> int:
        return _epoch_s(datetime.combine(day, clock), own_zone, zone)

    has_day = "day" in parts or "day_of_year" in parts
    if has_day and (year := parts.get("year")):
        century = 0 if len(year) == 4 else 2000 if year < "69" else 1900  # as in POSIX
        return start_on(_date_in(century + int(year), parts))
    if reference_s is None:
        return None
    latest_s = reference_s + (_YEARLESS_LEAD_S if has_day else _DATELESS_LEAD_S)
    last_day = datetime.fromtimestamp(latest_s, UTC).date() + timedelta(days=1)
    for back in range(_LEAP_YEAR_GAP_MAX + 2):
        with suppress(ValueError):  # February 29
            day = _date_in(last_day.year - back, parts) if has_day else last_day - timedelta(back)
            if (start_s := start_on(day)) <= latest_s:
                return start_s
    return None


def _date_in(year: int, parts: dict[str, str]) -> date:
    if "day" not in parts:
        return date(year, 1, 1) + timedelta(days=int(parts["day_of_year"]) - 1)
    name = parts["month"]
    month = _MONTHS.index(name[:3].lower()) + 1 if name.isalpha() else int(name)
    return date(year, month, int(parts["day"]))


def _epoch_s(moment: datetime, own_zone: str, zone: tzinfo) -> int:
    """Convert a time in the zone that it names, or else in ``zone``. Raises ValueError."""
    if not own_zone:
        return int(moment.replace(tzinfo=zone).timestamp())
    for fold in (0, 1):
        local = moment.replace(tzinfo=zone, fold=fold)
        if local.tzname() == own_zone:
            return int(local.timestamp())
    if own_zone.isalpha() and (time_ns := parse_time_ns(f"{moment} {own_zone}", zone)):
        return time_ns // SECOND_NS
    try:
        zone = zone_named(own_zone)
    except ValueError:  # As without a parser, an unknown abbreviation means the reader's zone.
        if not _ABBREVIATION.fullmatch(own_zone):
            raise
    return int(moment.replace(tzinfo=zone).timestamp())
