"""Appends in progress, and the queues in which they wait for acknowledgement. No I/O."""

from bisect import insort
from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.storage.model.appends import IncomingBatch
from millstream_server.storage.model.producers import Verdict

AppendDone = Callable[["Append", ServiceError | None], None]


class Append:
    """One append to one partition. It holds the batches and, once ``done`` has been called without
    an error, the offsets that they were assigned."""

    __slots__ = (
        "acknowledged_epoch",
        "acks_all",
        "append_timestamp_ms",
        "appended_at_s",
        "base_offset",
        "batches",
        "deadline_ms",
        "done",
        "durability",
        "encoded",
        "forgotten",
        "from_kafka",
        "from_node",
        "last_offset",
        "leader_epoch",
        "log_append_time",
        "log_start_offset",
        "partition",
        "received_at_s",
        "repeats",
        "timeout_ms",
        "topic_id",
    )

    def __init__(
        self,
        topic_id: bytes,
        partition: int,
        encoded: Sequence[bytes],
        *,
        acks: pb.Acks.ValueType,
        timeout_ms: int,
        received_at_s: float,
        done: AppendDone,
        leader_epoch: int | None = None,
        from_node: bool = False,
        from_kafka: bool = False,
    ) -> None:
        self.topic_id = topic_id
        self.partition = partition
        self.encoded = encoded
        self.batches: list[IncomingBatch] = []
        # True if every replica in the ISR must have the records.
        self.acks_all = acks in (pb.ACKS_ALL, pb.ACKS_UNSPECIFIED)
        # Zero means the broker's default.
        self.timeout_ms = timeout_ms
        # Times on the event loop's clock, for latency metrics.
        self.received_at_s = received_at_s
        self.appended_at_s = 0.0
        # None means that the epoch is not checked.
        self.leader_epoch = leader_epoch
        # True if the caller is a node of the cluster. Only nodes may write to internal topics.
        self.from_node = from_node
        # True if ``kafka_intake.wrap`` created the batches.
        self.from_kafka = from_kafka
        # Called once, on the event loop, possibly before ``submit`` returns.
        self.done = done
        # The verdicts for batches that are duplicates.
        self.repeats: Sequence[Verdict] = ()
        # True if the first batch is a duplicate that is too old for its offset to be known.
        self.forgotten = False
        # None if the records are duplicates that are too old for their offset to be known.
        self.base_offset: int | None = None
        # The append is acknowledged when ``last_offset`` is, and fails at the monotonic deadline.
        self.last_offset = -1
        self.deadline_ms = 0
        self.append_timestamp_ms = 0
        self.log_start_offset = 0
        # True if the timestamp of the records is their append time.
        self.log_append_time = False
        self.acknowledged_epoch = 0
        self.durability: pb.Durability.ValueType = pb.DURABILITY_UNSPECIFIED


class Outcome(NamedTuple):
    """The result of a pending append. ``failure`` is None if it was acknowledged."""

    append: Append
    failure: ServiceError | None


def _last_offset(append: Append) -> int:
    return append.last_offset


class WaitingAppends:
    """The pending appends of one partition, in offset order. Each append leaves with exactly one
    outcome, unless it is removed with ``forget``."""

    __slots__ = ("_for_all", "_for_leader")

    def __init__(self) -> None:
        # Both queues are ordered by last offset. The first waits for the high watermark, and the
        # second for the leader's own log end offset.
        self._for_all: deque[Append] = deque()
        self._for_leader: deque[Append] = deque()

    def __len__(self) -> int:
        return len(self._for_all) + len(self._for_leader)

    def add(self, append: Append) -> None:
        """Add a pending append."""
        waiting = self._for_all if append.acks_all else self._for_leader
        if not waiting or waiting[-1].last_offset <= append.last_offset:
            waiting.append(append)
        else:  # A duplicate may wait for an offset below the newest one.
            insort(waiting, append, key=_last_offset)

    def acknowledge(self, high_watermark: int, own_end: int) -> list[Outcome]:
        """Remove and acknowledge the appends that these offsets cover."""
        outcomes: list[Outcome] = []
        for waiting, end in ((self._for_all, high_watermark), (self._for_leader, own_end)):
            while waiting and waiting[0].last_offset < end:
                outcomes.append(Outcome(waiting.popleft(), None))
        return outcomes

    def fail(self, failure: ServiceError, *, only_for_all: bool = False) -> list[Outcome]:
        """Fail all pending appends, or only those with ``acks=all``."""
        outcomes: list[Outcome] = []
        for waiting in (self._for_all,) if only_for_all else (self._for_all, self._for_leader):
            outcomes += [Outcome(append, failure) for append in waiting]
            waiting.clear()
        return outcomes

    def truncate(self, end_offset: int, failure: ServiceError) -> list[Outcome]:
        """Fail the appends that wait for offsets that were truncated."""
        outcomes: list[Outcome] = []
        for waiting in (self._for_all, self._for_leader):
            while waiting and waiting[-1].last_offset >= end_offset:
                outcomes.append(Outcome(waiting.pop(), failure))
        return outcomes[::-1]

    def forget(self, append: Append) -> bool:
        """Remove one append. Return False if it already has an outcome."""
        for waiting in (self._for_all, self._for_leader):
            if append in waiting:
                waiting.remove(append)
                return True
        return False

    def expire(self, now_ms: int) -> list[Outcome]:
        """Fail the appends whose deadline has passed."""
        outcomes: list[Outcome] = []
        for waiting in (self._for_all, self._for_leader):
            late = [append for append in waiting if append.deadline_ms <= now_ms]
            if not late:
                continue
            kept = [append for append in waiting if append.deadline_ms > now_ms]
            waiting.clear()
            waiting.extend(kept)
            failure = ServiceError(
                Reason.TIMED_OUT, "the append was not acknowledged in time", indeterminate=True
            )
            outcomes += [Outcome(append, failure) for append in late]
        return outcomes
