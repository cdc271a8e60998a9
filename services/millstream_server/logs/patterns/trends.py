"""Chooses the time buckets of a pattern's trend."""

from bisect import bisect_left

_BUCKETS_MAX = 64
# Each interval is a multiple of the one before, so buckets can be joined exactly.
_SECONDS = (1, 5, 15, 30, 60, 300, 900, 1800, 3600, 3 * 3600, 6 * 3600, 12 * 3600)
_INTERVALS_MS = [1000 * seconds for seconds in (*_SECONDS, *(86_400 << n for n in range(34)))]


def interval_for(first_ms: int, last_ms: int, shortest_ms: int = 0) -> int:
    """Return the length of the buckets of a trend between two times."""
    index = bisect_left(_INTERVALS_MS, max(shortest_ms, (last_ms - first_ms) // _BUCKETS_MAX))
    while last_ms // _INTERVALS_MS[index] - first_ms // _INTERVALS_MS[index] >= _BUCKETS_MAX:
        index += 1
    return _INTERVALS_MS[index]
