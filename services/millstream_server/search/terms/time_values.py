"""The times that a query compares. A time without a zone is in UTC."""

import re

from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.logs.formats.times import parse_time_ns

# ISO 8601 with a lower precision than seconds: a month, a day, an hour or a minute.
_PARTIAL = re.compile(r"(\d{4}-\d\d)(?:-(\d\d)(?:[T ](\d\d)(?::(\d\d))?(Z|[-+][\d:]{2,5})?)?)?")
_INSTANT = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.(\d{1,9}))?(?:Z|[-+]\d\d:?\d\d)")
_HALF_YEAR_NS = 182 * 86_400 * 10**9
_LENGTH_MAX = 64


def time_in(text: str, near_ns: int | None = None) -> int | None:
    """Return the time that a value is, in nanoseconds, or None. A date stands for its start. A time
    without a year gets the year that puts it closest to ``near_ns``."""
    if len(text) > _LENGTH_MAX:
        return None
    if found := _PARTIAL.fullmatch(text):
        month, day, hour, minute, zone = found.groups()
        text = f"{month}-{day or '01'}T{hour or '00'}:{minute or '00'}:00{zone or ''}"
    return parse_time_ns(text, reference_ns=None if near_ns is None else near_ns + _HALF_YEAR_NS)


def bound_in(text: str) -> int | None:
    """Return the time that the value of a comparison is. A number remains a number."""
    if number_in(text) is not None:
        return None
    time_ns = time_in(text)
    return time_in(text.upper()) if time_ns is None else time_ns


def instant_in(text: str) -> range | None:
    """Return the nanoseconds for which an RFC 3339 time stands, or None for any other text. Three
    or more decimals also stand for finer times, because displays omit the further digits."""
    found = _INSTANT.fullmatch(text)
    if found is None:
        return None
    start_ns = time_in(text)
    if start_ns is None:
        return None
    decimals = len(found[1] or "")
    return range(start_ns, start_ns + (10 ** (9 - decimals) if decimals >= 3 else 1))
