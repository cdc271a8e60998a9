"""The log of one partition replica, as the broker uses it.

``Log`` adds to ``LogFiles`` the state that belongs to the event loop: the appends in flight, their
offsets and their producer state. It delegates file operations to the other modules of this package.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from millstream.record import BatchHeader
from millstream.record.batch import (
    ATTRIBUTE_KAFKA,
    ATTRIBUTE_TRANSACTIONAL,
    BROKER_BYTES,
    broker_head,
    frame_prefix,
    replica_head,
)
from millstream_metadata.clock.timeline import Timeline
from millstream_server.storage.checkpoints.folder_checkpoints import (
    KAFKA_FORMAT,
    TRANSACTIONS_FORMAT,
)
from millstream_server.storage.checkpoints.producer_snapshot import decode_snapshot, encode_snapshot
from millstream_server.storage.compaction.compaction import Compaction, CompactionPlan, Replacement
from millstream_server.storage.log.append_times import AppendTimes
from millstream_server.storage.log.chunks import ChunkFinder, Location
from millstream_server.storage.log.log_cleaner import LogCleaner
from millstream_server.storage.log.log_files import DirectoryParts, LogFiles, LogState
from millstream_server.storage.log.log_reader import LogReader
from millstream_server.storage.log.log_retention import LogRetention
from millstream_server.storage.log.log_sealer import LogSealer
from millstream_server.storage.log.log_truncation import LogTruncation
from millstream_server.storage.log.log_writer import LogWriter
from millstream_server.storage.log.recent import BatchesByOffset, join_recent
from millstream_server.storage.log.timestamp_search import (
    FoundOffset,
    SearchProgress,
    TimestampSearch,
)
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.appends import IncomingBatch, StagedAppend, StagedBatch
from millstream_server.storage.model.config import FlushMode, LogConfig
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.errors import (
    BatchTooLargeError,
    LogBusyError,
    MalformedAppendError,
    StaleEpochError,
)
from millstream_server.storage.model.evicted import EvictedPart
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.markers import is_marker
from millstream_server.storage.model.producers import APPEND, ProducerState, SequenceVerdict
from millstream_server.storage.model.retention import ExpiredPart
from millstream_server.storage.model.run import BatchRun
from millstream_server.storage.model.snapshot import ProducerSnapshot, aborted_by
from millstream_server.storage.model.unstable import UnstableTransactions

# Encoding this many producers blocks the event loop for about 30 ms and adds 350 kB to a message.
_PRODUCERS_SENT_MAX = 2_000
_FSYNC = FlushMode.FSYNC


class Log(LogFiles):
    """The log of one partition. ``LogDirectory.open`` and ``LogDirectory.create_log`` create it.

    The section headings below name the thread that may call a method. "Writer thread" means a
    job on the log directory's executor (see ``DirectoryWriter.run``).

    recovery_point ≤ synced_end_offset ≤ written_end_offset ≤ end_offset.
    """

    def __init__(
        self, key: LogKey, path: str, config: LogConfig, state: LogState, parts: DirectoryParts
    ) -> None:
        super().__init__(key, path, config, state, parts)
        times = AppendTimes(path, lambda: range(self.local_start_offset, self.written_end_offset))
        self.writer = LogWriter(self)
        self._reader = LogReader(self)
        self.cleaner = LogCleaner(self, times, state.compacted)
        self.retention = LogRetention(self, self.writer, self.cleaner, times)
        self.sealer = LogSealer(self, self.writer, self.cleaner, times)
        self._truncation = LogTruncation(self, self.cleaner, times)
        # The offset that the next staged record will get. Used on the event loop.
        self.end_offset, producers = self.written_state()
        # The producer state as of ``end_offset``. Used on the event loop.
        self.producers = producers
        # The transactions that hold back the last stable offset, as of ``end_offset``.
        self.unstable = UnstableTransactions(producers)
        # The log is synced up to here in every flush mode, for example up to the last marker.
        self._must_sync_end = 0
        # The number of staged appends that have neither completed nor failed. Used on the event
        # loop.
        self.in_flight = 0
        # True while ``DirectoryWriter.begin_epoch`` is in progress. No append can be staged
        # meanwhile.
        self.epoch_pending = False
        # The offset below which expired producers were last removed.
        self._trimmed_at = 0
        # The monotonic time of each producer's last append in the current leader epoch.
        self._used_ms: dict[int, int] = {}
        # The newest batches that this log has staged as the leader.
        self._recent: BatchesByOffset = {}

    # -- state and settings: any thread -----------------------------------------------------------
    def configure(self, config: LogConfig) -> None:
        """Replace the settings. Call this on the event loop. Raises ValueError."""
        config.validate()
        self.config = config

    @property
    def size_bytes(self) -> int:
        """The total size of the segment files."""
        return self.segments.size_bytes

    @property
    def record_bytes(self) -> int:
        """The approximate size of the batches that readers receive. It exceeds ``size_bytes`` if
        segments are sealed."""
        return self.segments.record_bytes

    @property
    def reserved_bytes(self) -> int:
        """The disk space that is preallocated for appends."""
        return self.segments.active.store.reserved_bytes

    @property
    def segment_count(self) -> int:
        """The number of segments."""
        return len(self.segments.all)

    def stable_offset(self, high_watermark: int) -> int:
        """Return the last stable offset: the first offset of the oldest transaction that has no
        marker below the high watermark, or else the high watermark. If the start of that
        transaction was deleted, the log start offset takes its place."""
        oldest = self.unstable.oldest(high_watermark)
        if oldest is None:
            return high_watermark
        return min(high_watermark, max(oldest.start_offset, self.start_offset))

    def aborted_between(self, start_offset: int, end_offset: int) -> Sequence[AbortedTransaction]:
        """Return the aborted transactions that overlap a range of offsets, in the order of their
        markers. The result is complete below the last stable offset, unless the local log
        start offset has passed ``start_offset`` by the time this returns."""
        return self.aborted.between(start_offset, end_offset)

    def epoch_begun(self, history: EpochHistory) -> None:
        """Adopt a history whose new leader epoch is durable. From now on, producer expiry counts
        from the start of that epoch (invariant 22)."""
        self.epochs = history
        self._used_ms = {}

    # -- appending: event loop --------------------------------------------------------------------
    def check_producers(self, headers: Sequence[BatchHeader], now_ms: int) -> list[SequenceVerdict]:
        """Check the batches of one request for duplicates and sequence gaps, as if they were
        appended in order (invariant 21).

        ``now_ms`` is monotonic time. It is used only for producer expiry, which counts from the
        producer's last append or from the start of the leader epoch (invariant 22).
        """
        self.trim_producers()
        used_ms, expired = self._used_ms, []
        for header in headers:
            producer_id = header.producer_id
            if self.producers.get(producer_id) is None:
                used_ms.pop(producer_id, None)
                continue
            if now_ms - used_ms.get(producer_id, now_ms) > self.config.producer_expiry_ms:
                expired.append(producer_id)
            used_ms[producer_id] = now_ms
        verdicts = self.producers.check_all(headers, expired)
        if verdicts and verdicts[0] is not APPEND:
            recheck = partial(self.producers.recheck_trimmed, start_offset=self.start_offset)
            return list(map(recheck, headers, verdicts))
        return verdicts

    def checks_sequence(self, producer_id: int, at_ms: int) -> bool:
        """Return False if the log would accept any sequence number from a Kafka producer at the
        given monotonic time, because it knows none of the producer's batches or they have
        expired."""
        self.trim_producers()
        state = self.producers.get(producer_id)
        if state is None or not state.batches:
            return False
        silent_ms = at_ms - self._used_ms.get(producer_id, at_ms)
        return silent_ms <= self.config.producer_expiry_ms or state.open is not None

    def stage(
        self,
        batches: Sequence[IncomingBatch],
        leader_epoch: int,
        append_timestamp_ms: int,
    ) -> StagedAppend:
        """Assign offsets to the batches and update the producer state, without writing anything.

        Pass the result to ``DirectoryWriter.submit``, in the order of staging.
        Raises StaleEpochError if ``leader_epoch`` is not the latest epoch, BatchTooLargeError,
        LogBusyError while a new epoch is being saved, and the log's ``failure``.
        """
        return self._stage(batches, leader_epoch, append_timestamp_ms)

    def stage_as_follower(
        self, batches: Sequence[IncomingBatch], *, begins_segment: bool = False, sync: bool = False
    ) -> StagedAppend:
        """Stage replicated batches of one leader epoch, as returned by ``follower.take_frames``.

        The batches keep the leader's offsets. With ``sync``, they are synced in every flush mode.
        Raises StaleEpochError if their epoch is not the latest epoch of this log,
        MalformedAppendError if they do not begin at the log end offset, LogBusyError, and the log's
        ``failure``.
        """
        staged = self._stage(batches, batches[0].header.leader_epoch, None, begins_segment)
        if sync:
            self._must_sync_end = staged.end_offset
        return staged

    def _stage(
        self,
        batches: Sequence[IncomingBatch],
        leader_epoch: int,
        now_ms: int | None,
        begins_segment: bool = False,
    ) -> StagedAppend:
        """``now_ms`` is the append time on a leader, and None on a follower. Only the first 42
        bytes of a batch are rewritten. The other bytes stay as the producer sent them."""
        if self.failure:
            self.check()
        if self.epoch_pending:
            raise LogBusyError("a new leader epoch is about to begin")
        if leader_epoch != self.epochs.latest:
            raise StaleEpochError(
                f"leader epoch {leader_epoch} is not the latest leader epoch, {self.epochs.latest}"
            )
        if now_ms is None and batches[0].header.base_offset != self.end_offset:
            raise MalformedAppendError(
                f"the batches do not begin at log end offset {self.end_offset}"
            )
        if not batches:
            raise ValueError("an append must have at least one batch")
        for incoming in batches:
            if len(incoming.data) > self.config.max_message_bytes:
                raise BatchTooLargeError(
                    f"a batch of {len(incoming.data)} bytes exceeds the limit of "
                    f"{self.config.max_message_bytes} bytes"
                )
        base = end = self.end_offset
        staged, size = [], 0
        for incoming in batches:
            data, header = incoming.data, incoming.header
            if now_ms is None:
                time_ms = header.append_timestamp_ms
                head = replica_head(data, self.synced_end_offset)
            else:
                time_ms = now_ms
                head = broker_head(
                    header.crc,
                    base_offset=end,
                    leader_epoch=leader_epoch,
                    append_timestamp_ms=now_ms,
                    synced_end_offset=self.synced_end_offset,
                )
            producer_id, is_kafka = header.producer_id, header.attributes & ATTRIBUTE_KAFKA != 0
            producer = self.producers.advance(header, end, time_ms) if producer_id else None
            aborted = None
            if header.attributes & ATTRIBUTE_TRANSACTIONAL and producer is not None:
                aborted = self._stage_transactional(header, end, producer)
            batch = StagedBatch(
                end,
                end + header.last_offset_delta + 1,
                b"".join((frame_prefix(len(data)), head, memoryview(data)[BROKER_BYTES:])),
                header.max_timestamp_ms,
                time_ms,
                producer_id,
                producer,
                is_kafka,
                aborted,
            )
            if now_ms is not None:
                self.directory.recent.keep(self._recent, batch)
            if is_kafka and not self.staged_format:
                self.staged_format = KAFKA_FORMAT
            staged.append(batch)
            size += len(batch.frame)
            end = batch.next_offset
        self.end_offset = end
        self.in_flight += 1
        return StagedAppend(
            self.key, self.generation, base, end, time_ms, size, staged, begins_segment
        )

    def _stage_transactional(
        self, header: BatchHeader, base_offset: int, producer: ProducerState
    ) -> AbortedTransaction | None:
        """Record a transactional batch or a marker, and return the transaction that it aborts."""
        self.staged_format = TRANSACTIONS_FORMAT
        aborted = None
        if is_marker(header):
            self._must_sync_end = base_offset + 1
            aborted = aborted_by(header, producer)
        self.unstable.note(producer, base_offset, aborts=aborted is not None)
        return aborted

    def trim_producers(self) -> None:
        """Remove expired producers whose records were all deleted, evicted or compacted.
        ``DirectoryWriter`` calls this after each job of the log."""
        start_offset, compacted_end = self.start_offset, self.cleaner.checkpoint.end_offset
        trimmed_at = self._trimmed_at
        if trimmed_at < start_offset or trimmed_at < compacted_end or trimmed_at < self.evicted_end:
            self._trimmed_at = gone_below = max(start_offset, compacted_end, self.evicted_end)
            now = self.directory.timeline()
            silence_ms = self.config.producer_expiry_ms
            for producer_id in self.producers.forget_below(gone_below, silence_ms, now):
                self._used_ms.pop(producer_id, None)

    def forget_producers(self, expired: Mapping[int, ProducerState]) -> None:
        """Remove the producers that ``expire_producers`` has returned from the staged state."""
        self.producers.forget(expired)
        for producer_id in expired:
            self._used_ms.pop(producer_id, None)

    def must_sync(self, end_offset: int) -> bool:
        """Return True if an append that ends at this offset must be synced before it completes. Any
        thread may call this."""
        config = self.config
        if config.flush_mode is _FSYNC or self._must_sync_end > self.synced_end_offset:
            return True
        return (
            config.flush_messages is not None
            and end_offset - self.synced_end_offset >= config.flush_messages
        )

    def undo_staged(self) -> None:
        """Roll back the offsets and producer state of all appends that are not written (invariant
        33). No write may be in progress."""
        self.in_flight = 0
        self.end_offset, self.producers = self.written_state()
        self._trimmed_at = 0
        self._recent = {}
        self.unstable = UnstableTransactions(self.producers)
        self._must_sync_end = min(self._must_sync_end, self.end_offset)
        self.staged_format = 0

    # -- reading: any thread ----------------------------------------------------------------------
    def read(
        self, offset: int, bytes_max: int, end_offset: int, *, verified: bool = False
    ) -> bytes:
        """Read complete frames (``0x7a``, length, batch), starting with the batch that contains
        ``offset``.

        The result ends at or below ``end_offset``. It has at most ``bytes_max`` bytes, but always
        at least one batch. It is empty if there are no records to read below ``end_offset`` yet.
        The first batch may begin before ``offset``.

        Both checksums are verified below the recovery point and in rolled segments (invariant 31),
        and in every batch if ``verified`` is set. Raises OffsetOutOfRangeError, LogDamagedError,
        the log's ``failure``, and UnfilledError if a worker must first rebuild sealed records.
        """
        return self._reader.read(offset, bytes_max, end_offset, verified=verified)

    def read_recent(self, offset: int, bytes_max: int, end_offset: int) -> BatchRun | None:
        """Return frames that are kept in memory, within the same limits as ``read``.

        Returns None unless a kept batch begins at ``offset`` and fits. The checksums of these
        batches were verified when they arrived.
        """
        batch = self._recent.get(offset)
        if (
            batch is None
            or offset < self.recovery_point
            or offset < self.start_offset
            or offset < self.segments.all[-1].base_offset  # compaction may have changed the batch
            or self.failure is not None
        ):
            return None
        if (
            batch.next_offset == end_offset <= self.written_end_offset
            and len(batch.frame) <= bytes_max
        ):
            return BatchRun(batch.frame, offset, end_offset, batch.is_kafka, offset)
        return join_recent(
            self._recent, offset, bytes_max, min(end_offset, self.written_end_offset)
        )

    def reads_from_memory(self, offset: int) -> bool:
        """Return True if a read at this offset is fast enough for the event loop, because its file
        position is in memory and its bytes were written recently. Run all other reads on the thread
        pool."""
        return offset >= self.recovery_point and self.segments.active.knows_position(offset)

    def find_offset(
        self, timestamp_ms: int, end_offset: int, progress: SearchProgress | None = None
    ) -> FoundOffset | None:
        """Return the first record below ``end_offset`` whose timestamp is at least
        ``timestamp_ms``, or None. This reads a batch and may decompress it, so call it on the
        thread pool. Raises the same errors as ``read``. Retries should share ``progress``."""
        return TimestampSearch(self, progress).find_offset(timestamp_ms, end_offset)

    def find_newest(
        self, end_offset: int, progress: SearchProgress | None = None
    ) -> FoundOffset | None:
        """Return the first record below ``end_offset`` that has the largest timestamp, or None if
        no record has a non-negative timestamp. The thread and errors are as for ``find_offset``."""
        return TimestampSearch(self, progress).find_newest(end_offset)

    def locate(self, start_offset: int, end_offset: int, bytes_max: int) -> Location:
        """Return where a non-empty range of offsets is stored. If it takes more than ``bytes_max``
        in unsealed batches, or lies in several segments, return smaller chunks that cover it.
        The thread and errors are as for ``find_offset``."""
        return ChunkFinder(self).locate(start_offset, end_offset, bytes_max)

    def newest_ms(self) -> int | None:
        """Return an upper bound for the timestamps of the records on this disk, without I/O. Return
        None if there are none, or if a segment's timestamps are not loaded yet. Any thread."""
        return ChunkFinder(self).newest_ms(self.segments.all)

    # -- flushing and retention: writer thread ----------------------------------------------------
    def flush(self) -> None:
        """Sync all written records, advance the recovery point to their end, and save it durably.
        Raises DirectoryOfflineError."""
        self.writer.flush()

    def retain(
        self,
        now: Timeline,
        end_offset: int,
        *,
        expiry_end: int | None = None,
        by_size: bool = True,
        lasting_bytes: int | None = None,
    ) -> int:
        """Apply time-based and size-based retention, and return the number of bytes removed.

        No record at or above ``end_offset`` is deleted, and none at or above ``expiry_end`` for its
        age. The active segment is rolled if it contains records that are due for deletion. More
        records may be due if the result is not 0, or while ``is_trimming`` is true. Raises
        DiskFullError and the log's ``failure``. ``LogRetention.counted_bytes`` explains
        ``lasting_bytes``.
        """
        return self.retention.retain(
            now, end_offset, expiry_end=expiry_end, by_size=by_size, lasting_bytes=lasting_bytes
        )

    def expire_producers(self, now: Timeline, stable_offset: int) -> dict[int, ProducerState]:
        """Leave the expired producers out of later snapshots, and return them. Pass the result to
        ``forget_producers`` on the event loop."""
        _, written = self.written_state()
        expired = written.expired(now, self.config.producer_expiry_ms, stable_offset)
        with self.lock:
            self.written_producers.forget(expired)
        return expired

    def expired(self, config: LogConfig, now: Timeline) -> ExpiredPart:
        """Estimate what ``retain`` would delete with another configuration. Raises StorageError."""
        return self.retention.expired(config, now)

    @property
    def is_trimming(self) -> bool:
        """True while ``retain`` is trimming the oldest segment, which takes several calls."""
        return self.retention.trimmer.is_copying

    def delete_before(self, offset: int) -> int:
        """Durably advance the log start offset to ``offset`` and delete the segments below it.
        Returns the new log start offset. Raises OffsetOutOfRangeError if ``offset`` is above the
        written end offset."""
        return self.retention.delete_before(offset)

    # -- compaction -------------------------------------------------------------------------------
    def plan_compaction(
        self, now: Timeline, high_watermark: int, *, all_in_sync: bool
    ) -> CompactionPlan | None:
        """Plan a compaction of the segments that end at or below the last stable offset, or return
        None if none is due.

        Tombstones and markers are kept unless ``all_in_sync`` is set, because a replica that lacks
        one may still have the records that it applies to. Do not call this on the event loop.
        Raises StorageError.
        """
        end_offset = self.stable_offset(high_watermark)
        return self.cleaner.plan(now, end_offset, all_in_sync=all_in_sync)

    def compaction(self, plan: CompactionPlan, now: Timeline, keys_max: int) -> Compaction:
        """Create the compaction for a plan. ``keys_max`` limits its memory: if the log has more
        keys, only the part of the log that these keys cover is compacted."""
        return self.cleaner.begin(plan, now, keys_max)

    def compact_some(self, compaction: Compaction) -> Replacement | None:
        """Run the next step of a compaction. Do not call this on the event loop.

        If a replacement is returned, pass it to ``replace_segments`` before the next call. Raises
        LogChangedError if the records were deleted in the meantime, DiskFullError, and the log's
        ``failure``.
        """
        return self.cleaner.step(compaction)

    def replace_segments(self, done: Replacement) -> bool:
        """Durably swap in a rewritten segment, on the writer thread. Returns False if the old
        segments have changed in the meantime. The compaction cannot continue in that case."""
        return self.cleaner.replace_segments(done)

    def note_compacted(self, compaction: Compaction) -> None:
        """Save the compaction checkpoint after a compaction has finished, on the writer
        thread."""
        self.cleaner.finish(compaction)

    # -- truncation: writer thread ----------------------------------------------------------------
    def truncate_to(self, offset: int) -> int:
        """Durably truncate the log to the batch boundary at or below ``offset`` (invariant 15).
        A truncation into the evicted records empties the log. Returns the new log end offset.
        Raises LogBusyError while appends are in flight."""
        return self._truncate(partial(self._truncation.truncate_to, offset))

    def producers_before(self, offset: int) -> bytes:
        """Encode a snapshot of the producer state as of an offset. The result is empty if there
        were no producers. Call this on the event loop."""
        self.trim_producers()
        snapshot = ProducerSnapshot(self.producers, self.aborted).before(offset)
        producers = snapshot.producers.newest(_PRODUCERS_SENT_MAX)
        return encode_snapshot(ProducerSnapshot(producers)) if len(producers) else b""

    def restart(self, offset: int, producers: bytes = b"") -> int:
        """Durably delete all records and restart the log at ``offset``.

        A follower does this when the leader has already deleted the records that it needs next
        (KAFKA-9491). ``offset`` must be at or above the log end offset, unless the log is empty.
        ``producers`` is a snapshot of the producer state as of that offset. Returns the new log end
        offset. Raises LogBusyError while appends are in flight.
        """
        snapshot = decode_snapshot(producers) if producers else ProducerSnapshot()
        return self._truncate(partial(self._truncation.restart, offset, snapshot))

    def evicted_part(self) -> EvictedPart | None:
        """Describe the records that are only in the archive, if there are any. Any thread."""
        # In this order, the epochs and the time cover the offsets even while these advance.
        history, start, end = self.epochs, self.start_offset, self.evicted_end
        return EvictedPart.of(history, start, end, self.evicted_newest_ms) if start < end else None

    def skip_evicted(self, part: EvictedPart, producers: bytes) -> int:
        """Durably continue the log after the records that the leader has evicted (KIP-405).

        This log must be a prefix of the leader's, and end below the end of ``part``. The result,
        the errors and ``producers`` are as for ``restart``.
        """
        snapshot = decode_snapshot(producers) if producers else ProducerSnapshot()
        return self._truncate(partial(self._truncation.skip_evicted, part, snapshot))

    def _truncate(self, truncate: Callable[[], int]) -> int:
        self.check()
        if self.in_flight:
            raise LogBusyError(f"{self.in_flight} appends are in flight")
        generation = self.generation
        try:
            return truncate()
        finally:
            # The log was truncated, even if a later step failed.
            if self.generation != generation:
                self.undo_staged()
