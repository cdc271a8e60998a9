"""Identifies erased records by offset and leader epoch. This module is pure.

An offset alone is not enough: an uncommitted record can be truncated, after which a later leader
gives its offset to another record.
"""

from bisect import bisect_right
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec import Struct

#: A topic id and a partition number.
PartitionId = tuple[bytes, int]
_SET_ASIDE_SUFFIX = b"/set-aside"


def set_aside_id(topic_id: bytes, partition: int) -> PartitionId:
    """Return the id under which an erasure names records only for a partition's set-aside segments.
    After a rollback, the log may have other records with the same offsets and leader epochs."""
    return topic_id + _SET_ASIDE_SUFFIX, partition


def is_set_aside_id(topic_id: bytes) -> bool:
    """Return True if an erasure's topic id comes from ``set_aside_id``."""
    return topic_id.endswith(_SET_ASIDE_SUFFIX)


class ErasedRun(NamedTuple):
    """Consecutive offsets of one leader epoch. ``end`` is exclusive."""

    start: int
    end: int
    leader_epoch: int

    @classmethod
    def through_epoch(cls, start: int, end: int, last_epoch: int) -> "ErasedRun":
        """Return a run for an epoch and all earlier ones. Its ``leader_epoch`` is negative."""
        return cls(start, end, ~last_epoch)


class ErasedOffsets:
    """An immutable set of records of one partition."""

    def __init__(self, runs: Iterable[ErasedRun] = ()) -> None:
        self._by_epoch: dict[int, list[ErasedRun]] = {}
        for run in sorted(runs):
            merged = self._by_epoch.setdefault(run.leader_epoch, [])
            if merged and run.start <= merged[-1].end:
                merged[-1] = merged[-1]._replace(end=max(run.end, merged[-1].end))
            else:
                merged.append(run)
        self._last_epochs = [~epoch for epoch in self._by_epoch if epoch < 0]
        #: In offset order. Only runs of different epochs can overlap.
        self.runs = tuple(sorted(run for merged in self._by_epoch.values() for run in merged))
        self.count = sum(run.end - run.start for run in self.runs)

    @classmethod
    def of_records(cls, records: Iterable[tuple[int, int]]) -> "ErasedOffsets":
        """Return the set of these pairs of offset and leader epoch."""
        return cls(ErasedRun(offset, offset + 1, epoch) for offset, epoch in records)

    def __bool__(self) -> bool:
        return bool(self.runs)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ErasedOffsets) and self.runs == other.runs

    def __hash__(self) -> int:
        return hash(self.runs)

    def __or__(self, other: "ErasedOffsets") -> "ErasedOffsets":
        return ErasedOffsets(self.runs + other.runs)

    def overlaps(self, start: int, end: int) -> bool:
        """Return True if an offset from ``start`` to before ``end`` is erased in any epoch."""
        return any(_overlapping(runs, start, end) for runs in self._by_epoch.values())

    def overlapping(self, start: int, end: int) -> "ErasedOffsets":
        """Return the runs that have an offset from ``start`` to before ``end``."""
        return ErasedOffsets(
            run for runs in self._by_epoch.values() for run in _overlapping(runs, start, end)
        )

    def within(self, start: int, end: int, leader_epoch: int) -> list[int]:
        """Return the erased offsets of a batch that covers ``start`` to before ``end``."""
        offsets: set[int] = set()
        for epoch in (leader_epoch, *(~last for last in self._last_epochs if leader_epoch <= last)):
            for run in _overlapping(self._by_epoch.get(epoch, []), start, end):
                offsets.update(range(max(run.start, start), min(run.end, end)))
        return sorted(offsets)

    def has_unscanned(self, start: int, end: int) -> bool:
        """Return True if a run of ``through_epoch`` overlaps ``start`` to before ``end``."""
        runs = (self._by_epoch[~last] for last in self._last_epochs)
        return start < end and any(_overlapping(each, start, end) for each in runs)


def _overlapping(runs: list[ErasedRun], start: int, end: int) -> list[ErasedRun]:
    first = bisect_right(runs, start, key=lambda run: run.end)
    return runs[first : bisect_right(runs, end - 1, key=lambda run: run.start)]


NO_OFFSETS = ErasedOffsets()


class Erasure(Struct, frozen=True):
    """The records of one confirmed erasure. Erasures are numbered from 1."""

    number: int
    partitions: Mapping[PartitionId, ErasedOffsets]


def erased_in(
    erasures: Iterable[Erasure], topic_id: bytes, partition: int, after: int = 0
) -> ErasedOffsets:
    """Return the records of a partition that the erasures with numbers above ``after`` remove."""
    key = (topic_id, partition)
    return ErasedOffsets(
        run
        for erasure in erasures
        if erasure.number > after and key in erasure.partitions
        for run in erasure.partitions[key].runs
    )
