"""Finds the series with the highest scores, in bounded memory.

When memory is full, the lower half of the series is forgotten. An array, indexed by a hash of the
series, keeps an upper bound for their scores, as in Homem and Carvalho's Filtered Space-Saving.
A count, a sum or a number of distinct values is at most the sum of its parts' scores. Any other
statistic is at most the largest of them.
"""

import math
from array import array
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from itertools import accumulate, chain, compress, count, filterfalse, islice, repeat
from operator import eq, le, lt, mod, neg
from typing import NamedTuple
from zlib import crc32

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_server.search.results.counts.steps import (
    Pace,
    Steps,
    in_portions,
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
            self._is_additive = self._statistic.function == "sum" or self._statistic.is_distinct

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
        if value is None or math.isnan(value):
            return NO_SCORE
        return int(value) if math.isfinite(value) and value == int(value) else float(value)

    def bound(self, score: float, forgotten: float) -> float:
        """Return the highest score of a series that may also have forgotten lines."""
        if self._is_additive and score > 0 and forgotten > 0:
            return score + forgotten
        return max(score, forgotten)


class RankedSeries(NamedTuple):
    """The best series sorts first."""

    negated_score: float
    series: str


class SeriesRanking:
    """The scores of series over the whole time range."""

    def __init__(self, scoring: SeriesScorer) -> None:
        self._scoring = scoring
        self._counts: dict[str, int] = {}
        # Empty in a ranking by the count.
        self._partials: dict[str, bytes] = {}
        self._size_bytes = 0
        # For each slot, a bound for the score of the forgotten lines of each of its series.
        self._bounds = array("d")
        #: No series without an entry has a higher score.
        self.forgotten_max = NO_SCORE

    def __len__(self) -> int:
        return len(self._counts)

    @property
    def is_complete(self) -> bool:
        """True if no series has been forgotten."""
        return not self._bounds

    def add(
        self, series: Sequence[str], counts: Sequence[int], partials: Sequence[bytes]
    ) -> Steps[None]:
        """Add lines to some series. ``partials`` may be empty in a ranking by the count."""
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
            names = list(counts)
            scores = yield from self._scores(names)
            forgotten_count = (len(names) + 1) // 2
            border = yield from _nth_highest(scores, len(names) - forgotten_count + 1)
            lower = list(compress(count(), map(lt, scores, repeat(border))))
            yield
            tied = compress(count(), map(eq, scores, repeat(border)))
            for indexes in in_portions(chain(lower, islice(tied, forgotten_count - len(lower)))):
                yield
                series = list(map(names.__getitem__, indexes))
                self._forget(series, list(map(scores.__getitem__, indexes)))

    def _forget(self, series: Sequence[str], scores: Sequence[float]) -> None:
        slots = list(_slots(series))
        bounds = list(map(self._scoring.bound, scores, map(self._bounds.__getitem__, slots)))
        self.forgotten_max = max(self.forgotten_max, *bounds)
        for name, slot, bound in zip(series, slots, bounds, strict=True):
            del self._counts[name]
            if bound > self._bounds[slot]:
                self._bounds[slot] = bound
        if self._partials:
            self._size_bytes -= sum(map(len, map(self._partials.pop, series)))

    def best(self, wanted: int) -> Steps[list[RankedSeries]]:
        """Return this many series and those with the same score as the last of them, best first."""
        names = list(self._counts)
        scores = yield from self._scores(names)
        lowest = yield from _nth_highest(scores, wanted)
        best: list[RankedSeries] = []
        for series, own_scores in zip(in_portions(names), in_portions(scores), strict=True):
            is_best = list(map(le, repeat(lowest), own_scores))
            negated = map(neg, compress(own_scores, is_best))
            best += map(RankedSeries, negated, compress(series, is_best))
            yield
        return (yield from sorted_in_steps(best))

    def bounds(self, series: Sequence[str]) -> Steps[list[float]]:
        """Return the highest possible score of each of some series that have an entry."""
        scores = yield from self._scores(series)
        if self.is_complete:
            return scores
        forgotten = map(self._bounds.__getitem__, _slots(series))
        return list(map(self._scoring.bound, scores, forgotten))

    def bound_outside(self, excluded: Collection[str]) -> Steps[float]:
        """Return the highest possible score of all other series."""
        highest = self.forgotten_max
        for series in in_portions(self._counts):
            bounds = yield from self.bounds(list(filterfalse(excluded.__contains__, series)))
            highest = max([highest, *bounds])
            yield
        return highest

    def count_bound_outside(self, excluded: Collection[str]) -> float:
        """Like ``bound_outside`` in a ranking by the count, but faster and less tight."""
        own = Counter(filter(None, map(self._counts.get, excluded)))
        highest = max(Counter(self._counts.values()) - own, default=NO_SCORE)
        return self._scoring.bound(highest, self.forgotten_max)

    def _scores(self, series: Sequence[str]) -> Steps[list[float]]:
        scores: list[float] = []
        if self._scoring.is_count:
            for portion in in_portions(series):
                scores += map(self._counts.__getitem__, portion)
                yield
            return scores
        pace = Pace()
        for name in series:
            scores.append(self._scoring.score(self._counts[name], self._partials[name]))
            if pace.ends_step(len(self._partials[name])):
                yield
        return scores


def _nth_highest(scores: Sequence[float], number: int) -> Steps[float]:
    """Return the score with this number, counted from 1, or ``NO_SCORE`` if there are fewer."""
    frequencies: Counter[float] = Counter()
    for portion in in_portions(scores):
        frequencies.update(portion)
        yield
    distinct = sorted(frequencies, reverse=True)
    reached = map(le, repeat(number), accumulate(map(frequencies.__getitem__, distinct)))
    return next(compress(distinct, reached), NO_SCORE)


def _slots(series: Sequence[str]) -> Iterator[int]:
    return map(mod, map(crc32, map(str.encode, series)), repeat(_SLOTS))
