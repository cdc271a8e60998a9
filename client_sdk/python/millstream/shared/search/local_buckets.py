"""Aligns time buckets to the clock of a time zone. The zone None is that of this computer."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from millstream._errors import InvalidRequestError

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
_WEEK_MS = 7 * DAY_MS
_YEAR_MS = 366 * DAY_MS
# Weeks begin on a Monday, such as 5 January 1970.
_MONDAY_MS = 4 * DAY_MS
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def zone_of(time_zone: str | tzinfo) -> tzinfo | None:
    """Resolve the argument ``time_zone``. Raises InvalidRequestError."""
    if isinstance(time_zone, tzinfo):
        return time_zone
    if time_zone == "local":
        return None
    try:
        return UTC if time_zone == "UTC" else ZoneInfo(time_zone)
    except ZoneInfoNotFoundError, OSError, TypeError, ValueError:
        raise InvalidRequestError(
            f"time_zone must be a name such as Europe/Berlin, UTC or local, not {time_zone!r}"
        ) from None


def local(timestamp_ms: int, zone: tzinfo | None = None) -> datetime | None:
    """Return the local time, or None for a timestamp outside the years 1 to 9999."""
    try:
        return (_EPOCH + timedelta(milliseconds=timestamp_ms)).astimezone(zone)
    except OverflowError, ValueError, OSError:
        return None


def _offset_ms(timestamp_ms: int, zone: tzinfo | None) -> int:
    moment = local(timestamp_ms, zone)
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
    zone: tzinfo | None

    @classmethod
    def covering(
        cls, interval_ms: int, since_ms: int | None, until_ms: int, zone: tzinfo | None = None
    ) -> "LocalTimeBuckets":
        """Return the buckets for a time range."""
        offset_ms = _offset_ms(until_ms, zone)
        follows_clock = interval_ms % HOUR_MS == 0
        if interval_ms == HOUR_MS:  # An hour that the clock repeats gets two buckets.
            start_ms = until_ms - _YEAR_MS if since_ms is None else since_ms
            samples = range(max(start_ms, until_ms - _YEAR_MS), until_ms, _WEEK_MS)
            follows_clock = any(
                (_offset_ms(time_ms, zone) - offset_ms) % HOUR_MS for time_ms in samples
            )
        return cls(interval_ms, follows_clock, _MONDAY_MS - offset_ms, zone)

    def number_of(self, timestamp_ms: int) -> int:
        """Return the number of the bucket that contains a time."""
        if not self.follows_clock:
            return (timestamp_ms - self.origin_ms) // self.interval_ms
        clock_ms = timestamp_ms + _offset_ms(timestamp_ms, self.zone)
        return (clock_ms - _MONDAY_MS) // self.interval_ms

    def start_of(self, number: int) -> int:
        """Return the time at which a bucket begins."""
        if not self.follows_clock:
            return self.origin_ms + number * self.interval_ms
        # The clock may change near the start, so try the offsets before and after it.
        clock_ms = _MONDAY_MS + number * self.interval_ms
        starts = [clock_ms - _offset_ms(clock_ms + days * DAY_MS, self.zone) for days in (-1, 1)]
        return min(
            (start for start in starts if self.number_of(start) >= number), default=starts[0]
        )
