"""The log of one partition replica as the event loop sees it: the appends in flight, the offsets
that they get, and the state of their producers. ``LogFiles`` is the part that is on the disk.
"""

from collections.abc import Callable, Sequence
from functools import partial

from millstream.record import BatchHeader
from millstream_server.storage.checkpoints.producer_snapshot import decode_snapshot, encode_snapshot
from millstream_server.storage.compaction.compaction import Compaction, CompactionPlan, Replacement
from millstream_server.storage.log.log_files import FoundOffset, LogFiles
from millstream_server.storage.model.appends import IncomingBatch, StagedAppend, StagedBatch
from millstream_server.storage.model.config import FlushMode, LogConfig
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.errors import (
    BatchTooLargeError,
    DirectoryOfflineError,
    LogBusyError,
    MalformedAppendError,
    StaleEpochError,
    StorageError,
)
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.producers import ProducerTable, Verdict
from millstream_server.storage.model.staging import stage_as_follower, stage_as_leader

# Encoding so many takes the event loop some 30 ms, and 350 kB of a message.
_PRODUCERS_SENT_MAX = 2_000
_AFTER_ALL_MS = 1 << 63


class Log:
    """One partition's log. Created by ``LogDirectory.open`` and ``LogDirectory.create_log``.

    The headings below say which thread may call a method: "loop" = the event loop only;
    "directory" = a job on the directory's executor, see ``DirectoryWriter.run``; "any" = any
    thread.

    recovery_point ≤ synced_end_offset ≤ written_end_offset ≤ end_offset.
    """

    def __init__(self, files: LogFiles) -> None:
        self.files = files
        # Offset of the next staged record (loop).
        self.end_offset, producers = files.written_state()
        # Producer states as of end_offset (loop).
        self.producers = producers
        # Staged appends that have neither completed nor failed (loop).
        self.in_flight = 0
        # True while ``DirectoryWriter.begin_epoch`` is running: nothing can be staged.
        self.epoch_pending = False
        # Offset below which producers were forgotten last.
        self._trimmed_at = 0
        # When each producer last appended in this leader epoch, monotonic.
        self._used_ms: dict[int, int] = {}

    # -- facts, any ------------------------------------------------------------------------------
    @property
    def key(self) -> LogKey:
        """The partition."""
        return self.files.key

    @property
    def path(self) -> str:
        """The log's folder."""
        return self.files.path

    @property
    def config(self) -> LogConfig:
        """The current settings."""
        return self.files.config

    def configure(self, config: LogConfig) -> None:
        """Replace the settings (loop). Raises ValueError."""
        config.validate()
        self.files.config = config

    @property
    def failure(self) -> StorageError | None:
        """Why the log can no longer be appended to or read; None while it can."""
        return self.files.failure

    def fail(self, error: StorageError) -> None:
        """Take this log offline. The first reason is kept."""
        self.files.fail(error)

    @property
    def start_offset(self) -> int:
        """First offset that can be read."""
        return self.files.start_offset

    @property
    def written_end_offset(self) -> int:
        """End of what is in the files, and so of what replicas can read."""
        return self.files.written_end_offset

    @property
    def synced_end_offset(self) -> int:
        """End of what is known to be on the disk."""
        return self.files.synced_end_offset

    @property
    def recovery_point(self) -> int:
        """Synced end offset that is itself durable; after a crash, recovery scans from here."""
        return self.files.recovery_point

    @property
    def epochs(self) -> EpochHistory:
        """The leader epochs of this log that are durable."""
        return self.files.epochs

    @property
    def size_bytes(self) -> int:
        """Bytes written to the segment files."""
        return self.files.segments.size_bytes

    @property
    def reserved_bytes(self) -> int:
        """Disk space that is reserved for appends."""
        return self.files.segments.active.store.reserved_bytes

    @property
    def segment_count(self) -> int:
        """Number of segment files."""
        return len(self.files.segments.all)

    def epoch_begun(self, history: EpochHistory) -> None:
        """A new leader epoch is durable. From now on, producer expiry counts from the start of this
        epoch (invariant 22)."""
        self.files.epochs = history
        self._used_ms = {}

    # -- appending, loop -------------------------------------------------------------------------
    def check_producers(self, headers: Sequence[BatchHeader], now_ms: int) -> list[Verdict]:
        """The verdicts on the batches of one request, as if they were appended one after another
        (invariant 21). ``now_ms`` is monotonic and only used for producer expiry, which counts from
        the last append or from the start of the leader epoch (invariant 22)."""
        self._trim_producers()
        ids = {header.producer_id for header in headers} - {0}
        limit = now_ms - self.config.producer_expiry_ms
        expired = [one for one in ids if self._used_ms.setdefault(one, now_ms) < limit]
        verdicts = self.producers.check_all(headers, expired)
        for producer_id in ids:
            self._used_ms[producer_id] = now_ms
            if self.producers.get(producer_id) is None:
                del self._used_ms[producer_id]
        return verdicts

    def knows_producer(self, producer_id: int, at_ms: int) -> bool:
        """True if the producer's sequences still count at that monotonic time."""
        self._trim_producers()
        silent_ms = at_ms - self._used_ms.get(producer_id, at_ms)
        expired = silent_ms > self.config.producer_expiry_ms
        return not expired and self.producers.get(producer_id) is not None

    def stage(
        self,
        batches: Sequence[IncomingBatch],
        leader_epoch: int,
        append_timestamp_ms: int,
    ) -> StagedAppend:
        """Assign offsets and update the producer states; nothing is written yet.

        Pass the append to ``DirectoryWriter.submit`` or ``write_now``, in the order of staging.
        Raises StaleEpochError unless ``leader_epoch`` is the newest epoch, BatchTooLargeError,
        LogBusyError while an epoch begins, and the log's failure.
        """
        self._check_stage(batches, leader_epoch)
        staged = stage_as_leader(
            batches,
            self.producers,
            end_offset=self.end_offset,
            synced_end_offset=self.synced_end_offset,
            leader_epoch=leader_epoch,
            append_timestamp_ms=append_timestamp_ms,
        )
        return self._staged(tuple(staged), append_timestamp_ms)

    def stage_as_follower(self, batches: Sequence[IncomingBatch]) -> StagedAppend:
        """Stage batches of one epoch from the leader, as returned by ``follower.take_frames``.
        They keep the leader's offsets. Raises StaleEpochError unless that epoch is the newest one
        of this log, MalformedAppendError unless the batches begin at its end, LogBusyError, and the
        log's failure."""
        self._check_stage(batches, batches[0].header.leader_epoch)
        if batches[0].header.base_offset != self.end_offset:
            raise MalformedAppendError(f"the batches do not begin at {self.end_offset}")
        staged = stage_as_follower(
            batches, self.producers, synced_end_offset=self.synced_end_offset
        )
        return self._staged(tuple(staged), batches[-1].header.append_timestamp_ms)

    def _check_stage(self, batches: Sequence[IncomingBatch], leader_epoch: int) -> None:
        self.files.check()
        if self.epoch_pending:
            raise LogBusyError("a new leader epoch is about to begin")
        if leader_epoch != self.epochs.latest:
            raise StaleEpochError(
                f"leader epoch {leader_epoch} is not the newest one, {self.epochs.latest}"
            )
        if not batches:
            raise ValueError("an append has at least one batch")
        for data, _ in batches:
            if len(data) > self.config.max_message_bytes:
                raise BatchTooLargeError(
                    f"batch of {len(data)} bytes is larger than {self.config.max_message_bytes}"
                )
        self._trim_producers()

    def _staged(self, staged: tuple[StagedBatch, ...], append_timestamp_ms: int) -> StagedAppend:
        base, end = staged[0].base_offset, staged[-1].next_offset
        self.end_offset = end
        self.in_flight += 1
        size = sum(batch.frame_bytes for batch in staged)
        return StagedAppend(
            self.key, self.files.generation, base, end, append_timestamp_ms, size, staged
        )

    def _trim_producers(self) -> None:
        """Drop producers whose records were deleted or compacted."""
        gone_below = max(self.start_offset, self.files.compacted.end_offset)
        if self._trimmed_at < gone_below:
            self._trimmed_at = gone_below
            silence_ms = self.config.producer_expiry_ms
            for producer_id in self.producers.forget_below(gone_below, silence_ms):
                self._used_ms.pop(producer_id, None)

    @property
    def can_write_now(self) -> bool:
        """Check this after staging: true if this append can be passed to ``write_now``, because the
        log is in page-cache mode, no sync is due and no other append is in flight."""
        return self.in_flight == 1 and not self.must_sync(self.end_offset)

    def must_sync(self, end_offset: int) -> bool:
        """True if an append that ends at this offset is complete only after a sync (any thread)."""
        config = self.files.config
        return config.flush_mode is FlushMode.FSYNC or (
            config.flush_messages is not None
            and end_offset - self.synced_end_offset >= config.flush_messages
        )

    def write_now(self, staged: StagedAppend) -> None:
        """Write an append to the page cache on the event loop. Raises the error that ``AppendDone``
        would get; then the append is undone."""
        if not self.can_write_now:
            raise LogBusyError("write_now needs page-cache mode and no other append in flight")
        error: StorageError | None
        try:
            written, error = self.files.write([staged])
        except DirectoryOfflineError as failure:
            written, error = 0, failure
        self.settle(written, error)
        if error is not None:
            raise error

    def settle(self, completed: int, error: StorageError | None) -> None:
        """Note that appends have completed. After an error, all later staged appends are undone:
        their offsets and producer states (invariant 33). No write may be running."""
        self.in_flight -= completed
        if error is not None:
            self._undo_staged()

    def _undo_staged(self) -> None:
        self.in_flight = 0
        self.end_offset, self.producers = self.files.written_state()
        self._trimmed_at = 0

    # -- reading, any ----------------------------------------------------------------------------
    def read(
        self, offset: int, bytes_max: int, end_offset: int, *, verified: bool = False
    ) -> bytes:
        """Complete frames (``0x7a`` length batch …), starting with the batch that holds ``offset``
        and ending at or below ``end_offset``: at most ``bytes_max`` bytes, but at least one batch.
        Empty if there is nothing to read below ``end_offset`` yet. The first batch may begin before
        ``offset``.

        Both checksums are verified below the recovery point and in closed segments (invariant 31),
        and everywhere if ``verified`` is set. Raises OffsetOutOfRangeError, LogDamagedError, and
        the log's failure.
        """
        return self.files.read(offset, bytes_max, end_offset, verified=verified)

    def reads_from_memory(self, offset: int) -> bool:
        """True if a read at this offset is fast enough for the event loop: its position is in
        memory and its bytes were written recently. Do all other reads on the thread pool."""
        return self.files.reads_from_memory(offset)

    def find_offset(self, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        """First record below ``end_offset`` with this timestamp or a later one; None if there is
        none. Reads a batch and may decompress it, so call it on the thread pool. Raises the same
        errors as ``read``."""
        return self.files.find_offset(timestamp_ms, end_offset)

    def find_newest(self, end_offset: int) -> FoundOffset | None:
        """First record below ``end_offset`` with the largest timestamp; None if no record has a
        time from 1970 on. Otherwise as ``find_offset``."""
        self.find_offset(_AFTER_ALL_MS, end_offset)  # closed segments load their largest times
        high_ms = max(map(self.files.newest_timestamp_ms, self.files.segments.all))
        # That record may be deleted, or not committed yet: then search, in growing steps first.
        newest, low_ms, step_ms = None, 0, 0
        while low_ms <= high_ms:
            tried_ms = max(high_ms - step_ms, (low_ms + high_ms) // 2)
            found = self.find_offset(tried_ms, end_offset)
            if found is None:
                high_ms, step_ms = tried_ms - 1, 4 * step_ms + 1
            else:
                newest, low_ms = found, max(tried_ms, found.timestamp_ms) + 1
        return newest

    # -- upkeep, directory -----------------------------------------------------------------------
    def flush(self) -> None:
        """Sync everything written so far, and save the recovery point at that offset durably.
        Raises DirectoryOfflineError."""
        self.files.flush()

    def retain(self, now_ms: int, end_offset: int) -> int:
        """Remove records by age and size, but none at or beyond ``end_offset``; roll the active
        segment if it holds records that are due. ``now_ms`` is wall time. Returns the number of
        bytes removed; if it is not 0, or while ``is_trimming``, there may be more to remove. Raises
        DiskFullError and the log's failure."""
        return self.files.retain(now_ms, end_offset)

    @property
    def is_trimming(self) -> bool:
        """True while ``retain`` shortens the oldest segment, which takes several calls."""
        return self.files.trim is not None

    def delete_before(self, offset: int) -> int:
        """Advance the start offset to ``offset``, durably, and remove the segments below it.
        Returns the new start. Raises OffsetOutOfRangeError beyond the written end."""
        return self.files.delete_before(offset)

    # -- compaction, see ``compaction.py`` ---------------------------------------------------------
    def plan_compaction(
        self, now_ms: int, end_offset: int, *, all_in_sync: bool
    ) -> CompactionPlan | None:
        """What is due of the segments that end at or below ``end_offset``; None if nothing is.
        ``now_ms`` is wall time. Unless ``all_in_sync``, tombstones stay: a replica that lacks them
        may still have what they delete. On any thread but the event loop's. Raises StorageError."""
        return self.files.plan_compaction(now_ms, end_offset, all_in_sync=all_in_sync)

    def compaction(self, plan: CompactionPlan, now_ms: int, keys_max: int) -> Compaction:
        """A compaction as planned. ``keys_max`` limits its memory: if there are more keys, it only
        goes as far as they suffice."""
        return self.files.compaction(plan, now_ms, keys_max)

    def compact_some(self, compaction: Compaction) -> Replacement | None:
        """Do the next part, on any thread but the event loop's. A segment that is returned must be
        given to ``replace_segments`` before the next call. Raises LogChangedError if records were
        deleted there meanwhile, DiskFullError and the log's failure."""
        return self.files.compact_some(compaction)

    def replace_segments(self, done: Replacement) -> bool:
        """Put a compacted segment in place, durably (directory). False if the log has changed there
        meanwhile; then the compaction cannot go on."""
        return self.files.replace_segments(done)

    def note_compacted(self, compaction: Compaction) -> None:
        """Save how far the log is compacted, at the end of a compaction (directory)."""
        self.files.note_compacted(compaction)

    # -- cutting, directory ------------------------------------------------------------------------
    def truncate_to(self, offset: int) -> int:
        """Cut the log at the batch boundary at or below ``offset``, durably (invariant 15). Returns
        the new end. Raises LogBusyError while appends are in flight."""
        return self._cut(self.files.truncate_to, offset)

    def producers_before(self, offset: int) -> bytes:
        """A snapshot of what producers had sent last before an offset (loop); empty if there were
        none."""
        producers = self.producers.before(offset).newest(_PRODUCERS_SENT_MAX)
        return encode_snapshot(producers) if len(producers) else b""

    def restart(self, offset: int, producers: bytes = b"") -> int:
        """Remove all records, durably, and start again at an offset at or beyond the end, because
        the leader has deleted the records that would come next (KAFKA-9491). An empty log may start
        at any offset. ``producers``: a snapshot of what was sent before that. Returns the new end.
        Raises LogBusyError while appends are in flight."""
        table = decode_snapshot(producers) if producers else ProducerTable()
        return self._cut(partial(self.files.restart, producers=table), offset)

    def _cut(self, cut: Callable[[int], int], offset: int) -> int:
        self.files.check()
        if self.in_flight:
            raise LogBusyError(f"{self.in_flight} appends are in flight")
        generation = self.files.generation
        try:
            return cut(offset)
        finally:
            if self.files.generation != generation:  # it was cut, even if a later step failed
                self._undo_staged()
