"""Parses points in time as people write them. The current time is an argument.

A time without a zone is local time. A broker does not know its caller's zone and assumes UTC, so a
client resolves such a time before it sends it.
"""

import os
import re
from contextlib import suppress
from datetime import UTC, datetime, time, timedelta, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from millstream.shared.units.grammar import parse_duration_ms

_DAYS = {"today": 0, "yesterday": -1}
# Numbers in this range are Unix times in seconds, from 1973 to 5138. As milliseconds they would all
# be before 1974.
_SECONDS_MIN, _SECONDS_MAX = 10**8, 10**11
_CLOCK = re.compile(r"\d\d:")
_LOCAL = "local"


def parse_timestamp_ms(text: str, now_ms: int, *, zone: tzinfo | None = None) -> int:
    """Milliseconds since 1970 of a time as people write it.

    Accepts ISO 8601 (``2026-01-31T12:00``, ``2026-01-31``), ``yesterday 14:00``, ``today``,
    ``14:00``, ``now``, a time before now (``-1h30m``), and Unix times in seconds or milliseconds.
    Dates and times of day are in ``zone``, by default that of this computer, unless a zone follows:
    ``UTC``, ``+01:00``, ``Europe/Berlin`` or ``local``. Raises ValueError.
    """
    return _timestamp_ms(text, now_ms, zone, age_sign="-")


def parse_age_or_timestamp_ms(text: str, now_ms: int, *, zone: tzinfo | None = None) -> int:
    """Like ``parse_timestamp_ms``, but a duration such as ``1h`` means that long before now."""
    with suppress(ValueError):
        text = f"-{parse_duration_ms(text)}ms"
    return _timestamp_ms(text, now_ms, zone, age_sign="")


def is_local_time(text: str) -> bool:
    """True for a date or a time of day that has no zone, or the zone ``local``."""
    try:
        return not text.strip().isdecimal() and _calendar_time(text, 0, None).tzinfo is None
    except ValueError, OverflowError:
        return False


def is_ambiguous(text: str, now_ms: int) -> bool:
    """True for a time without a zone, unless the local zone is UTC."""
    return is_local_time(text) and not _split_zone(text)[1] and not _is_local_zone_utc(now_ms)


def require_zone(text: str, now_ms: int) -> None:
    """Check the time of an operation that deletes records or moves a group, where a wrong guess at
    the zone cannot be undone. Raises ValueError."""
    if is_ambiguous(text, now_ms):
        time_text = text.strip()
        raise ValueError(
            f"{time_text!r} needs a time zone, because it decides which records are deleted or "
            f"skipped: write '{time_text} {_LOCAL}' or '{time_text} UTC'"
        )


def with_local_zone(text: str, now_ms: int) -> str:
    """Return a time that means the same on every computer. ``today`` remains relative."""
    if not is_local_time(text):
        return text
    words, _ = _split_zone(text)
    if not _is_local_zone_utc(now_ms):
        zone = local_zone()
        name = zone.key if isinstance(zone, ZoneInfo) else None
        words.append(name or _local_offset(text, now_ms))
    return " ".join(words)


def local_zone() -> tzinfo:
    """Return this computer's zone: by its name if the system has one, or else with the rules of its
    file, or else as its current offset."""
    setting = os.environ.get("TZ", "/etc/localtime").removeprefix(":")
    is_file = os.path.isabs(setting)
    name = os.path.realpath(setting).rpartition("zoneinfo/")[2] if is_file else setting
    with suppress(ZoneInfoNotFoundError, OSError, ValueError):
        return ZoneInfo(name)
    if is_file:
        with suppress(OSError, ValueError), open(setting, "rb") as file:
            return ZoneInfo.from_file(file)
    return datetime.now(UTC).astimezone().tzinfo or UTC


def _timestamp_ms(text: str, now_ms: int, zone: tzinfo | None, age_sign: str) -> int:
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
        # Without a zone, ``timestamp`` assumes local time. It moves a time that daylight saving
        # skips forward (PEP 495).
        return round(_calendar_time(stripped, now_ms, zone).timestamp() * 1000)
    except ValueError, OverflowError:
        raise ValueError(
            f"{text!r} is not a time: write for example {age_sign}30d for 30 days ago, "
            f"{age_sign}365d for a year ago, {age_sign}1h30m, 2026-01-31T12:00, yesterday 14:00, "
            "or milliseconds since 1970; a zone may follow, such as UTC, +01:00 or Europe/Berlin"
        ) from None


def _split_zone(text: str) -> tuple[list[str], str]:
    """Return the words of a time, and the zone that follows them as a separate word, if any."""
    words = text.split() or [""]
    if len(words) > 1 and (words[-1][0].isalpha() or words[-1][0] in "+-"):
        return words[:-1], words[-1]
    return words, ""


def _calendar_time(text: str, now_ms: int, zone: tzinfo | None) -> datetime:
    """Parse a date or a time of day. ``zone`` is the default zone. A local time has no ``tzinfo``.
    Raises ValueError."""
    words, zone_name = _split_zone(text)
    if zone_name:
        zone = _zone(zone_name)
    if words[0].lower() in _DAYS or _CLOCK.match(words[0]):
        days = _DAYS[words.pop(0).lower()] if words[0].lower() in _DAYS else 0
        clock = words or ["00:00"]
        now = datetime.fromtimestamp(now_ms / 1000, UTC)
        today = now.astimezone(time.fromisoformat(clock[0]).tzinfo or zone).date()
        words = [(today + timedelta(days=days)).isoformat(), *clock]
    moment = datetime.fromisoformat("T".join(words))
    return moment if moment.tzinfo else moment.replace(tzinfo=zone)


def _zone(name: str) -> tzinfo | None:
    """A time zone by name or offset; None for the zone of this computer. Raises ValueError."""
    if name.lower() == _LOCAL:
        return None
    if name.upper() in ("UTC", "Z"):
        return UTC
    if name[0] in "+-":
        return time.fromisoformat(f"00:00{name}").tzinfo
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, OSError:
        raise ValueError(f"{name} is not a time zone") from None


def _is_local_zone_utc(now_ms: int) -> bool:
    """Check a whole year, so that a script in London does not work only in winter."""
    now = datetime.fromtimestamp(now_ms / 1000, UTC)
    return not any((now - timedelta(days)).astimezone().utcoffset() for days in range(0, 365, 30))


def _local_offset(text: str, now_ms: int) -> str:
    """Return the offset of a local time, such as ``+01:00``. Raises ValueError."""
    return f"{_calendar_time(text, now_ms, None).astimezone():%:z}"
