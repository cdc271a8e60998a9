"""Appends in progress, and the queues in which they wait for acknowledgement. No I/O."""

from bisect import insort
from collections import deque
from collections.abc import Callable, Mapping, Sequence

from msgspec import Struct

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.storage.model.appends import IncomingBatch

AppendDone = Callable[["Append", ServiceError | None], None]
#: By a record's part ("key" or "value") and the id or GUID that it names, the ascending indexes of
#: an append's records. None stands for the parts that name no schema.
NamedSchemas = Mapping[tuple[str, int | bytes | None], Sequence[int]]
_ACKS_ALL = (pb.ACKS_ALL, pb.ACKS_UNSPECIFIED)


class Join(Struct, eq=False):
    """A call that asks a transaction's coordinator to confirm the partitions of some appends."""

    is_finished: bool = False
    # The number of the transaction, unless the call has failed with ``error``.
    number: int = 0
    error: ServiceError | None = None
    callbacks: list[Callable[[], None]] = []

    def finish(self) -> None:
        """Notify the waiting appends, after ``number`` or ``error`` has been set."""
        self.is_finished = True
        callbacks = self.callbacks
        self.callbacks = []
        for callback in callbacks:
            callback()


class Append(Struct, eq=False):
    """One append to one partition. It holds the batches and, once ``done`` has been called without
    an error, the offsets that they were assigned."""

    topic_id: bytes
    partition: int
    encoded: Sequence[bytes]
    acks: pb.Acks.ValueType
    # Zero means the broker's default.
    timeout_ms: int
    # On the event loop's clock, for latency metrics.
    received_at_s: float
    # Called once, on the event loop, possibly before ``submit`` returns.
    done: AppendDone
    # None means that the epoch is not checked.
    leader_epoch: int | None = None
    # True if the caller is a node of the cluster. Only nodes may write to internal topics.
    from_node: bool = False
    # True if the append has ``kafka_records`` instead of ``encoded`` batches.
    from_kafka: bool = False
    # Empty unless the batches are transactional.
    transactional_id: str = ""
    # Fails the whole request if ``done`` raises an exception. None means that ``done`` is called
    # again with the error, which is enough for a callback that only resolves a future.
    abort: Callable[[ServiceError], None] | None = None
    # As in ``Caller``.
    has_checked_lines: bool = False
    # True if this broker built the batches, from records whose sizes and times it has checked.
    has_valid_batches: bool = False
    # The ``records`` of a partition in Kafka's Produce request, until they are wrapped.
    kafka_records: bytes | memoryview = b""

    # The broker sets the remaining fields.
    batches: Sequence[IncomingBatch] = ()
    # The reason why the batches are invalid. An error of the partition takes precedence.
    fault: ServiceError | None = None
    # Set if the topic requires schemas.
    named_schemas: NamedSchemas | None = None
    # Set if a policy or a missing schema rejects some records. It is reported only if the batches
    # would be appended otherwise, so that it proves that no earlier attempt has stored them.
    rejection: ServiceError | None = None
    # True if the payloads need no validation or conversion on a thread.
    has_valid_payloads: bool = False
    # True if a policy has replaced the batches of a Kafka producer with columnar ones.
    was_converted: bool = False
    # The number of records that policies have removed from the batches.
    dropped_count: int = 0
    # True if every replica in the ISR must have the records.
    acks_all: bool = True
    # Set if the append would open a transaction in the partition.
    join: Join | None = None
    appended_at_s: float = 0.0
    # True if the first batch is a duplicate that is too old for its offset to be known.
    forgotten: bool = False
    # None if the records are duplicates that are too old for their offset to be known.
    base_offset: int | None = None
    # The append is acknowledged when ``last_offset`` is, and fails at the monotonic deadline.
    last_offset: int = -1
    deadline_ms: int = 0
    append_timestamp_ms: int = 0
    log_start_offset: int = 0
    # True if the timestamp of the records is their append time.
    log_append_time: bool = False
    acknowledged_epoch: int = 0
    durability: pb.Durability.ValueType = pb.DURABILITY_UNSPECIFIED

    def __post_init__(self) -> None:
        self.acks_all = self.acks in _ACKS_ALL


#: A pending append with its failure, or with None if it was acknowledged.
Outcome = tuple[Append, ServiceError | None]


def _last_offset(append: Append) -> int:
    return append.last_offset


class WaitingAppends:
    """The pending appends of one partition, in offset order. Each append leaves with exactly one
    outcome, unless it is removed with ``forget``."""

    __slots__ = ("for_all", "for_leader")

    def __init__(self) -> None:
        # Both queues are ordered by last offset. The first waits for the high watermark, and the
        # second for the leader's own log end offset.
        self.for_all: deque[Append] = deque()
        self.for_leader: deque[Append] = deque()

    def add(self, append: Append) -> None:
        """Add a pending append."""
        waiting = self.for_all if append.acks_all else self.for_leader
        if not waiting or waiting[-1].last_offset <= append.last_offset:
            waiting.append(append)
        else:  # A duplicate may wait for an offset below the newest one.
            insort(waiting, append, key=_last_offset)

    def acknowledge(self, high_watermark: int, own_end: int) -> list[Outcome]:
        """Remove and acknowledge the appends that these offsets cover."""
        outcomes: list[Outcome] = []
        for_all = self.for_all
        for_leader = self.for_leader
        while for_all and for_all[0].last_offset < high_watermark:
            outcomes.append((for_all.popleft(), None))
        while for_leader and for_leader[0].last_offset < own_end:
            outcomes.append((for_leader.popleft(), None))
        return outcomes

    def fail(self, failure: ServiceError, *, only_for_all: bool = False) -> list[Outcome]:
        """Fail all pending appends, or only those with ``acks=all``."""
        outcomes: list[Outcome] = []
        for waiting in (self.for_all,) if only_for_all else (self.for_all, self.for_leader):
            outcomes += [(append, failure) for append in waiting]
            waiting.clear()
        return outcomes

    def truncate(self, end_offset: int, failure: ServiceError) -> list[Outcome]:
        """Fail the appends that wait for offsets that were truncated."""
        outcomes: list[Outcome] = []
        for waiting in (self.for_all, self.for_leader):
            while waiting and waiting[-1].last_offset >= end_offset:
                outcomes.append((waiting.pop(), failure))
        return outcomes[::-1]

    def forget(self, append: Append) -> bool:
        """Remove one append. Return False if it already has an outcome."""
        for waiting in (self.for_all, self.for_leader):
            if append in waiting:
                waiting.remove(append)
                return True
        return False

    def expire(self, now_ms: int) -> list[Outcome]:
        """Fail the appends whose deadline has passed."""
        outcomes: list[Outcome] = []
        for waiting in (self.for_all, self.for_leader):
            late = [append for append in waiting if append.deadline_ms <= now_ms]
            if not late:
                continue
            kept = [append for append in waiting if append.deadline_ms > now_ms]
            waiting.clear()
            waiting.extend(kept)
            failure = ServiceError(
                Reason.TIMED_OUT, "the append was not acknowledged in time", indeterminate=True
            )
            outcomes += [(append, failure) for append in late]
        return outcomes
