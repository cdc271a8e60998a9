"""Finds the series with the highest scores, in bounded memory.

When memory is full, the lower half of the series is forgotten. An array, indexed by a hash of the
series, keeps an upper bound for their scores, as in Homem and Carvalho's Filtered Space-Saving.
A count, a sum or a number of distinct values is at most the sum of its parts' scores. Any other
statistic is at most the largest of them.
"""

import math
from array import array
from collections.abc import Iterator, Sequence
from itertools import filterfalse, repeat
from operator import mod, neg
from zlib import crc32

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_server.search.results.counts.steps import (
    ITEMS_PER_STEP,
    Pace,
    Steps,
    sorted_in_steps,
)
from millstream_server.search.scan.counting.bulk import add_counts
from millstream_server.search.statistics.partial import PartialStatistics, plan_for

#: The score of a series without numbers.
NO_SCORE = -math.inf
_SLOTS = 1 << 19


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
        self._counts: dict[str, int] = {}
        # Empty in a ranking by the count.
        self._partials: dict[str, bytes] = {}
        # A bound for the score of a series' lines that were forgotten before its entry existed.
        self._forgotten: dict[str, float] = {}
        self._size_bytes = 0
        self._bounds = array("d")
        #: No series without an entry has a higher score.
        self.forgotten_max = NO_SCORE

    @property
    def is_complete(self) -> bool:
        """True if no series has been forgotten."""
        return not self._bounds

    def add(
        self, series: Sequence[str], counts: Sequence[int], partials: Sequence[bytes]
    ) -> Steps[None]:
        """Add lines to some series. ``partials`` may be empty in a ranking by the count."""
        if self._bounds:
            new = list(filterfalse(self._counts.__contains__, series))
            bounds = map(self._bounds.__getitem__, _slots(new))
            self._forgotten.update(zip(new, bounds, strict=True))
        add_counts(self._counts, series, counts)
        if self._scoring.is_count:
            return
        pace = Pace()
        for name, partial in zip(series, partials, strict=True):
            earlier = self._partials.get(name, b"")
            self._partials[name] = self._scoring.reduced(partial, earlier)
            self._size_bytes += len(self._partials[name]) - len(earlier)
            if pace.ends_step(len(earlier) + len(partial)):
                yield

    def shrink(self, series_max: int, memory_bytes: int) -> Steps[None]:
        """Forget series until the others fit."""
        counts = self._counts
        while len(counts) > 1 and (len(counts) > series_max or self._size_bytes > memory_bytes):
            self._bounds = self._bounds or array("d", [NO_SCORE]) * _SLOTS
            ranked = yield from self.ranked()
            for start in range(len(ranked) // 2, len(ranked), ITEMS_PER_STEP):
                _, series, bounds = zip(*ranked[start : start + ITEMS_PER_STEP], strict=True)
                self._forget(series, bounds)
                yield

    def _forget(self, series: Sequence[str], bounds: Sequence[float]) -> None:
        self.forgotten_max = max(self.forgotten_max, *bounds)
        for name, slot, bound in zip(series, _slots(series), bounds, strict=True):
            del self._counts[name]
            self._forgotten.pop(name, None)
            self._size_bytes -= len(self._partials.pop(name, b""))
            if bound > self._bounds[slot]:
                self._bounds[slot] = bound

    def ranked(self) -> Steps[list[tuple[float, str, float]]]:
        """Return the negated score, the series and its highest possible score, best first."""
        names = list(self._counts)
        scored: list[tuple[float, str, float]] = []
        for start in range(0, len(names), ITEMS_PER_STEP):
            series = names[start : start + ITEMS_PER_STEP]
            scores = yield from self._scores(series)
            forgotten = map(self._forgotten.get, series, repeat(NO_SCORE))
            bounds = map(self._scoring.bound, scores, forgotten)
            scored += zip(map(neg, scores), series, bounds, strict=True)
            yield
        return (yield from sorted_in_steps(scored))

    def _scores(self, series: Sequence[str]) -> Steps[list[float]]:
        if self._scoring.is_count:
            return list(map(self._counts.__getitem__, series))
        pace = Pace()
        scores = []
        for name in series:
            scores.append(self._scoring.score(self._counts[name], self._partials[name]))
            if pace.ends_step(len(self._partials[name])):
                yield
        return scores


def _slots(series: Sequence[str]) -> Iterator[int]:
    return map(mod, map(crc32, map(str.encode, series)), repeat(_SLOTS))
