"""Decides which offsets a scan reads, and which ones it has not seen.

Set-aside segments need care, because a rollback repeats offsets and leader epochs. Suppose that
such a segment has a match at offset 50 in epoch 2, and that the log has an innocent record with the
same numbers. ``divide_set_aside`` keeps that match apart, so it is erased only from the segment.
"""

from collections.abc import Callable, Iterable, Sequence

from millstream_server.storage.model.aborted import AbortedIndex
from millstream_server.storage.model.erased_offsets import ErasedOffsets, ErasedRun
from millstream_server.storage.model.offset_ranges import OffsetRange, uncovered

# Scanning this many offsets between two wanted ranges is cheaper than another read.
_BRIDGED_OFFSETS = 4096


def bridged(ranges: Iterable[OffsetRange]) -> list[OffsetRange]:
    """Return few ascending ranges that include the given ones."""
    merged: list[OffsetRange] = []
    for each in sorted(ranges, key=lambda each: each.start):
        if merged and each.start <= merged[-1].stop + _BRIDGED_OFFSETS:
            merged[-1] = OffsetRange(merged[-1].start, max(each.stop, merged[-1].stop))
        else:
            merged.append(each)
    return merged


def intersections(offsets: OffsetRange, ranges: Sequence[OffsetRange] | None) -> list[OffsetRange]:
    """Return the parts of some offsets that lie in the ranges. None stands for all offsets."""
    parts = (
        OffsetRange(max(offsets.start, each.start), min(offsets.stop, each.stop))
        for each in ([offsets] if ranges is None else ranges)
    )
    return [part for part in parts if part]


def aborted_offsets(index: AbortedIndex, offsets: OffsetRange) -> list[OffsetRange]:
    """Return few ranges that include the aborted records among some offsets."""
    transactions = index.between(offsets.start, offsets.stop)
    ranges = [OffsetRange(each.first_offset, each.marker_offset) for each in transactions]
    return bridged(intersections(offsets, ranges))


def unscanned_offsets(
    deleted: Iterable[OffsetRange], covered: Sequence[OffsetRange]
) -> list[OffsetRange]:
    """Return the deleted offsets that no entry of a backup has covered. Both are ascending."""
    return [part for each in deleted for part in uncovered(each, intersections(each, covered))]


def names_other_records(
    runs: Iterable[ErasedRun],
    log_offsets: OffsetRange,
    epoch_of: Callable[[int], int | None],
    own: ErasedOffsets,
) -> bool:
    """Return True if erasing set-aside records would also erase records of the log that are not
    among its ``own`` matches."""
    return any(
        epoch_of(offset) == run.leader_epoch
        and not own.within(offset, offset + 1, run.leader_epoch)
        for run in runs
        for offset in range(max(run.start, log_offsets.start), min(run.end, log_offsets.stop))
    )


def divide_set_aside(
    runs: Iterable[ErasedRun],
    log_offsets: OffsetRange,
    epoch_of: Callable[[int], int | None],
    own: ErasedOffsets,
    leader_epoch: int,
) -> tuple[ErasedOffsets, ErasedOffsets]:
    """Return the set-aside matches that may be erased everywhere, and those that may be erased only
    from set-aside segments, because the log has, had or may get other records in their place."""
    shared: list[ErasedRun] = []
    apart: list[ErasedRun] = []
    for run in runs:
        was_trimmed = run.start < log_offsets.start and not own.overlaps(run.start, run.end)
        may_be_written = run.end > log_offsets.stop and run.leader_epoch >= leader_epoch
        if was_trimmed or may_be_written or names_other_records([run], log_offsets, epoch_of, own):
            apart.append(run)
        else:
            shared.append(run)
    return ErasedOffsets(shared), ErasedOffsets(apart)
