"""One partition on this broker: its state machine, its log, and its readers.

``Replica`` binds the pure ``Partition`` to the storage. It takes appends, completes them, and
notifies the clients and followers that wait for records. Everything runs on the event loop.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

import structlog

from millstream.record import BatchHeader, parse_header
from millstream.record.batch import ATTRIBUTE_KAFKA
from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.clock.timeline import Timeline
from millstream_metadata.topics.default_protection import is_disk_full
from millstream_metadata.topics.topic_config import TopicSettings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.completion import complete
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.trims import trimmed_start
from millstream_server.broker.resources.counters import TopicCounters
from millstream_server.broker.state.appends import Append, Outcome
from millstream_server.broker.state.finished_offsets import FinishedOffsets
from millstream_server.broker.state.partition import Partition, Role
from millstream_server.broker.state.record_times import timestamp_warning
from millstream_server.broker.state.staleness import Staleness
from millstream_server.storage.batches.timestamp_types import retyped
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.appends import IncomingBatch
from millstream_server.storage.model.errors import (
    DiskFullError,
    LogDamagedError,
    OffsetOutOfRangeError,
    StorageError,
)
from millstream_server.storage.model.markers import Marker, marker_batch
from millstream_server.storage.model.producers import APPEND, SequenceDecision, SequenceVerdict

_log = structlog.get_logger()
_REASON_BY_DECISION = {
    SequenceDecision.UNKNOWN_PRODUCER: (
        Reason.UNKNOWN_PRODUCER,
        "the producer id is unknown to this partition and the sequence number is not zero",
    ),
    SequenceDecision.OUT_OF_ORDER: (
        Reason.OUT_OF_ORDER_SEQUENCE,
        "the sequence number is neither a duplicate nor the next expected one",
    ),
    SequenceDecision.INVALID_EPOCH: (
        Reason.INVALID_PRODUCER_EPOCH,
        "a newer epoch of the producer id exists",
    ),
    SequenceDecision.TRANSACTION_OPEN: (
        Reason.INVALID_TRANSACTION_STATE,
        "the batch does not belong to the transaction that is open in this partition",
    ),
}
_GAPS = (SequenceDecision.OUT_OF_ORDER, SequenceDecision.UNKNOWN_PRODUCER)
# By whether the partition is in fsync mode, and then by whether the append has acks=all.
_DURABILITY = (
    (pb.DURABILITY_LEADER_MEMORY, pb.DURABILITY_REPLICATED_MEMORY),
    (pb.DURABILITY_LEADER_DISK, pb.DURABILITY_REPLICATED_DISK),
)


class ClientListener(Protocol):
    """A client's fetch or subscription, which the replica notifies of changes."""

    def moved(self) -> None:
        """The high watermark or the log start offset changed."""

    def lost(self, error: ServiceError) -> None:
        """The partition can no longer be read on this broker."""


class FollowerListener(Protocol):
    """The replication of the partition to one follower, which the replica notifies of changes."""

    def moved(self) -> None:
        """The written end offset, high watermark, log start offset or leadership changed."""

    def lost(self, error: ServiceError) -> None:
        """The partition can no longer be read on this broker."""


def service_error(error: BaseException) -> ServiceError:
    """Convert a storage error for the client. Any other exception is a bug, and is INTERNAL."""
    if isinstance(error, StorageError):
        return ServiceError(error.reason, str(error), indeterminate=error.indeterminate)
    return ServiceError(Reason.INTERNAL, f"{type(error).__name__}: {error}", indeterminate=True)


def _as_from_kafka(header: BatchHeader) -> BatchHeader:
    """Let Kafka's rules for sequence numbers apply to a batch that a policy has converted."""
    return header._replace(attributes=header.attributes | ATTRIBUTE_KAFKA)


class Replica:
    """A partition hosted here."""

    def __init__(
        self,
        state: Partition,
        log: Log,
        settings: TopicSettings,
        counters: TopicCounters,
        context: BrokerContext,
        *,
        on_log_failed: Callable[["Replica"], None],
    ) -> None:
        self.state = state
        self.log = log
        self.settings = settings
        # A leader epoch, and the offset up to which the archive matches that leader's log.
        self.leader_archived_end = (-1, 0)
        self.finished = FinishedOffsets()
        # The last stable offset at each backup's cut that is still being copied.
        self.captures: dict[object, int] = {}
        # True while the writer may have a job that swaps in compacted segments.
        self.is_swapping_compacted = False
        # Set when the follower finds its log stale, until the reconciler has seen this or the log
        # is truncated.
        self.staleness: Staleness | None = None
        self.counters = counters
        # True for internal topics.
        self.internal = False
        self._context = context
        self._on_log_failed = on_log_failed
        # Clients are notified in the order in which they were added.
        self.readers: dict[ClientListener, None] = {}
        self._followers: dict[FollowerListener, None] = {}
        # The number of appends whose payloads are being checked on a thread, or whose schemas are
        # being looked up. Later appends queue behind them.
        self.checking = 0
        # The number of validated appends that wait for their policies. Later appends queue behind
        # them too, even if the policies have been deleted meanwhile.
        self.rewriting = 0
        # True once a warning about odd timestamps was logged.
        self._warned_of_times = False
        self._published = (-1, -1)
        self._pushed = (self._published, -1, -1, False)
        # Called when a client begins to read from this replica while it is a follower.
        self.on_follower_read: Callable[[], None] = lambda: None

    def retention_end(self, protecting_queues: frozenset[str] | None = None) -> int:
        """Return the offset from which retention may delete no record. By default, the topic's
        settings name the queues."""
        state = self.state
        if protecting_queues is None:
            protecting_queues = self.settings.protecting_queues
        if not state.leading and (self.settings.tiering or protecting_queues):
            return self.log.start_offset  # Only the leader knows which records must stay.
        return self.finished.limit(state.high_watermark, state.leader_epoch, protecting_queues)

    def expiry_end(self) -> int | None:
        """Return the offset from which queues keep records beyond the default retention time, or
        None if they keep none. A follower with a full disk stops waiting for its leader."""
        queues, disk = self.settings.default_protecting_queues, self._context.disk
        if not queues or is_disk_full(disk.total_bytes, disk.free_bytes):
            return None
        return self.retention_end(queues)

    # Appending

    def check_append(self, append: Append) -> None:
        """Raise ServiceError if this replica may not take the append now (invariants 11, 13). The
        result is valid for the current event loop iteration."""
        context = self._context
        state = self.state
        if self.log.failure is not None:
            raise self._offline_error(self.log.failure, append.leader_epoch)
        state.check_produce(append.leader_epoch, append.acks_all)
        if not append.acks_all:
            context.check_session()
        elif context.expiry.stalled:
            context.expiry.check(self)
        # Without a controller, the handover cannot end. Only acks=all is accepted then, and a
        # change of leader loses no such record.
        if state.handing_over and (not append.acks_all or context.cluster.in_session()):
            raise ServiceError(Reason.NOT_LEADER, "the leadership is moving to another broker")
        if state.waiting >= context.config.waiters_max:
            raise ServiceError(
                Reason.THROTTLED,
                f"the partition already has {state.waiting} pending appends",
                retry_after_ms=context.config.throttle_retry_ms,
            )

    def append(self, append: Append) -> None:
        """Append checked batches, right after ``check_append``; ``append.done`` is called when they
        are acknowledged. Raises ServiceError if nothing was appended."""
        context = self._context
        state = self.state
        append.acknowledged_epoch = state.leader_epoch
        append.log_start_offset = self.log.start_offset
        append.log_append_time = self.settings.log_append_time
        batches = append.batches
        now_ms = context.clock.monotonic_ms()
        new = len(batches)
        headers = []
        size = 0
        idempotent = False
        for batch in batches:
            headers.append(batch.header)
            size += len(batch.data)
            idempotent = idempotent or batch.header.producer_id != 0
        if idempotent:
            if append.was_converted:
                headers = list(map(_as_from_kafka, headers))
            verdicts = self.log.check_producers(headers, now_ms)
            if verdicts.count(APPEND) < new:
                new = self._find_duplicates(append, verdicts)
                batches = batches[len(batches) - new :]
                size = sum(len(batch.data) for batch in batches)
        timeout_ms = append.timeout_ms or context.config.produce_timeout_ms
        append.deadline_ms = now_ms + min(timeout_ms, context.config.produce_timeout_ms_max)
        if new:
            if append.rejection is not None:
                raise append.rejection
            self._write(append, batches, size)
        if state.await_ack(append):
            self._answer(append, None)
        else:
            context.expiry.expect(self)

    def append_marker(self, append: Append, marker: Marker) -> None:
        """Like ``append``, for a marker. It may use the disk's reserve, because an open transaction
        stalls the partition's consumers."""
        context = self._context
        state = self.state
        data = marker_batch(marker)
        context.disk.reserve_space(len(data), state, essential=True)
        try:
            batches = [IncomingBatch(data, parse_header(data))]
            staged = self.log.stage(batches, state.leader_epoch, context.clock.wall_ms())
        except StorageError as error:
            raise self.note_failure(error) from None
        self.log.unstable.release(state.high_watermark)
        state.appended(staged.end_offset)
        state.markers.append(staged.base_offset)
        context.writer.submit(self.log, staged, partial(self._written, append))
        self.await_offset(append, staged.base_offset)

    def await_offset(self, append: Append, offset: int) -> None:
        """Complete an append without batches once an offset is below the high watermark."""
        context = self._context
        append.last_offset = offset
        append.deadline_ms = context.clock.monotonic_ms() + context.config.produce_timeout_ms
        if self.state.await_ack(append):
            self._answer(append, None)
        else:
            context.expiry.expect(self)

    def _find_duplicates(self, append: Append, verdicts: list[SequenceVerdict]) -> int:
        """Return how many of the last batches are new, and record the offsets of duplicates in
        ``append`` (invariant 21, duplicate detection)."""
        new = 0
        for verdict in verdicts:
            if verdict.decision is SequenceDecision.APPEND:
                new += 1
            elif new or verdict.decision in _REASON_BY_DECISION:
                if verdict.decision in _GAPS and not self.internal:
                    # Report the cause of the gap, if the disk has rejected the previous batch.
                    self._context.disk.check_accepted(self.state)
                raise self._sequence_error(verdict, append.batches[0].header.producer_id)
        first = verdicts[0]
        if first.decision is SequenceDecision.DUPLICATE_HIT:
            append.base_offset = first.base_offset
            append.append_timestamp_ms = first.append_timestamp_ms or 0
        append.forgotten = first.decision is SequenceDecision.DUPLICATE
        if append.forgotten:  # The duplicate is at an unknown offset below the log end.
            append.last_offset = self.state.end_offset - 1
        else:
            append.last_offset = max(verdict.last_offset or 0 for verdict in verdicts)
        return new

    def _sequence_error(self, verdict: SequenceVerdict, producer_id: int) -> ServiceError:
        reason, message = _REASON_BY_DECISION.get(
            verdict.decision, _REASON_BY_DECISION[SequenceDecision.OUT_OF_ORDER]
        )
        return ServiceError(reason, f"producer {producer_id}: {message}")

    def _write(self, append: Append, batches: Sequence[IncomingBatch], size: int) -> None:
        context = self._context
        state = self.state
        log = self.log
        settings = self.settings
        if settings.log_append_time != settings.original_log_append_time:
            batches = [retyped(batch) for batch in batches]
        context.disk.reserve_space(size, state, essential=self.internal)
        try:
            context.writer.admit(size)
            staged = log.stage(batches, state.leader_epoch, context.clock.wall_ms())
        except StorageError as error:
            raise self.note_failure(error) from None
        if append.base_offset is None and not append.forgotten:
            append.base_offset = staged.base_offset
            append.append_timestamp_ms = staged.append_timestamp_ms
        append.appended_at_s = context.loop_time()
        append.last_offset = staged.end_offset - 1
        if not (self._warned_of_times or settings.log_append_time) and (
            warning := timestamp_warning(batches, staged.append_timestamp_ms, settings.retention_ms)
        ):
            self._warn_of_times(warning, staged.base_offset, batches[0].header.base_timestamp_ms)
        self.counters.bytes_in += size
        if not self.internal:
            context.cold_reads.written(size, append.appended_at_s)
        self.counters.records_in += staged.end_offset - staged.base_offset
        state.appended(staged.end_offset)
        context.writer.submit(log, staged, partial(self._written, append))

    def _warn_of_times(self, warning: str, offset: int, timestamp_ms: int) -> None:
        """Warn once about timestamps that would make lookups by time return surprising results."""
        self._warned_of_times = True
        _log.warning(
            f"{warning}; retention uses the append time of the records",
            topic=self.state.topic,
            partition=self.state.number,
            offset=offset,
            timestamp_ms=timestamp_ms,
        )

    def _written(self, append: Append, synced_end: int, error: StorageError | None) -> None:
        if error is not None:
            failure = self.note_failure(error)
            self.deliver(self.state.truncate(self.log.end_offset, failure))
            if self.state.forget(append):
                self._answer(append, failure)
            return
        state = self.state
        written_end = self.log.written_end_offset
        # The first callback of a write completes all of its appends.
        if written_end != state.written_end_offset or synced_end > state.synced_end_offset:
            self.deliver(state.written(written_end, synced_end))

    def _answer(self, append: Append, failure: ServiceError | None) -> None:
        context = self._context
        if failure is not None and append.forgotten:  # The original batch may be stored.
            failure = ServiceError(
                failure.reason,
                failure.message,
                indeterminate=True,
                retry_after_ms=failure.retry_after_ms,
            )
        if failure is None and not append.acks_all:
            try:
                context.check_session()
            except ServiceError as error:
                failure = ServiceError(error.reason, error.message, indeterminate=True)
        if failure is None:
            append.durability = _DURABILITY[self.state.fsync][append.acks_all]
            if append.appended_at_s:
                waited_s = context.loop_time() - append.appended_at_s
                context.counters.stages["replicate"].observe(waited_s)
        complete(append, failure)

    def deliver(self, outcomes: list[Outcome]) -> None:
        """Complete the decided appends, then notify clients and followers of changed offsets."""
        for append, failure in outcomes:
            self._answer(append, failure)
        state = self.state
        moved = (state.high_watermark, self.log.start_offset)
        if moved != self._published:
            self._published = moved
            for reader in tuple(self.readers):
                reader.moved()
        if self._followers:
            pushed = (moved, state.written_end_offset, state.leader_epoch, state.leading)
            if pushed != self._pushed:
                self._pushed = pushed
                for follower in tuple(self._followers):
                    follower.moved()

    def lose_readers(self, error: ServiceError) -> None:
        """Notify clients and followers that the partition can no longer be read on this broker."""
        readers = tuple(self.readers)
        self.readers = {}
        for reader in readers:
            reader.lost(error)
        for follower in tuple(self._followers):
            follower.lost(error)

    # Followers

    def add_follower(self, follower: FollowerListener) -> None:
        """Start notifying a follower's session of changes that it must push."""
        if not self._followers:  # Batches are pushed before the leader's sync.
            self._context.writer.listen(self.log, self._written_unsynced)
        self._followers[follower] = None

    def remove_follower(self, follower: FollowerListener) -> None:
        """Stop notifying a session."""
        self._followers.pop(follower, None)
        if not self._followers:
            self._context.writer.listen(self.log, None)

    def _written_unsynced(self, written_end: int) -> None:
        state = self.state
        if state.leading and written_end > state.written_end_offset:
            self.deliver(state.written(written_end, state.synced_end_offset))

    # Failures

    def note_failure(self, error: StorageError) -> ServiceError:
        """Take the log or the disk offline if necessary, and return the error for the client."""
        disk = self._context.disk
        directory = self._context.directory
        failure = self._client_error(error)
        if disk.note_refusal(error):
            if isinstance(error, DiskFullError):
                failure.retry_after_ms = self._context.config.disk_retry_ms
        elif directory.offline_reason is not None:
            disk.go_offline(directory.offline_reason)
        elif self.log.failure is not None:
            _log.error(
                "log is offline",
                topic=self.state.topic,
                partition=self.state.number,
                reason=str(self.log.failure),
            )
            lost = self._client_error(self.log.failure)
            self.lose_readers(lost)
            # Pending appends are in the log, and another replica may serve them later.
            waiting = ServiceError(lost.reason, lost.message, indeterminate=True)
            self.deliver(self.state.fail_waiting(waiting))
            self._on_log_failed(self)
        return failure

    def note_stale(self, staleness: Staleness) -> None:
        """Have the reconciler replace this follower's log."""
        self.staleness = staleness
        self._on_log_failed(self)

    def _client_error(self, error: BaseException) -> ServiceError:
        """Convert an error for clients. Corruption is reported as such only if the partition has
        a single replica, because otherwise another replica becomes the leader."""
        if isinstance(error, LogDamagedError) and len(self.state.replicas) > 1:
            return ServiceError(
                Reason.NOT_LEADER, f"another replica will become the leader: {error}"
            )
        return service_error(error)

    def _offline_error(self, failure: StorageError, leader_epoch: int | None) -> ServiceError:
        """Return the error for a request to an offline log. Corruption becomes retriable once an
        operator has elected this replica, because the log is then scanned and truncated, which can
        take minutes. A caller with a newer epoch may know of that election before this node."""
        own = self.state
        known = self._context.cluster.image.partition(own.topic_id, own.number)
        if isinstance(failure, LogDamagedError) and known is not None:
            elected = known.leader_id == own.node_id and known.recovering
            if elected or (leader_epoch or 0) > known.leader_epoch:
                return ServiceError(
                    Reason.LEADER_NOT_AVAILABLE, "the elected leader is not ready yet"
                )
        return self._client_error(failure)

    # Reading

    @property
    def last_stable_offset(self) -> int:
        """The offset below which every transaction has a committed marker. It moves only when the
        high watermark or the log start offset does. Any thread may read it."""
        high_watermark = self.state.high_watermark
        log = self.log
        return log.stable_offset(high_watermark) if log.unstable.starts else high_watermark

    @property
    def finished_end_offset(self) -> int:
        """The offset after the last record that is committed or belongs to no transaction. An open
        transaction hides such records if the last stable offset is lower."""
        log = self.log
        return min(self.state.high_watermark, log.unstable.finished_end(log.end_offset))

    def transaction_age_ms(self, now: Timeline) -> int | None:
        """Return the age of the oldest transaction that holds back the last stable offset, or None
        if there is none or this replica is not the leader. Any thread may call this."""
        state = self.state
        unstable = self.log.unstable
        if not (unstable.starts and state.leading):
            return None
        oldest = unstable.oldest(state.high_watermark)
        return None if oldest is None else max(0, now.age_ms(oldest.start_timestamp_ms))

    def check_readable(self) -> None:
        """Raise ServiceError unless this replica is the leader and its log is online."""
        if self.log.failure is not None:
            raise self._offline_error(self.log.failure, None)
        self.state.check_epoch(None)

    def check_fetchable(self, leader_epoch: int | None) -> None:
        """Raise ServiceError unless this replica is the leader or a follower in the ISR. Such a
        follower serves the records that it knows to be committed (KIP-392), once it has applied
        the stored trims."""
        if self.log.failure is not None:
            raise self._offline_error(self.log.failure, leader_epoch)
        state = self.state
        in_sync = state.role is Role.FOLLOWING and state.node_id in state.in_sync.committed
        may_serve = in_sync and trimmed_start(self.log, state.trims) <= self.log.start_offset
        if not may_serve or leader_epoch not in (None, state.leader_epoch):
            state.check_epoch(leader_epoch)
        else:
            self.on_follower_read()

    def check_offset(self, offset: int) -> None:
        """Raise ServiceError if the offset is outside of this log (invariant 18, visibility). On a
        follower the error is retriable, because the leader may have the offset (KIP-392)."""
        if offset < self.log.start_offset:
            if self.state.role is Role.FOLLOWING:
                raise ServiceError(
                    Reason.OFFSET_NOT_AVAILABLE, f"offset {offset} was deleted on this follower"
                )
            raise ServiceError(
                Reason.OFFSET_OUT_OF_RANGE,
                f"offset {offset} is below the log start {self.log.start_offset}",
            )
        if offset > self.state.end_offset:
            if self.state.role is Role.FOLLOWING:
                raise ServiceError(
                    Reason.OFFSET_NOT_AVAILABLE, f"offset {offset} is not replicated yet"
                )
            if not self.state.is_high_watermark_current:
                raise ServiceError(
                    Reason.OFFSET_NOT_AVAILABLE,
                    f"offset {offset} is not available yet after the leader election",
                )
            raise ServiceError(
                Reason.OFFSET_OUT_OF_RANGE,
                f"offset {offset} is beyond the log end {self.state.end_offset}",
            )

    def truncated_offset(self, last_epoch: int, offset: int) -> int | None:
        """Return the end offset of the client's last epoch if the client has read beyond it
        (KIP-320). Raises ServiceError if only the leader can decide."""
        latest = self.log.epochs.latest
        behind = last_epoch > (latest or 0) or offset > self.state.high_watermark
        if self.state.role is Role.FOLLOWING and behind:
            raise ServiceError(
                Reason.OFFSET_NOT_AVAILABLE, f"epoch {last_epoch} is not replicated yet"
            )
        end = self.log.epochs.end_of(last_epoch, self.log.end_offset)
        if end is None:  # The epoch is older than all records in this log.
            return self.log.start_offset if offset > self.log.start_offset else None
        if end.epoch < last_epoch or end.end_offset < offset:
            return end.end_offset
        return None

    def read_error(self, error: BaseException) -> ServiceError:
        """Handle the failure of a read, and return the error for the client or follower."""
        if isinstance(error, ServiceError):
            return error
        if isinstance(error, OffsetOutOfRangeError):
            following = self.state.role is Role.FOLLOWING  # The leader may have the offset.
            reason = Reason.OFFSET_NOT_AVAILABLE if following else Reason.OFFSET_OUT_OF_RANGE
            return ServiceError(reason, str(error))
        if isinstance(error, StorageError):
            return self.note_failure(error)
        return service_error(error)

    @property
    def online(self) -> bool:
        """True if this replica is a leader or follower, and its log has not failed."""
        return self.state.role in (Role.LEADING, Role.FOLLOWING) and self.log.failure is None
