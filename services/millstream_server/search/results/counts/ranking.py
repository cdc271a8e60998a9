"""Finds the series with the highest scores, in bounded memory.

When memory is full, the lower half of the series is forgotten. An array, indexed by a hash of the
series, keeps an upper bound for their scores, as in Homem and Carvalho's Filtered Space-Saving.
A count, a sum or a number of distinct values is at most the sum of its parts' scores. Any other
statistic is at most the largest of them.
"""

import math
from array import array
from zlib import crc32

from msgspec import Struct

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_server.search.results.counts.steps import Pace, Steps, sorted_in_steps
from millstream_server.search.statistics.partial import PartialStatistics, plan_for

#: The score of a series without numbers.
NO_SCORE = -math.inf
_SLOTS = 1 << 19


class _RankedSeries(Struct, gc=False):
    #: A bound for the score of the series' lines that were forgotten before this entry existed.
    forgotten: float
    count: int = 0
    partial: bytes = b""


class SeriesScorer:
    """The count or the statistic that ``SearchCounting.top_by`` selects."""

    def __init__(self, counting: SearchCounting) -> None:
        self._plan = plan = plan_for(*counting.statistics)
        self.name = counting.top_by or "count"
        self.is_count = self._is_additive = self.name == "count"
        if not self.is_count:
            index = list(counting.statistics).index(self.name)
            self._statistic = plan.statistics[index]
            self._input = plan.input_indexes[index]
            self._is_additive = self._statistic.function in ("sum", "distinct")

    def reduced(self, partial: bytes, earlier: bytes = b"") -> bytes:
        """Return the part of a partial that the score needs, merged with an earlier such part."""
        if self.is_count:
            return b""
        part = PartialStatistics([self._plan.decode(partial).inputs[self._input]])
        if earlier:
            part.merge(self._plan.decode(earlier))
        return part.encode()

    def score(self, count: int, reduced: bytes) -> float:
        """Return the score of some lines."""
        if self.is_count:
            return count
        value = self._plan.decode(reduced).inputs[0].value(self._statistic)[0]
        if value is None:
            return NO_SCORE
        return int(value) if value == int(value) and math.isfinite(value) else float(value)

    def bound(self, score: float, forgotten: float) -> float:
        """Return the highest score of a series that may also have forgotten lines."""
        if self._is_additive and score > 0 and forgotten > 0:
            return score + forgotten
        return max(score, forgotten)


class SeriesRanking:
    """The scores of series over the whole time range."""

    def __init__(self, scoring: SeriesScorer) -> None:
        self._scoring = scoring
        self._entries: dict[str, _RankedSeries] = {}
        self._size_bytes = 0
        self._bounds = array("d")
        #: No series without an entry has a higher score.
        self.forgotten_max = NO_SCORE

    @property
    def is_complete(self) -> bool:
        """True if no series has been forgotten."""
        return not self._bounds

    def add(self, series: str, count: int, partial: bytes) -> int:
        """Add lines to a series, and return the size of the partials that had to be merged."""
        entry = self._entries.get(series)
        if entry is None:
            forgotten = self._bounds[_slot(series)] if self._bounds else NO_SCORE
            entry = self._entries[series] = _RankedSeries(forgotten)
        entry.count += count
        earlier = entry.partial
        entry.partial = self._scoring.reduced(partial, entry.partial)
        self._size_bytes += len(entry.partial) - len(earlier)
        return len(earlier) + len(partial)

    def shrink(self, series_max: int, memory_bytes: int) -> Steps[None]:
        """Forget series until the others fit."""
        entries = self._entries
        pace = Pace()
        while len(entries) > 1 and (len(entries) > series_max or self._size_bytes > memory_bytes):
            bounds = self._bounds = self._bounds or array("d", [NO_SCORE]) * _SLOTS
            for _, series, bound in (yield from self.ranked())[len(entries) // 2 :]:
                self._size_bytes -= len(entries.pop(series).partial)
                slot = _slot(series)
                if bound > bounds[slot]:
                    bounds[slot] = bound
                    self.forgotten_max = max(self.forgotten_max, bound)
                if pace.ends_step():
                    yield

    def ranked(self) -> Steps[list[tuple[float, str, float]]]:
        """Return the negated score, the series and its highest possible score, best first."""
        scoring = self._scoring
        pace = Pace()
        scored = []
        for series, entry in self._entries.items():
            score = scoring.score(entry.count, entry.partial)
            scored.append((-score, series, scoring.bound(score, entry.forgotten)))
            if pace.ends_step(len(entry.partial)):
                yield
        return (yield from sorted_in_steps(scored))


def _slot(series: str) -> int:
    return crc32(series.encode()) % _SLOTS
