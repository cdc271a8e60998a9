"""Parses points in time as people write them. The current time is an argument."""

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from millstream.shared.units.grammar import parse_duration_ms

_DAYS = {"today": 0, "yesterday": -1}
# Numbers in this range are Unix times in seconds, from 1973 to 5138. As milliseconds they would all
# be before 1974.
_SECONDS_MIN, _SECONDS_MAX = 10**8, 10**11
_CLOCK = re.compile(r"\d\d:")


def parse_timestamp_ms(text: str, now_ms: int, *, local: bool = False) -> int:
    """Milliseconds since 1970 of a time as people write it.

    Accepts ISO 8601 (``2026-01-31T12:00``, ``2026-01-31``), ``yesterday 14:00``, ``today``,
    ``14:00``, ``now``, a time before now (``-1h30m``), and Unix times in seconds or milliseconds.
    Dates and times of day are UTC, or local time with ``local``, unless a zone follows: ``+01:00``,
    ``Europe/Berlin`` or ``local``. Raises ValueError.
    """
    return _timestamp_ms(text, now_ms, local, age_sign="-")


def _timestamp_ms(text: str, now_ms: int, local: bool, age_sign: str) -> int:
    """``age_sign`` precedes the ages that an error gives as examples."""
    stripped = text.strip()
    if stripped.lower() == "now":
        return now_ms
    if stripped.isascii() and stripped.isdecimal():
        number = int(stripped)
        return number * 1000 if _SECONDS_MIN <= number < _SECONDS_MAX else number
    if stripped.startswith("-"):
        return now_ms - parse_duration_ms(stripped[1:])
    try:
        return _calendar_ms(stripped, now_ms, None if local else UTC)
    except ValueError, OverflowError:
        raise ValueError(
            f"{text!r} is not a time: write for example {age_sign}30d for 30 days ago, "
            f"{age_sign}365d for a year ago, {age_sign}1h30m, 2026-01-31T12:00, yesterday 14:00, "
            "or milliseconds since 1970; a zone may follow, such as +01:00, "
            f"Europe/Berlin or local, and the default is {'local' if local else 'UTC'}"
        ) from None


def parse_age_or_timestamp_ms(text: str, now_ms: int, *, local: bool = False) -> int:
    """Like ``parse_timestamp_ms``, but a duration such as ``1h`` means that long before now."""
    with suppress(ValueError):
        text = f"-{parse_duration_ms(text)}ms"
    return _timestamp_ms(text, now_ms, local, age_sign="")


def _calendar_ms(text: str, now_ms: int, zone: tzinfo | None) -> int:
    """Parse a date or a time of day into milliseconds since 1970. ``zone`` is the default zone, or
    None for that of this computer. Raises ValueError."""
    words = text.split() or [""]
    if len(words) > 1 and words[-1][0].isalpha():
        zone = _zone(words.pop())
    elif len(words) > 1 and words[-1][0] in "+-":
        words[-2:] = ["".join(words[-2:])]
    if words[0].lower() in _DAYS or _CLOCK.match(words[0]):
        now = datetime.fromtimestamp(now_ms / 1000, UTC).astimezone(zone)
        day = now.date()
        if words[0].lower() in _DAYS:
            day += timedelta(days=_DAYS[words.pop(0).lower()])
        clock = words or ["00:00"]
        words = [day.isoformat(), *clock]
    moment = datetime.fromisoformat("T".join(words))
    if moment.tzinfo is None:
        # Without a zone, ``timestamp`` assumes local time. It moves a time that daylight saving
        # skips forward (PEP 495).
        moment = moment.replace(tzinfo=zone)
    return round(moment.timestamp() * 1000)


def _zone(name: str) -> tzinfo | None:
    """A time zone by name; None for the zone of this computer. Raises ValueError."""
    if name.lower() == "local":
        return None
    if name.upper() in ("UTC", "Z"):
        return UTC
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, OSError:
        raise ValueError(f"{name} is not a time zone") from None
