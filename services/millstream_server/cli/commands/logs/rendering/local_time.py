"""Shows times in the time zone of this computer, and aligns time buckets to its clock."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS
_WEEK_MS = 7 * DAY_MS
_YEAR_MS = 366 * DAY_MS
# Weeks begin on a Monday, such as 5 January 1970.
_MONDAY_MS = 4 * DAY_MS
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def local(timestamp_ms: int) -> datetime | None:
    """Return the local time, or None for a timestamp outside the years 1 to 9999."""
    try:
        return (_EPOCH + timedelta(milliseconds=timestamp_ms)).astimezone()
    except (OverflowError, ValueError, OSError):
        return None


def zone_name(moment: datetime) -> str:
    """Return the name of a time zone, such as ``CET`` or ``UTC+04``."""
    name = moment.tzname() or ""
    return name if name.isalpha() else f"UTC{name}"


def describe_time(timestamp_ms: int) -> str:
    """Return a date and a time for use in a sentence."""
    moment = local(timestamp_ms)
    return f"{moment:%Y-%m-%d %H:%M:%S} {zone_name(moment)}" if moment else str(timestamp_ms)


def _offset_ms(timestamp_ms: int) -> int:
    moment = local(timestamp_ms)
    offset = moment.utcoffset() if moment else None
    return offset // timedelta(milliseconds=1) if offset else 0


@dataclass(frozen=True)
class LocalTimeBuckets:
    """Numbered time buckets that are aligned to the local clock."""

    interval_ms: int
    # A bucket is shorter or longer if the clock changes during it, such as a day of 23 hours.
    follows_clock: bool
    # Buckets of a fixed length that begin here match the clock at the end of the time range.
    origin_ms: int

    @classmethod
    def covering(cls, interval_ms: int, since_ms: int | None, until_ms: int) -> "LocalTimeBuckets":
        """Return the buckets for a time range."""
        offset_ms = _offset_ms(until_ms)
        follows_clock = interval_ms % HOUR_MS == 0
        if interval_ms == HOUR_MS:  # An hour that the clock repeats gets two buckets.
            start_ms = until_ms - _YEAR_MS if since_ms is None else since_ms
            samples = range(max(start_ms, until_ms - _YEAR_MS), until_ms, _WEEK_MS)
            follows_clock = any((_offset_ms(time_ms) - offset_ms) % HOUR_MS for time_ms in samples)
        return cls(interval_ms, follows_clock, _MONDAY_MS - offset_ms)

    def number_of(self, timestamp_ms: int) -> int:
        """Return the number of the bucket that contains a time."""
        if not self.follows_clock:
            return (timestamp_ms - self.origin_ms) // self.interval_ms
        return (timestamp_ms + _offset_ms(timestamp_ms) - _MONDAY_MS) // self.interval_ms

    def start_of(self, number: int) -> int:
        """Return the time at which a bucket begins."""
        if not self.follows_clock:
            return self.origin_ms + number * self.interval_ms
        # The clock may change near the start, so try the offsets before and after it.
        clock_ms = _MONDAY_MS + number * self.interval_ms
        starts = [clock_ms - _offset_ms(clock_ms + days * DAY_MS) for days in (-1, 1)]
        return min(
            (start for start in starts if self.number_of(start) >= number), default=starts[0]
        )
