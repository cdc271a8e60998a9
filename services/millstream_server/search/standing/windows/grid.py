"""The borders of a query's windows and time buckets.

Buckets are narrow only where a window can still end. Older lines need only the resolution of a
window's start, so the number of buckets does not grow with the length of the window.
"""

from collections.abc import Sequence
from math import gcd
from typing import NamedTuple

from millstream_server.search.standing.windows.model import StandingQuery

# A window spans fewer than twice this many buckets of its own width.
_WINDOW_BUCKETS = 64
_LOOKBACK_BUCKETS = 16
_SECOND_MS = 1000


class Tier(NamedTuple):
    """A period in which buckets have the same width. It ends where the next tier begins."""

    start_ms: int
    width_ms: int


class BucketGrid:
    """Each width of a bucket is a multiple of the narrower widths."""

    def __init__(self, query: StandingQuery) -> None:
        self._window_ms = query.window_ms
        self._lookback_ms = query.lookback_ms
        #: The width of the narrowest buckets.
        self.unit_ms = gcd(query.step_ms, query.window_ms)
        if self.unit_ms < min(query.step_ms, _SECOND_MS) // 10:
            self.unit_ms = gcd(query.step_ms, _SECOND_MS)
        self._window_width_ms = _doubled(self.unit_ms, query.window_ms // _WINDOW_BUCKETS)
        self._lookback_width_ms = _doubled(
            self._window_width_ms, query.lookback_ms // _LOOKBACK_BUCKETS
        )

    def window_start_ms(self, end_ms: int) -> int:
        """Return the start of a window. It is rounded up, so that no older line counts."""
        start_ms = end_ms - max(self._window_ms, self.unit_ms)
        return start_ms + -start_ms % self._window_width_ms

    def lookback_start_ms(self, end_ms: int) -> int:
        """Return the start of a lookback. It is rounded down, so no group is forgotten early."""
        if self._lookback_ms <= self._window_ms:
            return self.window_start_ms(end_ms)
        start_ms = end_ms - self._lookback_ms
        return start_ms - start_ms % self._lookback_width_ms

    def tiers(self, oldest_end_ms: int) -> list[Tier]:
        """Return the buckets that serve all windows from this end on, the oldest tier first."""
        end_ms = oldest_end_ms - oldest_end_ms % self.unit_ms
        return [
            Tier(self.lookback_start_ms(end_ms), self._lookback_width_ms),
            Tier(self.window_start_ms(end_ms), self._window_width_ms),
            Tier(end_ms, self.unit_ms),
        ]


def bucket_of(time_ms: int, tiers: Sequence[Tier]) -> int | None:
    """Return the start of the bucket for a time, or None if no window reaches back to it."""
    for start_ms, width_ms in reversed(tiers):
        if time_ms >= start_ms:
            return time_ms - time_ms % width_ms
    return None


def _doubled(width_ms: int, limit_ms: int) -> int:
    while 2 * width_ms <= limit_ms:
        width_ms *= 2
    return width_ms
