"""Chooses the time buckets of a pattern's trend."""

_BUCKETS_MAX = 64
# Each interval is a multiple of the one before, so buckets can be joined exactly.
_SECONDS = (1, 5, 15, 30, 60, 300, 900, 1800, 3600, 3 * 3600, 6 * 3600, 12 * 3600)
_INTERVALS_MS = [1000 * seconds for seconds in (*_SECONDS, *(86_400 << n for n in range(34)))]


def interval_for(first_ms: int, last_ms: int, shortest_ms: int = 0) -> int:
    """Return the length of the buckets of a trend between two times."""
    return next(
        interval_ms
        for interval_ms in _INTERVALS_MS
        if interval_ms >= shortest_ms
        and last_ms // interval_ms - first_ms // interval_ms < _BUCKETS_MAX
    )
