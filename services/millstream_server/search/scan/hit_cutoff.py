"""Lets the scans of a bundle build only the hits that their search needs. No I/O.

Building a hit costs much more than finding its time. For the newest 200 lines of 30 partitions,
each scan therefore selects its rows, reports their times, and *pauses*. After all have done so, the
200th time is the *cutoff*. The scans leave the rows beyond it for later, and may not read a line.
"""

from bisect import bisect_right
from collections.abc import Generator, Iterable

#: Work that may pause once for the other scans of its bundle, and then returns a result.
type Pausing[T] = Generator[None, None, T]


def completed[T](work: Pausing[T]) -> T:
    """Run work to its end."""
    try:
        while True:
            next(work)
    except StopIteration as stop:
        result: T = stop.value
        return result


class HitCutoff:
    """The times of the hits that sort first in some scans of one search."""

    def __init__(self, needed_hits: int = 0, *, backwards: bool = False) -> None:
        """Without ``needed_hits``, nothing is excluded."""
        self.needed_hits = needed_hits
        self._sign = -1 if backwards else 1
        # Ascending, and negated if the newest hits come first. The last ones may be ties.
        self._ranks: list[int] = []

    @property
    def is_known(self) -> bool:
        """True if there are enough hits."""
        return 0 < self.needed_hits <= len(self._ranks)

    @property
    def hit_count(self) -> int:
        """The number of hits that are not excluded."""
        return len(self._ranks)

    def add(self, times_ms: Iterable[int]) -> None:
        """Note some hits."""
        ranks = self._ranks
        ranks += (self._sign * time_ms for time_ms in times_ms)
        ranks.sort()
        if self.is_known:
            del ranks[bisect_right(ranks, ranks[self.needed_hits - 1]) :]

    def excludes(self, time_ms: int | None) -> bool:
        """True if enough hits sort before this time."""
        return time_ms is not None and self.is_known and self._sign * time_ms > self._ranks[-1]
