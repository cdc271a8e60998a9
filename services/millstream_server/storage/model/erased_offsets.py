"""Identifies erased records by offset and leader epoch. This module is pure.

An offset alone is not enough: an uncommitted record can be truncated, after which a later leader
gives its offset to another record.

For example, ``ErasedRun(10, 12, leader_epoch=3)`` erases the offsets 10 and 11 from a batch of
epoch 3, and nothing from a batch of epoch 4. The erasures that releases up to 0.7.0 have stored
also have *unscanned* runs of deleted offsets, which apply to their epoch and to all earlier ones.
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
    # True if the run also applies to all earlier epochs.
    is_unscanned: bool = False

    @classmethod
    def through_epoch(cls, start: int, end: int, last_epoch: int) -> "ErasedRun":
        """Return an unscanned run, for an epoch and all earlier ones."""
        return cls(start, end, last_epoch, is_unscanned=True)


class ErasedOffsets:
    """An immutable set of records of one partition."""

    def __init__(self, runs: Iterable[ErasedRun] = ()) -> None:
        # Both have sorted, disjoint runs by leader epoch.
        self._scanned: dict[int, list[ErasedRun]] = {}
        self._unscanned: dict[int, list[ErasedRun]] = {}
        for run in sorted(runs):
            by_epoch = self._unscanned if run.is_unscanned else self._scanned
            merged = by_epoch.setdefault(run.leader_epoch, [])
            if merged and run.start <= merged[-1].end:
                merged[-1] = merged[-1]._replace(end=max(run.end, merged[-1].end))
            else:
                merged.append(run)
        self._groups = [*self._scanned.values(), *self._unscanned.values()]
        #: In offset order. Only runs of different epochs, or an unscanned and another, can overlap.
        self.runs = tuple(sorted(run for group in self._groups for run in group))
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
        return any(_overlapping(group, start, end) for group in self._groups)

    def overlapping(self, start: int, end: int) -> "ErasedOffsets":
        """Return the runs that have an offset from ``start`` to before ``end``."""
        return ErasedOffsets(
            run for group in self._groups for run in _overlapping(group, start, end)
        )

    def within(self, start: int, end: int, leader_epoch: int) -> list[int]:
        """Return the erased offsets of a batch that covers ``start`` to before ``end``."""
        groups = [self._scanned.get(leader_epoch, [])]
        for last_epoch, group in self._unscanned.items():
            if leader_epoch <= last_epoch:
                groups.append(group)
        offsets: set[int] = set()
        for group in groups:
            for run in _overlapping(group, start, end):
                offsets.update(range(max(run.start, start), min(run.end, end)))
        return sorted(offsets)

    def has_unscanned(self, start: int, end: int) -> bool:
        """Return True if an unscanned run overlaps ``start`` to before ``end``."""
        groups = self._unscanned.values()
        return start < end and any(_overlapping(group, start, end) for group in groups)


def _overlapping(runs: list[ErasedRun], start: int, end: int) -> list[ErasedRun]:
    first = bisect_right(runs, start, key=lambda run: run.end)
    return runs[first : bisect_right(runs, end - 1, key=lambda run: run.start)]


NO_OFFSETS = ErasedOffsets()


class ConfirmedErasure(Struct, frozen=True):
    """The records of one confirmed erasure. Erasures are numbered from 1."""

    number: int
    partitions: Mapping[PartitionId, ErasedOffsets]


def erased_in(
    erasures: Iterable[ConfirmedErasure], topic_id: bytes, partition: int, after: int = 0
) -> ErasedOffsets:
    """Return the records of a partition that the erasures with numbers above ``after`` remove."""
    key = (topic_id, partition)
    return ErasedOffsets(
        run
        for erasure in erasures
        if erasure.number > after and key in erasure.partitions
        for run in erasure.partitions[key].runs
    )
