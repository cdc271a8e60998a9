"""Times, and the layouts of Go's package ``time``, such as ``2006-01-02 15:04:05.000``.

A layout shows how one reference time is written. A time without a zone is in UTC, so that a result
does not depend on the broker that computes it.
"""

import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import NamedTuple

import msgspec

from millstream_server.search.logql.units import SECOND_NS

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_MONTHS = (
    *("January", "February", "March", "April", "May", "June"),
    *("July", "August", "September", "October", "November", "December"),
)
_WEEKDAYS = ("Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday")
_ELEMENT = re.compile(
    r"""( January | Jan(?![a-z]) | Monday | Mon(?![a-z]) | MST | 2006 | 002 | 0[1-6] | 15
    | _2(?!006) | [1-5] | PM | pm | [-Z]07(?::00:00|0000|:00|00)? | [.,](?:0+|9+)(?![0-9]) )""",
    re.VERBOSE,
)
_LAYOUT_LENGTH_MAX = 200
_FRACTION = "[.,][0-9]+"


class Time(msgspec.Struct, frozen=True):
    """An instant in the years from 1 to 9999, and the zone in which it is shown."""

    unix_ns: int
    zone: tzinfo = UTC

    @property
    def local(self) -> datetime:
        """The time without its fraction of a second. Raises OverflowError."""
        return (_EPOCH + timedelta(seconds=self.unix_ns // SECOND_NS)).astimezone(self.zone)


#: Go's zero value, which stands for a text that is not a time.
ZERO_TIME = Time(-62_135_596_800 * SECOND_NS)


class _Element(NamedTuple):
    """How an element of a layout is written and read."""

    part: str
    pattern: str
    write: Callable[[datetime], str]


def _hour_of_twelve(local: datetime) -> int:
    return local.hour % 12 or 12


_TWO = "[0-9]{2}"
_ONE_OR_TWO = "[0-9]{1,2}"
_NAME = "[A-Za-z]{3}"
_ELEMENTS = {
    "2006": _Element("year", "[0-9]{4}", lambda local: f"{local.year:04}"),
    "06": _Element("short year", _TWO, lambda local: f"{local.year % 100:02}"),
    "January": _Element("month name", "|".join(_MONTHS), lambda local: _MONTHS[local.month - 1]),
    "Jan": _Element("month name", _NAME, lambda local: _MONTHS[local.month - 1][:3]),
    "01": _Element("month", _TWO, lambda local: f"{local.month:02}"),
    "1": _Element("month", _ONE_OR_TWO, lambda local: str(local.month)),
    "Monday": _Element("weekday", "|".join(_WEEKDAYS), lambda local: _WEEKDAYS[local.weekday()]),
    "Mon": _Element("weekday", _NAME, lambda local: _WEEKDAYS[local.weekday()][:3]),
    "02": _Element("day", _TWO, lambda local: f"{local.day:02}"),
    "_2": _Element("day", f" ?{_ONE_OR_TWO}", lambda local: f"{local.day:2}"),
    "2": _Element("day", _ONE_OR_TWO, lambda local: str(local.day)),
    "002": _Element("day of year", "[0-9]{3}", lambda local: f"{local.timetuple().tm_yday:03}"),
    "15": _Element("hour", _ONE_OR_TWO, lambda local: f"{local.hour:02}"),
    "03": _Element("hour", _TWO, lambda local: f"{_hour_of_twelve(local):02}"),
    "3": _Element("hour", _ONE_OR_TWO, lambda local: str(_hour_of_twelve(local))),
    "04": _Element("minute", _TWO, lambda local: f"{local.minute:02}"),
    "4": _Element("minute", _ONE_OR_TWO, lambda local: str(local.minute)),
    "05": _Element("second", _TWO, lambda local: f"{local.second:02}"),
    "5": _Element("second", _ONE_OR_TWO, lambda local: str(local.second)),
    "PM": _Element("half", "[AP]M", lambda local: "AM" if local.hour < 12 else "PM"),
    "pm": _Element("half", "[ap]m", lambda local: "am" if local.hour < 12 else "pm"),
    "MST": _Element("zone", "[A-Z]{3,5}", lambda local: local.tzname() or _offset(local, "-0700")),
}


def format_time(time: Time, layout: str) -> str:
    """Write a time in a layout. Raises ValueError and OverflowError."""
    local = time.local
    pieces = _pieces_of(layout)
    for index in range(1, len(pieces), 2):
        element = pieces[index]
        if element in _ELEMENTS:
            pieces[index] = _ELEMENTS[element].write(local)
        elif element[0] in ".,":
            fraction = f"{element[0]}{time.unix_ns % SECOND_NS:09}"[: len(element)]
            pieces[index] = fraction.rstrip("0").rstrip(".,") if "9" in element else fraction
        else:
            pieces[index] = _offset(local, element)
    return "".join(pieces)


def parse_time(text: str, layout: str, zone: tzinfo) -> Time | None:
    """Read a time in a layout, or return None. ``zone`` applies unless the text has an offset.
    Raises ValueError if the layout is too long."""
    parts = _parts_in(text, _pieces_of(layout))
    if parts is None:
        return None
    try:
        local = _datetime_of(parts, zone)
    except ValueError, OverflowError:
        return None
    nanos = int(parts.get("fraction", "")[1:10].ljust(9, "0"))
    return Time((local - _EPOCH) // timedelta(seconds=1) * SECOND_NS + nanos, local.tzinfo or zone)


def _pieces_of(layout: str) -> list[str]:
    """Return the literal texts of a layout, with its elements at the odd indexes."""
    if len(layout) > _LAYOUT_LENGTH_MAX:
        raise ValueError(f"the layout has more than {_LAYOUT_LENGTH_MAX} characters")
    return _ELEMENT.split(layout)


def _offset(local: datetime, element: str) -> str:
    seconds = (local.utcoffset() or timedelta()) // timedelta(seconds=1)
    if element[0] == "Z" and not seconds:
        return "Z"
    numbers = abs(seconds) // 3600, abs(seconds) // 60 % 60, abs(seconds) % 60
    digits = (":" if ":" in element else "").join(f"{number:02}" for number in numbers)
    return f"{'-' if seconds < 0 else '+'}{digits}"[: len(element)]


def _parts_in(text: str, pieces: list[str]) -> dict[str, str] | None:
    """Return the text of each part of a time. Like Go, this reads without backtracking."""
    parts = {}
    position = 0
    for index, piece in enumerate(pieces):
        part, pattern = _reading_of(piece) if index % 2 else ("", _literal_pattern(piece))
        found = re.compile(pattern).match(text, position)
        if found is None:
            return None
        parts[part] = found[0]
        position = found.end()
        # Seconds may have a fraction that the layout does not mention.
        is_unmentioned = part == "second" and not any(each[0] in ".," for each in pieces[1::2])
        if is_unmentioned and (found := re.compile(_FRACTION).match(text, position)):
            parts["fraction"] = found[0]
            position = found.end()
    return parts if position == len(text) else None


def _literal_pattern(literal: str) -> str:
    return " +".join(map(re.escape, re.split(" +", literal)))


def _reading_of(element: str) -> tuple[str, str]:
    """Return the part of a time that an element stands for, and its pattern."""
    if element in _ELEMENTS:
        return _ELEMENTS[element].part, _ELEMENTS[element].pattern
    if element[0] in ".,":
        exact = "[.,]" + "[0-9]" * (len(element) - 1)
        return "fraction", f"(?:{_FRACTION})?" if "9" in element else exact
    digits = re.sub("[0-9]", "[0-9]", element[1:])
    return "offset", f"[-+]{digits}" + ("|Z" if element[0] == "Z" else "")


def _datetime_of(parts: dict[str, str], zone: tzinfo) -> datetime:
    year = int(parts.get("year", 1))
    if "short year" in parts:
        year = 1969 + (int(parts["short year"]) - 69) % 100
    month = int(parts.get("month", 1))
    if "month name" in parts:
        month = [name[:3] for name in _MONTHS].index(parts["month name"][:3].title()) + 1
    hour = int(parts.get("hour", 0))
    if "half" in parts:
        hour = hour % 12 + (12 if parts["half"].upper() == "PM" else 0)
    if parts.get("offset") == "Z" or parts.get("zone") == "UTC":
        zone = UTC
    elif "offset" in parts:
        digits = parts["offset"][1:].replace(":", "").ljust(6, "0")
        offset = timedelta(hours=int(digits[:2]), minutes=int(digits[2:4]), seconds=int(digits[4:]))
        signed = -offset if parts["offset"][0] == "-" else offset
        zone = timezone(signed, parts.get("zone", "")) if offset else UTC
    day = int(parts.get("day", 1))
    minute = int(parts.get("minute", 0))
    second = int(parts.get("second", 0))
    local = datetime(year, month, day, hour, minute, second, tzinfo=zone)
    if "day of year" in parts:
        return local.replace(month=1, day=1) + timedelta(days=int(parts["day of year"]) - 1)
    return local
