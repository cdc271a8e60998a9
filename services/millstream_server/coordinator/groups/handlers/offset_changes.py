"""Emits the records that change a committed offset and discard the pending offsets before it.

The newest change of an offset wins, as in Kafka. So a transaction that commits later does not undo
a reset, a deletion or a commit that arrived after the transaction had added its offset.

The tombstones of the pending offsets come last. If the log ends before them, the change was never
acknowledged, and it counts as older than the pending offsets.
"""

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from millstream_server.coordinator.groups.state.changes import GroupResultBuilder
from millstream_server.coordinator.groups.state.committed_offsets import end_of
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    CommittedOffset,
    CommittedOffsetRecord,
    Partition,
    PendingOffset,
    PendingOffsetRecord,
)


def store_offset(
    group_id: str,
    partition: Partition,
    known: CommittedOffset | None,
    committed: CommittedOffset | None,
    changes: GroupResultBuilder,
) -> None:
    """Replace the offset ``known`` with ``committed``, which continues its lifetime."""
    if known is not None and committed is not None:
        since_ms = max(0, committed.commit_timestamp_ms - known.commit_timestamp_ms)
        committed = replace(committed, lifetime_ms=known.lifetime_ms + since_ms)
    changes.emit(CommittedOffsetRecord(group_id, *partition, committed))


def discard_pending(
    group: ConsumerGroup,
    partition: Partition,
    changes: GroupResultBuilder,
    is_outdated: Callable[[PendingOffset], bool] = lambda _: True,
) -> None:
    """Discard the outdated pending offsets of a partition."""
    for producer_id, pending in sorted(group.pending_offsets.of_partition(partition).items()):
        if is_outdated(pending):
            changes.emit(PendingOffsetRecord(group.group_id, *partition, producer_id, None))


def covers(committed: CommittedOffset | None, pending: PendingOffset) -> bool:
    """Return True if a committed offset has reached a pending offset. A commit that can only
    advance the offset discards only such pending offsets."""
    return committed is not None and end_of(pending.position) <= committed.offset


def delete_offsets(
    group: ConsumerGroup, partitions: Iterable[Partition], changes: GroupResultBuilder
) -> None:
    """Delete the committed and the pending offsets of these partitions."""
    for partition in partitions:
        if partition in group.committed_offsets:
            changes.emit(CommittedOffsetRecord(group.group_id, *partition, None))
        discard_pending(group, partition, changes)


def partitions_with_offsets(group: ConsumerGroup) -> list[Partition]:
    """Return the partitions that have a committed or a pending offset."""
    return list(dict.fromkeys((*group.committed_offsets, *group.pending_offsets.partitions)))
