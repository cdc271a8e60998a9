"""Parses the notations in which logs write a date with a time of day.

A time is parsed in two parts. In ``31/Jan/2026:12:00:07 +0100``, the text up to the minute and the
zone go through ``datetime``, which is slow. Consecutive lines share that result, so it is cached,
and only the seconds are added for each line.
"""

import re
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from millstream_server.logs.formats.text import with_plain_spaces

SECOND_NS = 1_000_000_000
#: A line that states this time (in April 2262) or a later one has a misread or negative number.
#: Loki's API, which has signed 64-bit times, could not select the line.
TIME_END_NS = 2**63
#: The plausible values of a protocol's field for nanoseconds. A current time in a larger unit falls
#: in early 1970, where retention would delete the line.
SENT_TIMES_NS = range(10**16, TIME_END_NS)
_DAY_NS = 86_400 * SECOND_NS
_MONTHS = ("Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec")
_MONTH = f"(?:{'|'.join(_MONTHS)})"
# CST and IST are absent, because only a whole source shows their meaning. In a single line, they
# mean the reader's zone.
_ZONE_HOURS = {
    "Z": 0,
    "UTC": 0,
    "GMT": 0,
    "WET": 0,
    "WEST": 1,
    "BST": 1,
    "CET": 1,
    "CEST": 2,
    "EET": 2,
    "SAST": 2,
    "IDT": 3,
    "EEST": 3,
    "MSK": 3,
    "WIB": 7,
    "SGT": 8,
    "AWST": 8,
    "HKT": 8,
    "JST": 9,
    "KST": 9,
    "ACST": 9.5,
    "ACDT": 10.5,
    "AEST": 10,
    "AEDT": 11,
    "NZST": 12,
    "NZDT": 13,
    "EST": -5,
    "EDT": -4,
    "CDT": -5,
    "MST": -7,
    "MDT": -6,
    "PST": -8,
    "PDT": -7,
    "AKST": -9,
    "AKDT": -8,
    "HST": -10,
}
#: The abbreviations that ``TIME`` resolves.
UNAMBIGUOUS_ZONES = frozenset(_ZONE_HOURS)
_CLOCK = r"(?P<hour>\d\d?):(?P<minute>\d\d?):"
_WEEKDAY = "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)"
_AFTER_DATE = rf"(?:,? | - |-){_CLOCK}"
# Each notation up to the seconds. If several fit, the first that gives a valid date applies.
_MINUTES = (
    r"(?P<year>\d{4})[-/.:](?P<month>\d\d)[-/.:](?P<day>\d\d)(?:[T_-]| - |  ?)"
    r"(?P<hour>\d\d?)[:.](?P<minute>\d\d)[:.]",
    rf"(?P<day>\d\d?)[-/ ](?P<month>{_MONTH})[-/ ](?P<year>\d{{4}})[: ]{_CLOCK}",
    rf"(?:{_WEEKDAY} )?(?P<month>{_MONTH})  ?(?P<day>\d\d?)"
    rf"(?:,? (?P<year>\d{{4}}))? {_CLOCK}",
    rf"(?P<month>\d\d?)/(?P<day>\d\d?)/(?P<year>\d{{4}}){_AFTER_DATE}",
    rf"(?P<day>\d\d?)[-/.](?P<month>\d\d?)[-/.](?P<year>\d{{4}}){_AFTER_DATE}",
    rf"(?P<year>\d\d)[-/](?P<month>\d\d)[-/](?P<day>\d\d) {_CLOCK}",
    r"(?P<year>(?:20)?\d\d)(?P<month>[01]\d)(?P<day>[0-3]\d)(?:[-T ]|  (?=\d:))"
    r"(?P<hour>\d\d|\d(?=:)):?(?P<minute>\d\d|\d(?=:)):?",
    rf"(?P<month>[01]\d)[-.]?(?P<day>[0-3]\d) {_CLOCK}",
    rf"(?P<month>\d\d?)/(?P<day>\d\d?)/(?P<year>\d\d),? {_CLOCK}",
    rf"(?P<year>20\d\d)[- ](?P<month>{_MONTH})[- ] ?(?P<day>\d\d?) {_CLOCK}",
    rf"(?P<month>{_MONTH})-(?P<day>\d\d)(?:-(?P<year>(?:20)?\d\d))? {_CLOCK}",
    rf"(?:{_WEEKDAY}, )?(?P<day>\d\d) (?P<month>{_MONTH})(?: (?P<year>\d{{4}}))? {_CLOCK}",
)
#: For each form of an ambiguous date, its layouts, the most frequent first.
DATE_LAYOUTS: dict[str, tuple[str, ...]] = {
    "0/0/0000": ("m/d/Y", "d/m/Y"),
    "0-0-0000": ("d-m-Y", "m-d-Y"),
    "0/0/00": ("y/m/d", "m/d/y", "d/m/y"),
    "0-0-00": ("y-m-d", "d-m-y", "m-d-y"),
}
_LAYOUT_PARTS = str.maketrans(
    {
        "d": r"(?P<day>\d\d?)",
        "m": r"(?P<month>\d\d?)",
        "y": r"(?P<year>\d\d)",
        "Y": r"(?P<year>\d{4})",
    }
)
_GROUP = re.compile(r"\((?:\?P<\w+>|(?!\?))")
_ANY_MINUTE = _GROUP.sub("(?:", "|".join(_MINUTES))
_REGION = "(?:Africa|America|Antarctica|Asia|Atlantic|Australia|Europe|Indian|Pacific|Etc|US)"
_ZONE = (
    rf"Z| ?[-+][01]\d(?::?[0-5]\d)?\b| (?:{'|'.join(_ZONE_HOURS)})\b(?:[-+][01]\d:?[0-5]\d)?"
    rf"| {_REGION}/[A-Z][\w/+-]{{1,32}}+(?=\])"
)
# ctime writes the year last. In other notations, such a number is usually a process id.
_CTIME = rf"(?={_WEEKDAY} )"
_SECONDS = rf"([0-6]?\d)(?!\d)([.,:]\d{{1,9}})?( [AP]M\b)?({_ZONE})?(?: (?:CST|CDT|BST|IST|UTC)\b)?"
#: Matches a time for ``matched_time_ns``. The groups are the text up to the minute, the second, its
#: fraction, AM or PM, the zone, and a number that may be the year.
TIME = re.compile(rf"({_ANY_MINUTE}){_SECONDS}(?: (\d{{4}})\b)?", re.ASCII)
_ZONE_GROUP = 5
#: A regular expression for a time, without groups.
TIME_SYNTAX = _GROUP.sub(
    "(?:",
    rf"(?>{_CTIME}(?:{_MINUTES[2]}){_SECONDS}(?: \d{{4}}\b)?|(?:{_ANY_MINUTE}){_SECONDS})",
)
#: Seconds, milliseconds, microseconds or nanoseconds, from 2001 to 2128.
EPOCH = re.compile(r"([1-4]\d{9}(?:\d{3}){0,3})(?:\.(\d{1,20}))?|([1-4])\.(\d{1,20})[eE]\+?0?9")
_LEAP_YEAR_GAP_MAX = 8


def parse_time_ns(
    text: str, zone: tzinfo = UTC, reference_ns: int | None = None, layouts: tuple[str, ...] = ()
) -> int | None:
    """Return the nanoseconds since 1970 for a text that is a time, or else None.

    ``zone`` applies if the text has none. A time without a year gets the latest year in which it
    is not after the day that follows ``reference_ns``. ``layouts`` are those of
    ``DATE_LAYOUTS`` to try first: with ``d/m/Y``, 01/12/2026 is in December.
    """
    found = _whole_time(text)
    return matched_time_ns(found, zone, reference_ns, layouts) if found else _epoch_ns(text)


def zoned_time_ns(text: str) -> int | None:
    """Like ``parse_time_ns``, but only for a time that needs neither a zone nor a year."""
    if found := _whole_time(text):
        return matched_time_ns(found, UTC, None) if found[_ZONE_GROUP] else None
    return _epoch_ns(text)


def matched_time_ns(
    found: re.Match[str], zone: tzinfo, reference_ns: int | None, layouts: tuple[str, ...] = ()
) -> int | None:
    """Like ``parse_time_ns``, for a match of ``TIME``."""
    minute, second, fraction, half, own_zone, year = found.groups()
    day = None if reference_ns is None else reference_ns // _DAY_NS
    start = _minute_start(minute, half, year, own_zone, zone, day, layouts)
    if start is None:
        return None
    if not fraction:
        return start + int(second) * SECOND_NS
    # After a colon comes a count of milliseconds, which may lack its leading zeros.
    digits = fraction[1:].zfill(3) if fraction[0] == ":" else fraction[1:]
    return start + int(second + digits.ljust(9, "0"))


def _whole_time(text: str) -> re.Match[str] | None:
    """Apache's ``%t`` includes brackets, also in JSON."""
    text = with_plain_spaces(text)
    return TIME.fullmatch(text[1:-1] if text[:1] == "[" and text[-1] == "]" else text)


def _epoch_ns(text: str) -> int | None:
    found = EPOCH.fullmatch(text)
    return int("".join(found.groups(""))[:19].ljust(19, "0")) if found else None


@lru_cache(maxsize=1024)
def _minute_start(
    text: str,
    half: str | None,
    last_number: str | None,
    own_zone: str | None,
    zone: tzinfo,
    day: int | None,
    layouts: tuple[str, ...],
) -> int | None:
    """Return the start of a minute. Consecutive lines share it, so few of them pay for this."""
    preferred = [layout.translate(_LAYOUT_PARTS) + _AFTER_DATE for layout in layouts]
    for notation in (*preferred, *_MINUTES):
        found = re.fullmatch(notation, text)
        if not found:
            continue
        month_text = found["month"]
        month = int(month_text) if month_text.isdigit() else _MONTHS.index(month_text) + 1
        hour = int(found["hour"]) % 12 + 12 * ("P" in half) if half else int(found["hour"])
        written = found.groupdict().get("year") or (last_number if re.match(_CTIME, text) else None)
        for year in _years(written, day):
            try:
                start = datetime(
                    year, month, int(found["day"]), hour, int(found["minute"]), tzinfo=zone
                )
                if own_zone:
                    start = _in_own_zone(start, own_zone.strip())
                start_ns = int(start.timestamp()) * SECOND_NS
            except ValueError, OverflowError, ZoneInfoNotFoundError, OSError:
                continue
            if written or (day is not None and start_ns < (day + 2) * _DAY_NS):
                return start_ns
    return None


def full_year(written: str) -> int:
    """Return a year that has two or four digits."""
    century = 0 if len(written) == 4 else 2000 if written < "69" else 1900  # as in POSIX
    return century + int(written)


def _years(written: str | None, reference_day: int | None) -> list[int]:
    """Return the years that a date may have, the latest first."""
    if written:
        return [full_year(written)]
    if reference_day is None:
        return []
    latest = 1971 + int(reference_day / 365.2425)
    return list(range(latest, latest - _LEAP_YEAR_GAP_MAX - 2, -1))


def _in_own_zone(local: datetime, name: str) -> datetime:
    """Move a time of day from the reader's zone to the zone that its line names."""
    if "/" in name:
        named = local.replace(tzinfo=ZoneInfo(name))
        # If the clock passes through this time twice, the reader's offset selects the pass.
        return local if local.utcoffset() == named.replace(fold=1).utcoffset() else named
    # For a reader in Manila, PST is not Pacific time.
    return local if local.tzname() == name else local.replace(tzinfo=_zone(name))


def _zone(text: str) -> tzinfo:
    if text in _ZONE_HOURS:
        return timezone(timedelta(hours=_ZONE_HOURS[text]))
    digits = re.sub(r"\D", "", text)
    offset = timedelta(hours=int(digits[:2]), minutes=int(digits[2:] or 0))
    return timezone(-offset if "-" in text else offset)
