"""Fetches partitions from their brokers, and buffers the records until the application polls.

The owner passes in cluster changes, received batches and broken streams. It takes out records, the
partitions whose offset must be looked up, and the requests to send.

This module does no I/O, and receives the monotonic time as ``now_ms``.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from struct import Struct
from typing import Any

from millstream._client.commit_basis import CommitBasis
from millstream._client.offsets import TopicPartition
from millstream._client.retry import DENIAL_PAUSE_MS, is_denial, pause_ms
from millstream._errors import (
    CorruptBatchError,
    LogTruncatedError,
    MillstreamError,
    OffsetOutOfRangeError,
    StorageError,
    UnsupportedCodecError,
    UnsupportedError,
)
from millstream._errors.base import MakeError
from millstream._fetch.decode import (
    BatchDamage,
    CheckSchemas,
    DecodedBatch,
    Deserializers,
    NoCodec,
    SchemaPending,
    TooNew,
    concatenate,
    decode_batch,
    decode_columns,
    decode_to_arrow,
    deserialize_records,
)
from millstream._fetch.nearest import AVOID_MS, FetchSource
from millstream._fetch.partition import (
    BufferedFailure,
    FetchedPartition,
    FetchPhase,
    OffsetAndEpoch,
    PushedBatches,
    RecordChunk,
    TypedRecords,
)
from millstream._fetch.records import ConsumerBatch, ConsumerRecord
from millstream._fetch.recycling import RecordRecycler
from millstream._fetch.response import FetchedEntry, ReceivedBatch, framed_bytes
from millstream._fetch.session import FetchLimits, FetchSession, PartitionKey
from millstream._loggers import get_logger

_log = get_logger("millstream.reach")
# The retry time of a partition that waits for the application.
NEVER_MS = 1 << 62
# Close a stream after it has been unused for this long. A short pause does not close it.
IDLE_STREAM_MS_MAX = 10_000
# Small batches are delivered together, up to this many records and this fraction of the window.
_CHUNK_RECORDS = 2_000
# Combining columns copies them, which is worthwhile only for batches with few records.
_COMBINED_COLUMNS_RECORDS = 500
# A typed topic's values are decoded in steps of this many. Decoding a whole batch would stall the
# event loop, and keep so many objects alive that the garbage collector scans them repeatedly.
_TYPED_CHUNK_RECORDS = 250
_CHUNK_WINDOW_PART = 1 / 16
# The base offset, leader epoch and last offset delta in the canonical header (record.proto).
_PLACE_IN_LOG = Struct("<15xQxI20xI")


DecodeColumns = Callable[..., tuple[Any, int, int, int]]
# Takes a topic id, a partition and a node to avoid. Returns the replica to read from, or None if
# the partition has no leader.
FindSource = Callable[[bytes, int, int | None], FetchSource | None]


class Fetcher:
    """The partitions that a consumer reads, and the streams to their brokers."""

    def __init__(
        self,
        limits: FetchLimits,
        make_error: MakeError,
        *,
        check_crcs: bool = True,
        backoff_ms: int = 100,
        deserializers: Deserializers | None = None,
    ) -> None:
        self.partitions: dict[TopicPartition, FetchedPartition] = {}
        self.sessions: dict[int, FetchSession] = {}
        # True if `assign_streams` or `take_out_of_range` may have something to do.
        self.changed = False
        # True if a session may have credit to grant.
        self.credit_due = False
        # False if the application prefers an error to waiting for a disk or the archive.
        self.retries_storage_errors = True
        # Receives the error of a denied partition, and the time.
        self.on_denied: Callable[[MillstreamError, int], None] = lambda error, now_ms: None
        # By typed topic. They apply even while the deserializers are off, because ``process`` must
        # not mistake a missing schema for a bad record.
        self.schema_checks: dict[str, CheckSchemas] = {}
        self._by_key: dict[PartitionKey, FetchedPartition] = {}
        self._limits = limits
        # No further batch is added to a delivery once its uncompressed payloads have this size.
        self.delivery_bytes = int(limits.window_bytes * _CHUNK_WINDOW_PART)
        self.recycler = RecordRecycler(2 * limits.window_bytes)
        self._backoff_ms = backoff_ms
        self._token = 0
        # The partitions that may have records to deliver.
        self.ready: deque[FetchedPartition] = deque()
        # For each node, when to reopen its stream, and the number of attempts since its last
        # response.
        self._node_retry: dict[int, tuple[int, int]] = {}
        self._idle_since: dict[int, int] = {}
        self._deserializers = deserializers or Deserializers()
        self._make_error = make_error
        self._check_crcs = check_crcs
        self._out_of_range: list[tuple[FetchedPartition, OffsetOutOfRangeError]] = []

    # --- assigned partitions ------------------------------------------------------------------

    def assign(self, name: TopicPartition, topic_id: bytes) -> FetchedPartition:
        """Add a partition. It is fetched once both its position and its topic id are known."""
        partition = FetchedPartition(name, topic_id)
        self.partitions[name] = partition
        self._by_key[partition.key] = partition
        return partition

    def set_topic_id(self, partition: FetchedPartition, topic_id: bytes) -> None:
        """Set the topic id when it becomes known, or when the topic was recreated."""
        self._take_off_stream(partition)
        self._by_key.pop(partition.key, None)
        if partition.topic_id:
            partition.basis = CommitBasis()
        partition.topic_id = topic_id
        # The committed offset belonged to the deleted topic.
        partition.committed = partition.sent = partition.origin = None
        self._by_key[partition.key] = partition

    def unassign(self, name: TopicPartition) -> None:
        """Remove a partition and its buffered records."""
        partition = self.partitions.pop(name)
        if self._by_key.get(partition.key) is partition:
            del self._by_key[partition.key]
        partition.revoked = True
        self._take_off_stream(partition)
        partition.drop_buffer()

    def seek(self, partition: FetchedPartition, position: OffsetAndEpoch | None) -> None:
        """Set a partition's position. With None, the position will be looked up."""
        self._take_off_stream(partition)
        partition.drop_buffer()
        partition.set_position(position)

    def pause(self, partition: FetchedPartition) -> None:
        """Deliver no records of a partition until ``resume``. Its buffered records are kept, unless
        paused partitions would use more than half of the window."""
        partition.paused = True
        self._suspend(partition)

    def _suspend(self, partition: FetchedPartition) -> None:
        session = partition.session
        self._take_off_stream(partition)
        if session is None:
            return
        kept = sum(p.buffered_bytes() for p in self.partitions.values() if p.paused or p.held)
        if 2 * kept > self._limits.window_bytes:
            self._refetch(partition)
        for item in partition.buffer:
            if isinstance(item, PushedBatches):
                item.detach()

    def resume(self, partition: FetchedPartition) -> None:
        """Deliver records of a paused partition again."""
        partition.paused = False
        self._queue(partition)

    def hold(self, chunk: RecordChunk) -> None:
        """Put a delivered record back, and deliver nothing of its partition until ``release``,
        ``skip_held`` or a seek. The program's own ``pause`` and ``resume`` are independent."""
        partition = chunk.partition
        partition.position, partition.held = partition.processed, chunk
        self.put_back(partition, chunk)
        self._suspend(partition)

    def release(self, partition: FetchedPartition) -> None:
        """Deliver the held record again, before the records of other partitions."""
        partition.held = None
        self.changed = True
        if partition.buffer and partition.deliverable:
            if partition.queued:
                self.ready.remove(partition)
            partition.queued = True
            self.ready.appendleft(partition)

    def skip_held(self, partition: FetchedPartition) -> None:
        """Count the held record as processed, and deliver the records after it."""
        chunk, partition.held = partition.held, None
        assert chunk is not None
        partition.position = partition.processed = chunk.next_position
        if partition.buffer:  # It begins with the record, unless it was dropped to free the window.
            partition.buffer.popleft()
        else:
            partition.fetched = partition.position
        self.changed = True
        self._queue(partition)

    def use_deserializers(self, deserializers: Deserializers) -> None:
        """Replace the deserializers, also for the records that are already buffered."""
        if deserializers != self._deserializers:
            self._deserializers = deserializers
            for partition in self.partitions.values():
                self._refetch(partition)
                if partition.failure and not isinstance(partition.failure, MillstreamError):
                    self.seek(partition, partition.position)  # The former deserializer has failed.

    def schemas_changed(self) -> None:
        """Let the partitions that wait for a schema check their next records again."""
        for partition in self.partitions.values():
            if partition.awaits_schema:
                partition.awaits_schema = False
                self._queue(partition)

    def refetch_unprocessed(self) -> None:
        """Drop all buffered records, and continue after the processed ones."""
        self.ready.clear()
        for partition in self.partitions.values():
            partition.queued = False
            if partition.phase is FetchPhase.FETCHING:
                self.seek(partition, partition.processed)

    def _refetch(self, partition: FetchedPartition) -> None:
        """Drop the buffered records and fetch them again later."""
        self._take_off_stream(partition)
        partition.drop_buffer()
        partition.fetched = partition.position
        if partition.retry_at_ms == NEVER_MS:  # The buffer had an error, which will be fetched too.
            partition.retry_at_ms = 0

    def _take_off_stream(self, partition: FetchedPartition) -> None:
        session = partition.session
        if session is not None:
            if session.tokens.get(partition.key) == partition.token:
                session.remove(partition.key)
            partition.session = None
        partition.token = 0
        self.changed = True

    # --- streams --------------------------------------------------------------------------------

    def assign_streams(self, now_ms: int, find_source: FindSource) -> None:
        """Add every partition that should be read to the stream of its broker."""
        for partition in self.partitions.values():
            if partition.needs_stream and partition.retry_at_ms <= now_ms:
                self._assign_stream(partition, now_ms, find_source)
        for session in self.sessions.values():
            if session.tokens:
                self._idle_since.pop(session.node_id, None)
            else:
                self._idle_since.setdefault(session.node_id, now_ms)

    def _assign_stream(
        self, partition: FetchedPartition, now_ms: int, find_source: FindSource
    ) -> None:
        source = find_source(*partition.key, partition.avoided(now_ms))
        if source is None:
            self._retry_later(partition, now_ms)
            return
        retry_at_ms, _ = self._node_retry.get(source.node_id, (0, 0))
        if retry_at_ms > now_ms:
            partition.retry_at_ms = retry_at_ms
            return
        session = self.sessions.get(source.node_id)
        if session is None:
            session = self.sessions[source.node_id] = FetchSession(source.node_id, self._limits)
        assert partition.fetched is not None
        self._token += 1
        partition.token = self._token
        partition.session = session
        partition.leader_epoch = source.epoch
        position = partition.fetched
        session.add(partition.key, self._token, position.offset, position.epoch, source.epoch)

    def leaders_changed(self, now_ms: int, find_source: FindSource) -> None:
        """Remove partitions from their streams if they should now be fetched from another broker.

        ``assign_streams`` then continues at the same position.
        """
        for partition in self.partitions.values():
            if partition.session is None:
                if partition.retry_at_ms != NEVER_MS:
                    partition.retry_at_ms = 0
                continue
            source = find_source(*partition.key, partition.avoided(now_ms))
            if source is None:
                continue
            moved = source.node_id != partition.session.node_id
            if moved or source.epoch > (partition.leader_epoch or 0):
                self._take_off_stream(partition)
                partition.retry_at_ms = 0

    def opened(self, session: FetchSession, stream_id: int) -> None:
        """Record that the owner has opened a stream for a session."""
        session.opened(stream_id)

    def unopened(self) -> Iterator[FetchSession]:
        """Sessions that need a stream."""
        for session in self.sessions.values():
            if not session.is_open and session.tokens:
                yield session

    def idle_sessions(self, now_ms: int) -> list[FetchSession]:
        """Open sessions that have had no partitions for a while."""
        return [
            self.sessions[node_id]
            for node_id, since in self._idle_since.items()
            if now_ms - since >= IDLE_STREAM_MS_MAX and self.sessions[node_id].is_open
        ]

    def broken(self, session: FetchSession, now_ms: int) -> None:
        """Handle a failed stream. Its partitions are assigned to streams again after a backoff."""
        _, attempts = self._node_retry.get(session.node_id, (0, 0))
        delay_ms = self._delay_ms(attempts)
        self._node_retry[session.node_id] = (now_ms + delay_ms, attempts + 1)
        session.broken()
        for partition in self.partitions.values():
            if partition.session is session:
                partition.avoid(session.node_id, now_ms + AVOID_MS)
                partition.session = None
                partition.token = 0
                partition.retry_at_ms = now_ms + delay_ms
        self.changed = True

    def _delay_ms(self, attempts: int) -> int:
        return pause_ms(self._backoff_ms, attempts)

    def _retry_later(self, partition: FetchedPartition, now_ms: int, delay_ms: int = 0) -> None:
        partition.retry_at_ms = now_ms + max(delay_ms, self._delay_ms(partition.attempts))
        partition.attempts += 1

    def next_retry_ms(self) -> int | None:
        """Return the time at which ``assign_streams`` must next be called, or None."""
        times = [
            partition.retry_at_ms
            for partition in self.partitions.values()
            if partition.needs_stream
        ]
        return min(times, default=None)

    def _queue(self, partition: FetchedPartition) -> None:
        if partition.buffer and not partition.queued and partition.deliverable:
            partition.queued = True
            self.ready.append(partition)

    # --- received batches ------------------------------------------------------------------------

    def received(self, session: FetchSession, response: list[FetchedEntry], now_ms: int) -> None:
        """Process a response that arrived on an open session."""
        for entry, batches in response:
            size = entry.cost_bytes
            key = (entry.topic_id, entry.partition)
            session.received(size)
            partition = self._by_key.get(key)
            if (
                partition is None
                or partition.session is not session
                or entry.token != partition.token
            ):
                session.released(size)
                self.credit_due = True
                continue
            partition.high_watermark = partition.readable_end = entry.high_watermark
            if entry.HasField("last_stable_offset") and self._limits.read_committed:
                partition.readable_end = entry.last_stable_offset
            if entry.leader_epoch > (partition.leader_epoch or 0):
                partition.leader_epoch = entry.leader_epoch
            if batches:
                self._buffer(
                    partition, PushedBatches(session, deque(batches), entry.log_append_time, size)
                )
            if entry.error:
                self._failed(partition, session, entry, now_ms)
            else:
                partition.attempts, partition.denied = 0, False
                self._node_retry.pop(session.node_id, None)

    def _buffer(self, partition: FetchedPartition, push: PushedBatches) -> None:
        # The header is verified when the batch is decoded, so wrong values here only cause another
        # fetch.
        data, start, _ = push.batches[-1]
        head = data[start : start + _PLACE_IN_LOG.size].ljust(_PLACE_IN_LOG.size, b"\0")
        base_offset, epoch, last_delta = _PLACE_IN_LOG.unpack(head)
        partition.fetched = OffsetAndEpoch(base_offset + last_delta + 1, epoch)
        partition.buffer.append(push)
        self._queue(partition)

    def _failed(
        self, partition: FetchedPartition, session: FetchSession, entry: Any, now_ms: int
    ) -> None:
        session.forget(partition.key)
        partition.session = None
        partition.token = 0
        error = self._make_error(entry.error, entry.message, entry.retry)
        name = _partition_name(partition)
        error.details.setdefault("partition", name)
        if isinstance(error, LogTruncatedError) and entry.HasField("truncated_offset"):
            error.details["truncated_offset"] = str(entry.truncated_offset)
        self.changed = True
        is_unreadable = isinstance(error, StorageError)
        retries = error.retriable and (self.retries_storage_errors or not is_unreadable)
        if retries and is_unreadable and partition.unreadable_at != partition.fetched:
            partition.unreadable_at = partition.fetched
            _log.warning("fetching %s failed, and will be retried: %s", name, entry.message)
        if retries:
            partition.avoid(session.node_id, now_ms + AVOID_MS)
            self._retry_later(partition, now_ms, error.retry_after_ms)
            return
        if is_denial(error):
            error.details["resource"] = partition.name.topic  # the message may have only its id
            partition.denied = True
            self._retry_later(partition, now_ms, DENIAL_PAUSE_MS)
            self.on_denied(error, now_ms)
            return
        partition.buffer.append(BufferedFailure(error))
        # Fetch nothing until the application gets the error.
        partition.retry_at_ms = NEVER_MS
        self._queue(partition)

    # --- delivery --------------------------------------------------------------------------------

    def put_back(self, partition: FetchedPartition, chunk: RecordChunk) -> None:
        """Put the rest of a chunk back into the buffer, so that it is delivered first."""
        if self.partitions.get(partition.name) is partition and not partition.revoked:
            partition.buffer.appendleft(chunk)
            if not partition.queued and partition.deliverable:
                partition.queued = True
                self.ready.appendleft(partition)

    def next_chunk(self) -> RecordChunk | None:
        """Return the next ready records, visiting partitions round-robin, or None."""
        while self.ready:
            partition = self.ready.popleft()
            partition.queued = False
            while partition.buffer and partition.deliverable:
                chunk = self._take(partition)
                if chunk is not None:
                    if partition.buffer:
                        self._queue(partition)
                    return chunk
        return None

    def decode_ahead(self, wanted: int, current: RecordChunk | None) -> bool:
        """Decode buffered batches, without delivering them, until ``wanted`` records are ready.

        This releases their credit, so that more records can arrive than fit into the window.
        Returns True if enough records are ready, or if an error follows the ready ones.
        ``current`` is the chunk that is being delivered, whose remaining records come first.
        """
        if current is not None:
            wanted -= len(current.records) - current.delivered()
        if wanted <= 0:
            return True
        for partition in tuple(self.ready):
            start = current.next_position if current and current.partition is partition else None
            count = self._decode_ahead(partition, wanted, start)
            if count is None or count >= wanted:
                return True
            wanted -= count
        return False

    def _decode_ahead(
        self, partition: FetchedPartition, wanted: int, start: OffsetAndEpoch | None
    ) -> int | None:
        """Return the number of ready records, or None if an error follows them.

        ``start`` is where the buffer begins, or None if no undelivered records come before it.
        """
        buffer = partition.buffer
        chunks: list[RecordChunk] = []
        count = 0
        try:
            while count < wanted and buffer and partition.deliverable:
                if start is None:
                    chunk = self._take(partition)
                elif isinstance(buffer[0], BufferedFailure):
                    return None
                else:
                    chunk = self._decode_next(partition, start)
                if chunk is not None:
                    start = chunk.next_position
                    count += len(chunk.records)
                    if not (chunks and chunks[-1].extend(chunk)):
                        chunks.append(chunk)
        except (*BatchDamage, NoCodec):
            return None  # The batch stays in the buffer, and fails when the position reaches it.
        except SchemaPending:
            pass  # The records before the batch are ready.
        finally:
            buffer.extendleft(reversed(chunks))
        return count

    def _take(self, partition: FetchedPartition) -> RecordChunk | None:
        """Remove the first item of the buffer, and return its records if it has any."""
        item = partition.buffer[0]
        if isinstance(item, BufferedFailure):
            partition.buffer.popleft()
            self._fail(partition, item.error)
            return None
        assert partition.position is not None
        try:
            chunk = self._decode_next(partition, partition.position)
        except (*BatchDamage, NoCodec) as error:
            self._damaged(partition, error)
            return None
        except SchemaPending:
            partition.awaits_schema = True
            return None
        if chunk.records:
            return chunk
        partition.skip_to(chunk.next_position)
        return None

    def _decode_next(self, partition: FetchedPartition, start: OffsetAndEpoch) -> RecordChunk:
        """Remove the next records from the buffer, where they begin at ``start``. The chunk may be
        empty. Raises the errors of ``decode_batch``, and then leaves the buffer unchanged."""
        item = partition.buffer[0]
        assert not isinstance(item, BufferedFailure)
        if isinstance(item, TypedRecords):
            return self._decode_typed(partition, item, start)
        check_schemas = self.schema_checks.get(partition.name[0]) if self.schema_checks else None
        if isinstance(item, RecordChunk):
            if check_schemas is not None and not self._deserializers.typed:
                # The schema of a record that `process` retries may have been imported meanwhile.
                records = item.records
                check_schemas([one.value for one in records], [one.headers for one in records])
            partition.buffer.popleft()
            return item
        is_typed = check_schemas is not None and bool(self._deserializers.typed)
        decoded = decode_batch(
            partition.name,
            item.batches[0],
            start.offset,
            log_append_time=item.log_append_time,
            check_crcs=self._check_crcs,
            deserializers=Deserializers() if is_typed else self._deserializers,
            recycler=None if is_typed else self.recycler,
            check_schemas=check_schemas,
        )
        self._next_batch(partition, item)
        position = self._advance(partition, start, decoded)
        if decoded.failure is not None:
            partition.buffer.appendleft(BufferedFailure(decoded.failure))
        if decoded.records and partition.buffer and check_schemas is None:
            position = self._add_following(partition, decoded, position)
        if is_typed:
            partition.buffer.appendleft(typed := TypedRecords(decoded.records, position))
            return self._decode_typed(partition, typed, start)
        return RecordChunk(partition, decoded.records, position)

    def _decode_typed(
        self, partition: FetchedPartition, item: TypedRecords, start: OffsetAndEpoch
    ) -> RecordChunk:
        """Decode the next values of the buffer's first item, which begins at ``start``."""
        position = item.next_position
        step = item.records[:_TYPED_CHUNK_RECORDS]
        records, failure = deserialize_records(step, self._deserializers)
        del item.records[: len(records)]
        if not item.records:
            partition.buffer.popleft()
        elif item.records[0].offset == start.offset:
            position = start  # The record before it may have an earlier leader epoch.
        else:
            position = OffsetAndEpoch(item.records[0].offset, position.epoch)
        if failure is not None:
            partition.buffer.appendleft(BufferedFailure(failure))
        return RecordChunk(partition, records, position)

    def _add_following(
        self, partition: FetchedPartition, decoded: DecodedBatch, position: OffsetAndEpoch
    ) -> OffsetAndEpoch:
        """Append the records of following batches to a small chunk, and return the next position.

        This reduces the overhead per delivery. It stops at a batch that cannot be read. Nothing is
        appended if the application has deserializers, which may be slow.
        """
        records = decoded.records
        if self._deserializers != Deserializers():
            return position
        parts = [records]
        decode = partial(decode_batch, recycler=self.recycler)
        position, _ = self._take_following(
            partition, decode, parts, decoded.payload_bytes, position, _CHUNK_RECORDS
        )
        for part in parts[1:]:
            records += part
        return position

    def _take_following(
        self,
        partition: FetchedPartition,
        decode: Callable[..., tuple[Any, ...]],
        parts: list[Any],
        size: int,
        position: OffsetAndEpoch,
        records_max: int,
    ) -> tuple[OffsetAndEpoch, int]:
        """Decode the batches after ``parts[0]`` that have its leader epoch, and append them to
        ``parts`` until it has ``records_max`` records.

        ``size`` is the payload size of ``parts[0]``. Returns the position after all parts, and
        their total payload size.
        """
        buffer, offset, count = partition.buffer, position.offset, len(parts[0])
        if count >= records_max:
            return position, size
        while count < records_max and buffer:
            push = buffer[0]
            if (
                not isinstance(push, PushedBatches)
                or size + framed_bytes(push.batches[0]) > self.delivery_bytes
            ):
                break
            try:
                part, next_offset, epoch, payload_bytes = decode(
                    partition.name,
                    push.batches[0],
                    offset,
                    log_append_time=push.log_append_time,
                    check_crcs=self._check_crcs,
                )[:4]
            except (*BatchDamage, NoCodec):
                break
            if epoch != position.epoch:
                break
            self._next_batch(partition, push)
            offset = max(offset, next_offset)
            if part:
                parts.append(part)
                count += len(part)
                size += payload_bytes  # This is the size after decompression.
        return OffsetAndEpoch(offset, position.epoch), size

    def _next_batch(self, partition: FetchedPartition, push: PushedBatches) -> ReceivedBatch:
        batch = push.take()
        if push.session.due_grant():
            self.credit_due = True
        if not push.batches:
            partition.buffer.popleft()
        return batch

    def _advance(
        self, partition: FetchedPartition, start: OffsetAndEpoch, decoded: DecodedBatch
    ) -> OffsetAndEpoch:
        partition.damaged_at = None
        if decoded.next_offset <= start.offset:
            return start
        return OffsetAndEpoch(decoded.next_offset, decoded.leader_epoch)

    def next_columns(
        self, decode: DecodeColumns = decode_columns, combined_max: int = 0
    ) -> tuple[FetchedPartition, Any, OffsetAndEpoch, int] | None:
        """Like ``next_chunk``, but decode with ``decode_columns`` or ``decode_to_arrow``.

        With ``decode_columns``, small batches are combined until they have ``combined_max``
        records, or ``_COMBINED_COLUMNS_RECORDS`` if that is less. Returns the partition, the
        columns, the position after them, and the size of the payloads that this call has decoded.
        """
        combined_max = min(combined_max, _COMBINED_COLUMNS_RECORDS)
        while self.ready:
            partition = self.ready.popleft()
            partition.queued = False
            while partition.buffer and partition.deliverable:
                item: object = partition.buffer[0]
                if partition.name[0] in self._deserializers.typed:
                    if decode is not decode_to_arrow:
                        item = None  # Its columns are made from records.
                    elif isinstance(
                        item, RecordChunk | TypedRecords
                    ):  # Arrow needs the stored bytes.
                        self._refetch(partition)
                        continue
                if not isinstance(item, PushedBatches):
                    if (chunk := self._take(partition)) is None:
                        continue
                    self._queue(partition)
                    columns = as_columns(chunk.records)
                    made = columns.to_arrow() if decode is decode_to_arrow else columns
                    return partition, made, chunk.next_position, 0
                taken = self._take_columns(partition, item, decode)
                if taken is not None:
                    columns, position, size = taken
                    parts = [columns]
                    position, size = self._take_following(
                        partition, decode, parts, size, position, combined_max
                    )
                    self._queue(partition)
                    return partition, concatenate(parts), position, size
        return None

    def _take_columns(
        self, partition: FetchedPartition, push: PushedBatches, decode: DecodeColumns
    ) -> tuple[Any, OffsetAndEpoch, int] | None:
        batch = self._next_batch(partition, push)
        try:
            columns, next_offset, epoch, size = decode(
                partition.name,
                batch,
                _offset(partition),
                log_append_time=push.log_append_time,
                check_crcs=self._check_crcs,
            )
        except (*BatchDamage, NoCodec) as error:
            self._damaged(partition, error)
            return None
        assert partition.position is not None
        position = self._advance(
            partition, partition.position, DecodedBatch([], next_offset, epoch)
        )
        if columns is None:
            partition.skip_to(position)
            return None
        return columns, position, size

    def _damaged(self, partition: FetchedPartition, error: Exception) -> None:
        """Refetch a corrupt batch once before failing, in case it was corrupted in transit."""
        again = partition.damaged_at != _offset(partition)
        if again and not isinstance(error, NoCodec | TooNew):
            self._refetch(partition)
            partition.damaged_at = _offset(partition)
            return
        kind: type[MillstreamError] = CorruptBatchError
        if isinstance(error, NoCodec):
            kind = UnsupportedCodecError
        elif isinstance(error, TooNew):
            kind = UnsupportedError
        name = _partition_name(partition)
        self._refetch(partition)
        partition.fail(
            kind(
                f"{name} at offset {_offset(partition)}: {error}; seek past this batch to continue",
                details={"partition": name, "offset": str(_offset(partition))},
            )
        )

    def _fail(self, partition: FetchedPartition, error: Exception) -> None:
        if isinstance(error, OffsetOutOfRangeError | LogTruncatedError):
            # The committed offset may be beyond the log, and auto-commit has to replace it.
            partition.committed = None
        if isinstance(error, OffsetOutOfRangeError):
            # The fetcher's owner applies auto.offset.reset.
            self._out_of_range.append((partition, error))
            partition.phase = FetchPhase.AWAITING
            self.changed = True
        else:
            partition.fail(error)

    def take_out_of_range(self) -> list[tuple[FetchedPartition, OffsetOutOfRangeError]]:
        """Partitions whose position is outside the log; each is returned once."""
        taken, self._out_of_range = self._out_of_range, []
        return taken

    def first_failure(self) -> Exception | None:
        """Return the error of a failed partition that is not paused, or None."""
        for partition in self.partitions.values():
            if partition.failure is not None and not partition.paused and not partition.revoked:
                return partition.failure
        return None

    def revoke(self, names: Iterable[TopicPartition]) -> None:
        """Stop delivering partitions that the consumer loses; their positions stay available."""
        for name in names:
            partition = self.partitions.get(name)
            if partition is not None:
                partition.revoked = True
                self._refetch(partition)


def _offset(partition: FetchedPartition) -> int:
    assert partition.position is not None
    return partition.position.offset


def _partition_name(partition: FetchedPartition) -> str:
    return f"{partition.name.topic}-{partition.name.partition}"


def as_columns(records: list[ConsumerRecord]) -> ConsumerBatch:
    """Convert the records of one batch to columns."""
    first = records[0]
    _, _, offsets, timestamps, keys, values, headers, _ = map(list, zip(*records, strict=True))
    return ConsumerBatch(
        first.topic,
        first.partition,
        first.leader_epoch,
        offsets,
        timestamps,
        keys,
        values,
        headers,
    )
