"""The functions and the methods of times."""

import re
from collections.abc import Callable
from datetime import UTC, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from millstream_server.search.logql.templates.functions.limits import STEP_COST, Budget
from millstream_server.search.logql.templates.functions.times import (
    ZERO_TIME,
    Time,
    format_time,
    parse_time,
)
from millstream_server.search.logql.templates.functions.values import Value
from millstream_server.search.logql.units import SECOND_NS

#: The number of digits determines the unit of a Unix time.
_NANOS_BY_DIGITS = {5: 86_400 * SECOND_NS, 10: SECOND_NS, 13: 10**6, 16: 1000, 19: 1}
_ZONE_NAME = re.compile(r"[A-Za-z][\w+-]{0,30}(?:/[\w+-]{1,30}){0,2}", re.ASCII)


def date(layout: str, time: Value) -> str:
    """Write a time, or a number of seconds since 1970, in UTC."""
    if isinstance(time, Time):
        return format_time(Time(time.unix_ns), layout)
    if type(time) is int:
        return format_time(Time(time * SECOND_NS), layout)
    raise ValueError("expected a time; convert a text with toDate or unixToTime")


def to_date(budget: Budget, layout: str, text: str) -> Time:
    """Read a time. As in Loki, an invalid text gives the start of the year 1."""
    return to_date_in_zone(budget, layout, "UTC", text)


def to_date_in_zone(budget: Budget, layout: str, zone: str, text: str) -> Time:
    """Like ``to_date``, for a text in a zone such as ``Europe/Berlin``."""
    budget.step(STEP_COST * len(layout))
    return parse_time(text, layout, _zone_named(zone)) or ZERO_TIME


def unix_to_time(text: str) -> Time:
    """Read the days, seconds, milliseconds, microseconds or nanoseconds since 1970."""
    if not (text.isascii() and text.isdigit()) or len(text) not in _NANOS_BY_DIGITS:
        raise ValueError("expected a Unix time with 5, 10, 13, 16 or 19 digits")
    return Time(int(text) * _NANOS_BY_DIGITS[len(text)])


def unix_epoch_in(unit_ns: int) -> Callable[[Time], str]:
    """Return a function that writes the time since 1970 in a unit."""

    def unix_epoch(time: Time) -> str:
        return str(time.unix_ns // unit_ns)

    return unix_epoch


def _zone_named(name: str) -> tzinfo:
    if name in ("", "UTC", "Local"):
        return UTC
    if not _ZONE_NAME.fullmatch(name):
        raise ValueError("expected a time zone such as Europe/Berlin")
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, OSError:
        raise ValueError(f"the broker does not know the time zone {name}") from None


#: The methods without parameters. ``Format`` is the only other one.
TIME_PROPERTIES: dict[str, Callable[[Time], Value]] = {
    "UTC": lambda time: Time(time.unix_ns),
    "Unix": lambda time: time.unix_ns // SECOND_NS,
    "UnixMilli": lambda time: time.unix_ns // 10**6,
    "UnixMicro": lambda time: time.unix_ns // 1000,
    "UnixNano": lambda time: time.unix_ns,
    "Year": lambda time: time.local.year,
    "Month": lambda time: format_time(time, "January"),
    "Day": lambda time: time.local.day,
    "Weekday": lambda time: format_time(time, "Monday"),
    "Hour": lambda time: time.local.hour,
    "Minute": lambda time: time.local.minute,
    "Second": lambda time: time.local.second,
}
