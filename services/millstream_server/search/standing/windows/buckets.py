"""The time buckets of one query.

Consecutive windows share most of their buckets. The sums of aligned runs of 4, 16, 64 and more
buckets are therefore cached, so that a window costs about ten merges for each group.
"""

import math
from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping, Sequence

from millstream_server.search.standing.windows.grid import Tier, bucket_of
from millstream_server.search.standing.windows.model import SAMPLES_MAX, Key, WindowGroup
from millstream_server.search.standing.windows.tallies import (
    GroupTally,
    PeriodTallies,
    SampledLine,
    unpacked,
)
from millstream_server.search.statistics.partial import PartialStatistics, StatisticsPlan

_FAN_OUT = 4
_LEVELS = 10
_CACHED_WINDOWS_MAX = 1024
_CACHED_GROUPS_MAX = 75_000
_GROUP_BYTES = 150


class TimeBuckets:
    """The tallies of the buckets that have lines."""

    def __init__(self, unit_ms: int, tiers: Sequence[Tier], plan: StatisticsPlan | None) -> None:
        self.tiers = tiers
        self._plan = plan
        self._widths_ms = [unit_ms * _FAN_OUT**level for level in range(_LEVELS)]
        self._buckets: dict[int, PeriodTallies] = {}
        self._starts_ms: list[int] = []
        self._tallies_bytes = 0
        # The sums by their width and start, and the groups of windows by their start and end.
        self._sums: dict[tuple[int, int], PeriodTallies] = {}
        self._windows: dict[tuple[int, int], tuple[dict[Key, WindowGroup], bool]] = {}
        self._cached_groups = 0
        # The buckets that have changed since the caches were last used.
        self._changed: set[int] = set()

    @property
    def size_bytes(self) -> int:
        """An estimate of the memory, in which the cached sums add half to the buckets."""
        return self._tallies_bytes * 3 // 2 + self._cached_groups * _GROUP_BYTES

    @property
    def is_cut(self) -> bool:
        """True if some bucket has dropped groups."""
        return any(bucket.is_cut for bucket in self._buckets.values())

    @property
    def starts_ms(self) -> Sequence[int]:
        """The starts of the buckets, in ascending order."""
        return self._starts_ms

    def add(self, key: Key, tally: GroupTally) -> None:
        """Add lines that belong into one bucket."""
        start_ms = bucket_of(tally.first_ms, self.tiers)
        if start_ms is not None:
            self._tallies_bytes += self._bucket(start_ms).add(key, tally)
            self._changed.add(start_ms)

    def age(self, tiers: Sequence[Tier]) -> None:
        """Move on to later tiers, which joins some buckets and drops others."""
        self._invalidate()
        self.tiers = tiers
        for start_ms in self._starts_ms[: bisect_left(self._starts_ms, tiers[-1].start_ms)]:
            target_ms = bucket_of(start_ms, tiers)
            if target_ms != start_ms:
                self._move(start_ms, target_ms)
        self._forget([span for span in self._windows if span[1] < tiers[-1].start_ms])

    def shrink(self, bytes_max: int) -> None:
        """Drop the smallest groups of the largest buckets until the rest fits."""
        if self._cached_groups * _GROUP_BYTES > bytes_max // 2:
            self._forget(list(self._windows))
        while self.size_bytes > bytes_max:
            largest = max(bucket.size_bytes for bucket in self._buckets.values())
            for start_ms, bucket in self._buckets.items():
                if 2 * bucket.size_bytes > largest and self.size_bytes > bytes_max:
                    self._tallies_bytes -= bucket.size_bytes
                    bucket.halve()
                    self._tallies_bytes += bucket.size_bytes
                    self._drop_sums(start_ms)

    def groups(self, start_ms: int, end_ms: int) -> tuple[Mapping[Key, WindowGroup], bool]:
        """Return the groups of a window, and whether some were dropped."""
        self._invalidate()
        window = self._windows.get((start_ms, end_ms))
        if window is None:
            total = PeriodTallies.merged(list(self._parts(start_ms, end_ms)), self._plan)
            groups = {key: self._group(tally) for key, tally in total.groups.items()}
            window = self._windows[start_ms, end_ms] = groups, total.is_cut
            self._cached_groups += len(groups)
            while (
                len(self._windows) > _CACHED_WINDOWS_MAX or self._cached_groups > _CACHED_GROUPS_MAX
            ):
                self._forget([next(iter(self._windows))])
        return window

    def newest(self, start_ms: int, end_ms: int, key: Key) -> list[SampledLine]:
        """Return the newest lines of a group in a window, the newest first."""
        self._invalidate()
        tallies = (part.groups[key] for part in self._parts(start_ms, end_ms) if key in part.groups)
        samples = sorted((sample for tally in tallies for sample in tally.newest), reverse=True)
        return list(map(unpacked, samples[:SAMPLES_MAX]))

    def partials(self) -> Iterator[PartialStatistics]:
        """Yield partial statistics that together cover the lines of all windows."""
        self._invalidate()
        end_ms = max(self._starts_ms, default=0) + self._widths_ms[0]
        for part in self._parts(self.tiers[1].start_ms, end_ms):
            yield from (each.partial for each in part.groups.values() if each.partial is not None)

    def _group(self, tally: GroupTally) -> WindowGroup:
        value: float | None = tally.count
        digits = ""
        is_nan = False
        if self._plan is not None and tally.partial is not None:
            [result] = self._plan.results(tally.partial)
            # Opposite infinities add up to NaN, which is neither above nor below a threshold.
            is_nan = math.isnan(result.value)
            value = result.value if result.HasField("value") and not is_nan else None
            digits = result.large_integer or result.exact_decimal
            if self._plan.statistics[0].function == "avg":
                digits = tally.partial.inputs[0].long_average()
        last_ms = unpacked(tally.newest[-1]).time_ms
        return WindowGroup(
            tally.labels, tally.count, value, tally.first_ms, last_ms, tally.shifts, digits, is_nan
        )

    def _parts(self, start_ms: int, end_ms: int, levels: int = _LEVELS) -> Iterator[PeriodTallies]:
        """Yield the fewest buckets and sums of the lowest levels that cover a period."""
        starts_ms = self._starts_ms
        index = bisect_left(starts_ms, start_ms)
        stop = bisect_left(starts_ms, end_ms)
        while index < stop:
            level = 0
            low_ms = starts_ms[index]
            for width_ms in self._widths_ms[1:levels]:
                aligned_ms = low_ms - low_ms % width_ms
                if aligned_ms < start_ms or aligned_ms + width_ms > end_ms:
                    break
                level = level + 1
                low_ms = aligned_ms
            yield self._sum(level, low_ms) if level else self._buckets[low_ms]
            index = bisect_left(starts_ms, low_ms + self._widths_ms[level])

    def _sum(self, level: int, start_ms: int) -> PeriodTallies:
        width_ms = self._widths_ms[level]
        total = self._sums.get((width_ms, start_ms))
        if total is None:
            parts = list(self._parts(start_ms, start_ms + width_ms, level))
            total = self._sums[width_ms, start_ms] = PeriodTallies.merged(parts, self._plan)
        return total

    def _bucket(self, start_ms: int) -> PeriodTallies:
        bucket = self._buckets.get(start_ms)
        if bucket is None:
            bucket = self._buckets[start_ms] = PeriodTallies()
            insort(self._starts_ms, start_ms)
        return bucket

    def _move(self, start_ms: int, target_ms: int | None) -> None:
        source = self._buckets.pop(start_ms)
        self._starts_ms.remove(start_ms)
        self._tallies_bytes -= source.size_bytes
        self._drop_sums(start_ms)
        if target_ms is not None:
            target = self._bucket(target_ms)
            target.is_cut |= source.is_cut
            for key, tally in source.groups.items():
                self._tallies_bytes += target.add(key, tally)
            self._drop_sums(target_ms)

    def _invalidate(self) -> None:
        if not self._changed:
            return
        for start_ms in self._changed:
            self._drop_sums(start_ms)
        low_ms = min(self._changed)
        high_ms = max(self._changed)
        self._forget([span for span in self._windows if span[0] <= high_ms and low_ms < span[1]])
        self._changed.clear()

    def _drop_sums(self, start_ms: int) -> None:
        for width_ms in self._widths_ms[1:]:
            self._sums.pop((width_ms, start_ms - start_ms % width_ms), None)

    def _forget(self, spans: list[tuple[int, int]]) -> None:
        for span in spans:
            self._cached_groups -= len(self._windows.pop(span)[0])
