"""Decides what a partition's backup needs, without I/O."""

from collections.abc import Sequence

from msgspec import Struct

from millstream_metadata.archive import ArchivePointer
from millstream_metadata.clock.timeline import Timeline
from millstream_metadata.image import SHARE_GROUPS_TOPIC
from millstream_server.archive.backup_objects.manifest import (
    BackupManifest,
    LogTrim,
    OpenTransaction,
)
from millstream_server.archive.backup_objects.point import PartitionBackup
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.backup.source import CapturedLogState
from millstream_server.storage.checkpoints.producer_snapshot import decode_snapshot
from millstream_server.storage.model.epochs import EpochHistory, EpochStart
from millstream_server.storage.model.erased_offsets import (
    ConfirmedErasure,
    ErasedOffsets,
    erased_in,
)

_TRIMS_PER_RETENTION = 64
_RECOPY_INTERVAL_MS_MIN = 24 * 60 * 60 * 1000
# No erasure reaches the queues' state, in which release 0.7.0 stored the workers' errors.
_QUEUE_STATE_RECOPY_INTERVAL_MS = 60 * 60 * 1000


class BackupLimits(Struct, frozen=True):
    """The sizes of a backup's objects."""

    # Of the batches, before compression.
    chunk_bytes: int = 4 * 1024 * 1024
    manifest_entries: int = 64
    page_entries: int = 1024
    # Fewer chunks than this are not merged. With the default timers, the archive's segments replace
    # the chunks of a tiered topic within eleven rounds, so an earlier merge would be wasted.
    merged_chunks: int = 16


class CopyPlan(Struct, frozen=True, kw_only=True):
    """The circumstances of one partition's copy."""

    # Of the point that will refer to the result.
    sequence: int
    now: Timeline
    # How long deleted records stay in the backup.
    retention_ms: int
    # All erasures of the cluster.
    erasures: Sequence[ConfirmedErasure] = ()
    # The partition's manifest in the archive, if the backup has the archive's root.
    archive: ArchivePointer | None = None
    # False if the result must have no new references to the archive's objects.
    may_share: bool = True
    # The names of the partition's objects that are known to be missing or corrupt.
    lost: frozenset[str] = frozenset()
    # True if the topic no longer exists, so that no later copy can replace lost entries.
    is_deleted: bool = False
    # A copy may return a partial result after it has added this many bytes of records.
    step_bytes: int | None = None
    limits: BackupLimits = BackupLimits()

    def erased(self, folder: PartitionFolder, after: int = 0) -> ErasedOffsets:
        """Return a partition's records in the erasures with numbers above ``after``."""
        return erased_in(self.erasures, folder.topic_id, folder.partition, after)

    def last_erasure(self, previous: PartitionBackup | None) -> int:
        """Return the number of the last erasure that the result includes."""
        return max([previous.erasure if previous else 0, *(each.number for each in self.erasures)])

    def has_expired(self, deleted_ms: int | None) -> bool:
        """Return True if records that were deleted at this time must leave the backup."""
        return deleted_ms is not None and self.now.age_ms(deleted_ms) >= self.retention_ms

    def is_current(
        self, folder: PartitionFolder, backup: PartitionBackup, state: CapturedLogState | None
    ) -> bool:
        """Return True if a manifest needs no change."""
        if self.lost or backup.is_partial:
            return False
        if self.has_expired(backup.trimmed_ms) or self.erased(folder, backup.erasure):
            return False
        if state is None:
            return True
        last_epoch = EpochHistory(state.epochs).epoch_of(state.end_offset - 1)
        return (
            state.end_offset == backup.end_offset
            and state.log_start_offset <= backup.log_start_offset
            and last_epoch in (None, backup.last_epoch)
            and not self.may_share_more(backup.archive_head)
            and not self.needs_recopy(folder, backup, state)
        )

    def may_share_more(self, shared_head: str) -> bool:
        """Return True if sharing is allowed, and the archive has changed since this head."""
        return self.may_share and self.archive is not None and self.archive.head != shared_head

    def needs_recopy(
        self, folder: PartitionFolder, backup: PartitionBackup, state: CapturedLogState
    ) -> bool:
        """Return True if the backup has too many records that compaction has removed from the log,
        or has kept some for too long."""
        if not state.is_compacted:  # An erasure would miss the records that only the backup has.
            return backup.recopied_ms is not None
        if backup.recopied_ms is None:
            return True
        excess_bytes = backup.live_bytes - state.size_bytes
        interval_ms = max(self.retention_ms, _RECOPY_INTERVAL_MS_MIN)
        if folder.topic == SHARE_GROUPS_TOPIC:
            interval_ms = _QUEUE_STATE_RECOPY_INTERVAL_MS
        is_old = self.now.age_ms(backup.recopied_ms) >= interval_ms
        tolerated_bytes = 0 if is_old else max(state.size_bytes, self.limits.chunk_bytes)
        return excess_bytes > tolerated_bytes

    def with_trim(self, trims: Sequence[LogTrim], offset: int) -> list[LogTrim]:
        """Add a new log start offset. Frequent trims are joined, which delays their expiry."""
        step_ms = self.retention_ms // _TRIMS_PER_RETENTION
        is_frequent = len(trims) > 1 and self.now.age_ms(trims[-2].time_ms) < step_ms
        kept = trims[:-1] if is_frequent else trims
        return [*kept, LogTrim(offset, self.now.wall_ms)]


def agreeing_end(manifest: BackupManifest, state: CapturedLogState) -> int:
    """Return the offset from which a manifest's records differ from the log's (KIP-101)."""
    start = max(manifest.log_start_offset, state.log_start_offset)
    end = min(manifest.end_offset, state.end_offset)
    backup_epochs = EpochHistory(manifest.epochs)
    log_epochs = EpochHistory(state.epochs)
    borders = {start, *(entry.start_offset for entry in (*manifest.epochs, *state.epochs))}
    differing = [
        offset
        for offset in borders
        if start <= offset < end and backup_epochs.epoch_of(offset) != log_epochs.epoch_of(offset)
    ]
    # Deleted records cannot be compared, but none precedes a record of an earlier epoch.
    first_epoch = log_epochs.epoch_of(start)
    if first_epoch is not None:
        differing += [at for epoch, at in manifest.epochs if at < start and epoch > first_epoch]
    return min([end, *differing])


def joined_epochs(
    old: Sequence[EpochStart], new: Sequence[EpochStart], border_offset: int
) -> tuple[EpochStart, ...]:
    """Return the old epochs below an offset, and the new ones from there on."""
    later = EpochHistory(new)
    later.truncate_start(border_offset)
    earlier = [
        entry
        for entry in old
        if entry.start_offset < border_offset and (not new or entry.epoch <= later.entries[0].epoch)
    ]
    return EpochHistory([*earlier, *later.entries]).entries


def open_transactions(state: CapturedLogState) -> tuple[OpenTransaction, ...]:
    """Return the transactions that have no marker below a captured log's end offset."""
    if not state.producers:
        return ()
    return tuple(
        OpenTransaction(producer_id, producer.open.start_offset)
        for producer_id, producer in decode_snapshot(state.producers).producers
        if producer.open is not None
    )


def mergeable_count(sizes: Sequence[int], limits: BackupLimits) -> int:
    """Return how many of the last chunks to merge. A merge at least triples its largest source, so
    each record is uploaded only a few times."""
    for count in range(len(sizes), limits.merged_chunks - 1, -1):
        newest = sizes[-count:]
        if 3 * max(newest) <= sum(newest) <= limits.chunk_bytes:
            return count
    return 0
