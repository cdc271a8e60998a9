"""The mergeable results of a standing query for one period."""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from msgspec import Struct

from millstream_server.search.standing.windows.model import NO_SHIFTS, SAMPLES_MAX, Key, TimeShifts
from millstream_server.search.statistics.partial import PartialStatistics, StatisticsPlan

GROUPS_MAX = 5000
# A period holds more groups than a window has, so that it need not be sorted for each new one.
_HELD_GROUPS_MAX = GROUPS_MAX * 3 // 2
# The memory of a tally and its samples, and of a label without its text.
_TALLY_BYTES = 350
_LABEL_BYTES = 100
_OFFSET_BITS = 64
_PARTITION_BITS = 24


class SampledLine(NamedTuple):
    """A line in the query's partition with this index."""

    time_ms: int
    partition_index: int
    offset: int


def packed(times_ms: Iterable[int], partition_index: int, offsets: Iterable[int]) -> Iterator[int]:
    """Yield a number for each sample, which sorts like it and needs a third of its memory."""
    partition = partition_index << _OFFSET_BITS
    time_shift = _PARTITION_BITS + _OFFSET_BITS
    for time_ms, offset in zip(times_ms, offsets, strict=True):
        yield time_ms << time_shift | partition | offset


def unpacked(sample: int) -> SampledLine:
    """Return the sample for a number from ``packed``."""
    rest, offset = divmod(sample, 1 << _OFFSET_BITS)
    return SampledLine(*divmod(rest, 1 << _PARTITION_BITS), offset)


class GroupTally(Struct, gc=False):
    """The lines of one group in one period."""

    #: The spelling that sorts first, which does not depend on the order of merges.
    labels: tuple[str, ...]
    count: int
    first_ms: int
    #: The newest lines as packed samples, the newest last.
    newest: list[int]
    partial: PartialStatistics | None
    shifts: TimeShifts = NO_SHIFTS

    @property
    def size_bytes(self) -> int:
        """An estimate of the tally's memory."""
        labels_bytes = _LABEL_BYTES * len(self.labels) + sum(map(len, self.labels))
        partial_bytes = 0 if self.partial is None else self.partial.size_bytes
        return _TALLY_BYTES + labels_bytes + partial_bytes

    def merge(self, other: "GroupTally") -> None:
        """Add the lines of another tally, which stays unchanged."""
        self.count += other.count
        # Loading a rule merges a tally for each partition, bucket and group, so this avoids calls.
        if other.labels is not self.labels and other.labels < self.labels:
            self.labels = other.labels
        if other.first_ms < self.first_ms:
            self.first_ms = other.first_ms
        if other.shifts is not NO_SHIFTS:
            self.shifts = self.shifts.joined(other.shifts)
        newest = self.newest
        if len(newest) < SAMPLES_MAX or newest[0] < other.newest[-1]:
            self.newest = sorted(newest + other.newest)[-SAMPLES_MAX:]
        if self.partial is not None and other.partial is not None:
            self.partial.merge(other.partial)


class PeriodTallies:
    """The groups of one period."""

    __slots__ = ("groups", "is_cut", "size_bytes")

    def __init__(self) -> None:
        self.groups: dict[Key, GroupTally] = {}
        #: Some groups were dropped, so the counts are lower bounds.
        self.is_cut = False
        #: The memory of the tallies that were passed to ``add``.
        self.size_bytes = 0

    def add(self, key: Key, tally: GroupTally) -> int:
        """Take ownership of a tally. Returns the change of ``size_bytes``."""
        before = self.size_bytes
        own = self.groups.setdefault(key, tally)
        if own is tally:
            self.size_bytes += own.size_bytes
            if len(self.groups) > _HELD_GROUPS_MAX:
                self._shrink(GROUPS_MAX)
        elif own.partial is None:
            own.merge(tally)
        else:
            self.size_bytes -= own.partial.size_bytes
            own.merge(tally)
            self.size_bytes += own.partial.size_bytes
        return self.size_bytes - before

    def halve(self) -> None:
        """Drop the half of the groups that has the fewest lines."""
        self._shrink(len(self.groups) // 2)

    def _shrink(self, count: int) -> None:
        self._keep(count)
        self.size_bytes = sum(tally.size_bytes for tally in self.groups.values())

    @classmethod
    def merged(
        cls, periods: Sequence["PeriodTallies"], plan: StatisticsPlan | None
    ) -> "PeriodTallies":
        """Return the sum of some periods. It shares their objects, so it is valid only until one
        of them changes."""
        if len(periods) == 1 and len(periods[0].groups) <= GROUPS_MAX:
            return periods[0]
        parts: dict[Key, list[GroupTally]] = {}
        for period in periods:
            for key, tally in period.groups.items():
                parts.setdefault(key, []).append(tally)
        result = cls()
        result.groups = {key: _sum_of(tallies, plan) for key, tallies in parts.items()}
        result.is_cut = any(period.is_cut for period in periods)
        if len(parts) > GROUPS_MAX:
            result._keep(GROUPS_MAX)
        return result

    def _keep(self, count: int) -> None:
        self.groups = dict(sorted(self.groups.items(), key=lambda item: -item[1].count)[:count])
        self.is_cut = True


def _sum_of(tallies: list[GroupTally], plan: StatisticsPlan | None) -> GroupTally:
    first = tallies[0]
    if len(tallies) == 1:
        return first
    total = GroupTally(first.labels, 0, first.first_ms, [], None if plan is None else plan.new())
    for tally in tallies:
        total.merge(tally)
    return total
