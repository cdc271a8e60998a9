"""One partition on this broker: its state machine, its log, and its readers.

Binds the pure ``Partition`` to the storage: appends go in here, outcomes and readers' wake-ups
come out. Everything runs on the event loop unless it says otherwise.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Protocol

import structlog

from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.topic_config import TopicSettings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.appends import Append, Outcome
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.counters import TopicCounters
from millstream_server.broker.replicas.partition import Partition, Role
from millstream_server.broker.replicas.record_times import doubt_times
from millstream_server.broker.replicas.runs import Run, measure, of_one_timestamp_type
from millstream_server.storage.batches.timestamp_types import retyped
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.appends import IncomingBatch, StagedAppend
from millstream_server.storage.model.errors import (
    DiskFullError,
    LogDamagedError,
    OffsetOutOfRangeError,
    StorageError,
)
from millstream_server.storage.model.producers import Decision, Verdict

_log = structlog.get_logger()
_REASON_BY_DECISION = {
    Decision.UNKNOWN_PRODUCER: (
        Reason.UNKNOWN_PRODUCER,
        "the producer id is not known here and the sequence is not zero",
    ),
    Decision.OUT_OF_ORDER: (
        Reason.OUT_OF_ORDER_SEQUENCE,
        "the sequence is neither a repeat nor the next one",
    ),
    Decision.INVALID_EPOCH: (
        Reason.INVALID_PRODUCER_EPOCH,
        "a newer epoch of the producer id exists",
    ),
}


class Reader(Protocol):
    """A reader of the partition, to be notified of changes."""

    def moved(self) -> None:
        """The high watermark or the log start moved."""

    def lost(self, refusal: ServiceError) -> None:
        """The partition cannot be read here any more."""


class Copy(Protocol):
    """The pushing of the partition to one follower."""

    def moved(self) -> None:
        """The written end, the high watermark, the log start or the leadership changed."""

    def lost(self, refusal: ServiceError) -> None:
        """The partition cannot be read here any more."""


def refusal_of(error: BaseException) -> ServiceError:
    """The refusal behind an error of the storage; anything else is a bug here."""
    if isinstance(error, StorageError):
        return ServiceError(Reason(error.reason), str(error), indeterminate=error.indeterminate)
    return ServiceError(Reason.INTERNAL, f"{type(error).__name__}: {error}", indeterminate=True)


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
        self.counters = counters
        # True for topics of the system.
        self.internal = False
        self._context = context
        self._on_log_failed = on_log_failed
        # Ordered: readers are notified in the order in which they came.
        self.readers: dict[Reader, None] = {}
        self._copies: dict[Copy, None] = {}
        # Appends whose payloads are being checked on a thread; later ones queue behind.
        self.checking = 0
        # True once a warning about odd timestamps was logged.
        self._doubted = False
        self._published = (-1, -1)
        self._pushed = (-1, -1, -1, -1)

    @property
    def start_offset(self) -> int:
        """First offset that may be read."""
        return self.log.start_offset

    # Appending

    def check_append(self, append: Append) -> None:
        """Refuse an append that this replica may not take now (invariants 11, 13). Holds until the
        event loop goes on."""
        context, state = self._context, self.state
        if self.log.failure is not None:
            raise self._offline_refusal(self.log.failure, append.leader_epoch)
        state.check_produce(append.leader_epoch, append.acks_all)
        if append.acks_all:
            context.expiry.check(self)
        else:
            context.check_session()
        if state.waiting >= context.config.waiters_max:
            raise ServiceError(
                Reason.THROTTLED,
                f"{state.waiting} appends of the partition wait already",
                retry_after_ms=context.config.throttle_retry_ms,
            )

    def append(self, append: Append) -> None:
        """Append checked batches, right after ``check_append``; ``append.done`` is called when they
        are acknowledged. Raises ServiceError if nothing was appended."""
        context, state = self._context, self.state
        append.acknowledged_epoch = state.leader_epoch
        append.log_start_offset = self.log.start_offset
        append.log_append_time = self.settings.log_append_time
        now_ms = context.clock.monotonic_ms()
        new = self._sort_out_repeats(append, now_ms)
        timeout_ms = append.timeout_ms or context.config.produce_timeout_ms
        append.deadline_ms = now_ms + min(timeout_ms, context.config.produce_timeout_ms_max)
        if new:
            self._write(append, new)
        if state.await_ack(append):
            self._answer(append, None)
        else:
            context.expiry.expect(self)

    def _sort_out_repeats(self, append: Append, now_ms: int) -> int:
        """How many of the last batches are new; notes where repeated ones stand (21)."""
        batches = append.batches
        if not any(batch.header.producer_id for batch in batches):
            return len(batches)
        verdicts = self.log.check_producers([batch.header for batch in batches], now_ms)
        new = 0
        for verdict in verdicts:
            if verdict.decision is Decision.APPEND:
                new += 1
            elif new or verdict.decision in _REASON_BY_DECISION:
                raise self._sequence_refusal(verdict, batches[0].header.producer_id)
        first = verdicts[0]
        if first.decision is Decision.DUPLICATE_HIT:
            append.base_offset = first.base_offset
            append.append_timestamp_ms = first.append_timestamp_ms or 0
        append.repeats = [verdict for verdict in verdicts if verdict.last_offset is not None]
        append.forgotten = first.decision is Decision.DUPLICATE
        if append.forgotten:  # somewhere below the end
            append.last_offset = self.state.end_offset - 1
        else:
            append.last_offset = max((one.last_offset or 0 for one in append.repeats), default=0)
        return new

    def _sequence_refusal(self, verdict: Verdict, producer_id: int) -> ServiceError:
        reason, message = _REASON_BY_DECISION.get(
            verdict.decision, _REASON_BY_DECISION[Decision.OUT_OF_ORDER]
        )
        return ServiceError(reason, f"producer {producer_id}: {message}")

    def _write(self, append: Append, new: int) -> None:
        context, state, log = self._context, self.state, self.log
        batches, settings = append.batches[-new:], self.settings
        if settings.log_append_time != settings.original_log_append_time:
            batches = [retyped(batch) for batch in batches]
        size = sum(len(batch.data) for batch in batches)
        context.disk.take_room(size, essential=self.internal)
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
        if not (self._doubted or settings.log_append_time):
            self._doubt_times(batches, staged)
        self.counters.bytes_in += size
        if not self.internal:
            context.cold_reads.written(size, append.appended_at_s)
        self.counters.records_in += staged.end_offset - staged.base_offset
        if log.can_write_now:
            try:
                context.writer.write_now(log, staged)
            except StorageError as error:
                raise self.note_failure(error) from None
            state.appended(staged.end_offset)
            self.deliver(state.written(staged.end_offset, log.synced_end_offset))
        else:
            state.appended(staged.end_offset)
            context.writer.submit(log, staged, partial(self._written, append))

    def _doubt_times(self, batches: Sequence[IncomingBatch], staged: StagedAppend) -> None:
        """Say once that records have times that will surprise people who look for them by time."""
        retention_ms = self.settings.retention_ms
        doubt = doubt_times(batches, staged.append_timestamp_ms, retention_ms)
        if doubt:
            self._doubted = True
            _log.warning(
                f"{doubt}; the records are kept by the time of their append",
                topic=self.state.topic,
                partition=self.state.number,
                offset=staged.base_offset,
                timestamp_ms=batches[0].header.base_timestamp_ms,
            )

    def _written(self, append: Append, synced_end: int, error: StorageError | None) -> None:
        if error is not None:
            refusal = self.note_failure(error)
            self.deliver(self.state.cut(self.log.end_offset, refusal))
            if self.state.forget(append):
                self._answer(append, refusal)
            return
        self.deliver(self.state.written(self.log.written_end_offset, synced_end))

    def _answer(self, append: Append, failure: ServiceError | None) -> None:
        context = self._context
        if failure is not None and append.forgotten:  # what was repeated may well be stored
            failure = ServiceError(
                failure.reason,
                failure.message,
                indeterminate=True,
                retry_after_ms=failure.retry_after_ms,
            )
        if failure is None and not append.acks_all:
            try:
                context.check_session()
            except ServiceError as refusal:
                failure = ServiceError(refusal.reason, refusal.message, indeterminate=True)
        if failure is None:
            append.durability = self._durability(append.acks_all)
            if append.appended_at_s:
                waited_s = context.loop_time() - append.appended_at_s
                context.counters.stages["replicate"].observe(waited_s)
        append.done(append, failure)

    def _durability(self, acks_all: bool) -> pb.Durability.ValueType:
        if self.state.fsync:
            return pb.DURABILITY_REPLICATED_DISK if acks_all else pb.DURABILITY_LEADER_DISK
        return pb.DURABILITY_REPLICATED_MEMORY if acks_all else pb.DURABILITY_LEADER_MEMORY

    def copied(
        self, end_offset: int, written_end_offset: int, synced_end_offset: int, mark: int
    ) -> None:
        """See ``Partition``; notifies readers of what became readable."""
        self.state.copied(end_offset, written_end_offset, synced_end_offset, mark)
        self.deliver([])

    def deliver(self, outcomes: list[Outcome]) -> None:
        """Answer the appends that are decided, then notify readers of what moved."""
        for append, failure in outcomes:
            self._answer(append, failure)
        moved = (self.state.high_watermark, self.log.start_offset)
        if moved != self._published:
            self._published = moved
            for reader in tuple(self.readers):
                reader.moved()
        if self._copies:
            self._notify_copies()

    def lose_readers(self, refusal: ServiceError) -> None:
        """Nothing can be read here any more, by followers either."""
        readers, self.readers = tuple(self.readers), {}
        for reader in readers:
            reader.lost(refusal)
        for copy in tuple(self._copies):
            copy.lost(refusal)

    # Followers

    def add_copy(self, copy: Copy) -> None:
        """Notify a follower's session of everything that it must push."""
        if not self._copies:  # it is pushed before the own sync (invariant 13)
            self._context.writer.listen(self.log, self._written_unsynced)
        self._copies[copy] = None

    def remove_copy(self, copy: Copy) -> None:
        """Stop notifying a session."""
        self._copies.pop(copy, None)
        if not self._copies:
            self._context.writer.listen(self.log, None)

    def _written_unsynced(self, written_end: int) -> None:
        state = self.state
        if state.leading and written_end > state.written_end_offset:
            self.deliver(state.written(written_end, state.synced_end_offset))

    def _notify_copies(self) -> None:
        state = self.state
        epoch = state.leader_epoch if state.leading else -1
        pushed = (state.written_end_offset, state.high_watermark, self.log.start_offset, epoch)
        if pushed != self._pushed:
            self._pushed = pushed
            for copy in tuple(self._copies):
                copy.moved()

    # Failures

    def note_failure(self, error: StorageError) -> ServiceError:
        """Draw the consequences of an error of the storage; returns what to answer the caller."""
        disk, directory = self._context.disk, self._context.directory
        refusal = self.refusal_of(error)
        if disk.note_refusal(error):
            if isinstance(error, DiskFullError):
                refusal.retry_after_ms = self._context.config.disk_retry_ms
        elif directory.offline_reason is not None:
            disk.go_offline(directory.offline_reason)
        elif self.log.failure is not None:
            _log.error(
                "log is offline",
                topic=self.state.topic,
                partition=self.state.number,
                reason=str(self.log.failure),
            )
            lost = self.refusal_of(self.log.failure)
            self.lose_readers(lost)
            # What waits was appended, and may be read from another replica later.
            waiting = ServiceError(lost.reason, lost.message, indeterminate=True)
            self.deliver(self.state.fail_waiting(waiting))
            self._on_log_failed(self)
        return refusal

    def refusal_of(self, error: BaseException) -> ServiceError:
        """The answer to clients after an error. If there are other replicas, one of them takes over
        when this log is damaged; only the damage of a single copy is reported as such."""
        if isinstance(error, LogDamagedError) and len(self.state.replicas) > 1:
            return ServiceError(Reason.NOT_LEADER, f"another replica is to lead: {error}")
        return refusal_of(error)

    def _offline_refusal(self, failure: StorageError, leader_epoch: int | None) -> ServiceError:
        """The answer to a request for a log that is offline. Damage is no longer final once an
        operator has elected this replica: the log is read and cut, which can take minutes. A caller
        with a newer epoch may have heard of that election before this node."""
        own = self.state
        known = self._context.cluster.image.partition(own.topic_id, own.number)
        if isinstance(failure, LogDamagedError) and known is not None:
            elected = known.leader_id == own.node_id and known.recovering
            if elected or (leader_epoch or 0) > known.leader_epoch:
                return ServiceError(
                    Reason.LEADER_NOT_AVAILABLE, "the elected leader is not ready yet"
                )
        return self.refusal_of(failure)

    # Reading

    def check_readable(self) -> None:
        """Refuse unless this replica leads and its log is sound."""
        if self.log.failure is not None:
            raise self._offline_refusal(self.log.failure, None)
        self.state.check_epoch(None)

    def check_fetchable(self, leader_epoch: int | None) -> None:
        """Refuse to be read from unless this replica leads, or copies and is in sync: then it
        serves what it knows to be committed (KIP-392)."""
        if self.log.failure is not None:
            raise self._offline_refusal(self.log.failure, leader_epoch)
        state = self.state
        in_sync = state.role is Role.FOLLOWING and state.node_id in state.in_sync.committed
        if not in_sync or leader_epoch not in (None, state.leader_epoch):
            state.check_epoch(leader_epoch)

    def check_offset(self, offset: int) -> None:
        """Refuse an offset that can never be read here (invariant 18). What a follower does not
        have, its leader may have (KIP-392)."""
        if offset < self.log.start_offset:
            if self.state.role is Role.FOLLOWING:
                raise ServiceError(Reason.OFFSET_NOT_AVAILABLE, f"offset {offset} was deleted here")
            raise ServiceError(
                Reason.OFFSET_OUT_OF_RANGE,
                f"offset {offset} is below the log start {self.log.start_offset}",
            )
        if offset > self.state.end_offset:
            if self.state.role is Role.FOLLOWING:
                raise ServiceError(
                    Reason.OFFSET_NOT_AVAILABLE, f"offset {offset} is not copied yet"
                )
            if self.state.high_watermark < self.state.epoch_start_offset:
                raise ServiceError(
                    Reason.OFFSET_NOT_AVAILABLE,
                    f"offset {offset} is ahead of what may be read so soon after an election",
                )
            raise ServiceError(
                Reason.OFFSET_OUT_OF_RANGE,
                f"offset {offset} is beyond the log end {self.state.end_offset}",
            )

    def truncated_offset(self, last_epoch: int, offset: int) -> int | None:
        """Where a reader's last epoch ends in this log, if its position lies beyond (KIP-320).
        Refuses if only the leader can know."""
        latest = self.log.epochs.latest
        behind = last_epoch > (latest or 0) or offset > self.state.high_watermark
        if self.state.role is Role.FOLLOWING and behind:
            raise ServiceError(Reason.OFFSET_NOT_AVAILABLE, f"epoch {last_epoch} is not copied yet")
        end = self.log.epochs.end_of(last_epoch, self.log.end_offset)
        if end is None:  # older than all epochs that are known still: nothing here is of it
            return self.log.start_offset if offset > self.log.start_offset else None
        if end.epoch < last_epoch or end.end_offset < offset:
            return end.end_offset
        return None

    def bytes_from(self, offset: int, end_offset: int | None = None) -> int:
        """About how many bytes lie between two offsets, by the mean size of the log's records. The
        end is by default the high watermark."""
        log = self.log
        end_offset = self.state.high_watermark if end_offset is None else end_offset
        records = max(1, log.written_end_offset - log.start_offset)
        return (end_offset - offset) * log.size_bytes // records

    def is_warm(self, offset: int) -> bool:
        """True if reading there is fit for the event loop."""
        return self.log.reads_from_memory(offset)

    def read(self, offset: int, bytes_max: int, stop_offset: int, *, verified: bool = False) -> Run:
        """Batches from the one that holds ``offset``, below the high watermark. A batch that
        reaches beyond ``stop_offset`` is given alone. All have the same timestamp type.
        ``verified``: see ``Log.read``. Any thread. Raises StorageError."""
        mark = self.state.high_watermark
        data = self.log.read(offset, bytes_max, min(mark, stop_offset), verified=verified)
        if not data and stop_offset < mark:
            data = self.log.read(offset, 1, mark, verified=verified)
        run = measure(data, offset)
        return of_one_timestamp_type(run) if self.settings.was_retyped else run

    def read_refusal(self, error: BaseException) -> ServiceError:
        """The answer to a reader whose read failed."""
        if isinstance(error, ServiceError):
            return error
        if isinstance(error, OffsetOutOfRangeError):
            following = self.state.role is Role.FOLLOWING  # its leader may have it
            reason = Reason.OFFSET_NOT_AVAILABLE if following else Reason.OFFSET_OUT_OF_RANGE
            return ServiceError(reason, str(error))
        if isinstance(error, StorageError):
            return self.note_failure(error)
        return refusal_of(error)

    def end_offset_for_clients(self) -> int:
        """The end offset, only within the session (invariants 3, 18). Raises ServiceError."""
        self.check_readable()
        self._context.check_session()
        return self.state.readable_end()

    @property
    def online(self) -> bool:
        """True if this replica serves as it should."""
        return self.state.role in (Role.LEADING, Role.FOLLOWING) and self.log.failure is None
