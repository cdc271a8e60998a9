"""Remembers when transactions last committed in each partition. This module does no I/O.

A backup can leave out an unavailable partition only if no recent transaction includes it.
"""

from millstream_metadata.clock.timeline import went_back
from millstream_server.coordinator.transactions.records import (
    Partition,
    Transaction,
    TransactionPhase,
)

# Deleted topics would otherwise accumulate.
_PARTITIONS_MAX = 10_000


class CommitTimes:
    """Upper bounds for the wall-clock times of one shard's commit decisions."""

    def __init__(self) -> None:
        self.by_partition: dict[Partition, int] = {}
        #: For transactions with the offsets of a group.
        self.offsets_ms = 0
        #: For transactions whose partitions are unknown.
        self.unknown_ms = 0

    def note(self, before: Transaction | None, after: Transaction) -> None:
        """Note the next stored state of a transactional id."""
        time_ms = after.updated_ms
        decided_count = before.number - (before.phase is TransactionPhase.ONGOING) if before else 0
        if after.number - after.is_active > decided_count:  # Compaction has removed a decision.
            self.unknown_ms = _later(self.unknown_ms, time_ms)
        if after.phase is not TransactionPhase.PREPARE_COMMIT:
            return
        if after.group_ids:
            self.offsets_ms = _later(self.offsets_ms, time_ms)
        for partition in after.partitions:
            self.by_partition[partition] = _later(self.by_partition.get(partition, 0), time_ms)
        if len(self.by_partition) > _PARTITIONS_MAX:
            self.unknown_ms = _later(max(self.unknown_ms, *self.by_partition.values()), time_ms)
            self.by_partition.clear()


def _later(known_ms: int, next_ms: int) -> int:
    """After a jump back of the clock, the lower reading is the later one."""
    return next_ms if went_back(known_ms, next_ms) else max(known_ms, next_ms)
