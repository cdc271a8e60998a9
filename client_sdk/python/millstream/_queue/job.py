"""``Job``: a record of a queue that is locked for this consumer, and the outcomes it can have."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Generic, NamedTuple

from millstream._client.durations import Duration, duration_ms
from millstream._client.value_types import V
from millstream._fetch.records import Headers
from millstream._handlers.failures import RejectJob as RejectJob  # Pickles name this module.
from millstream._handlers.failures import RetryJob as RetryJob
from millstream._handlers.failures import error_text
from millstream.v1 import broker_service_pb2
from millstream.v1 import queue_service_pb2 as pb


class Outcome(NamedTuple):
    """The result of an attempt, as a consumer reports it."""

    type: "pb.AcknowledgeType.ValueType"
    # None: the consumer's growing delay.
    delay_ms: int | None = 0
    error: str = ""


ACCEPTED = Outcome(pb.ACKNOWLEDGE_TYPE_ACCEPT)
GIVEN_BACK = Outcome(pb.ACKNOWLEDGE_TYPE_GIVE_BACK)


@dataclass(eq=False, slots=True)
class Lock:
    """The lock on some records of one partition that were delivered together."""

    lock_id: int
    # Monotonic times. Before ``valid_until_ms``, the lock has certainly not expired.
    received_ms: int
    valid_until_ms: int


#: The lock of a job that has lost its own.
LOST = Lock(0, -(1 << 62), -(1 << 62))


class Outbox:
    """Carries finished jobs from any thread to the session, which is woken once per batch."""

    def __init__(self, now_ms: Callable[[], int], wake: Callable[[], None]) -> None:
        self.now_ms = now_ms
        self.jobs: deque[Job] = deque()
        self.wake = wake
        # The session clears this before it takes the jobs.
        self.is_awake = False

    def notify(self) -> None:
        """Wake the session, unless it will run anyway."""
        if not self.is_awake:
            self.is_awake = True
            try:
                self.wake()
            except BaseException:  # such as Ctrl-C
                self.is_awake = False
                raise


class Job(Generic[V]):
    """A record that is locked for this consumer until it has an outcome.

    It has the attributes of a ``ConsumerRecord``, and ``attempt``, which is 1 at the first
    delivery. The methods return at once, and any thread may call them. Only the first outcome
    counts.
    """

    __slots__ = (
        "_content",
        "_is_given_up",
        "_lock",
        "_outbox",
        "_outcome",
        "_started_ms",
        "_traced_attempt",  # Only the OpenTelemetry instrumentor sets this.
        "attempt",
        "headers",
        "key",
        "leader_epoch",
        "offset",
        "partition",
        "timestamp_ms",
        "topic",
        "value",
    )

    def __init__(
        self,
        topic: str,
        partition: int,
        attempt: int,
        record: broker_service_pb2.SubscribedRecord,
        lock: Lock,
        outbox: Outbox,
    ) -> None:
        self.topic = topic
        self.partition = partition
        self.attempt = attempt
        self.offset: int = record.offset
        self.timestamp_ms: int = record.timestamp_ms
        self.leader_epoch: int = record.leader_epoch
        self.key: Any = record.key if record.HasField("key") else None
        value: Any = record.value or (b"" if record.HasField("value") else None)
        self.value: V = value
        self.headers: Headers = ()
        if headers := record.headers:
            self.headers = tuple(
                [(one.name, one.value if one.HasField("value") else None) for one in headers]
            )
        # The record before any deserializer. A recreated topic has other records at its offsets.
        self._content = self.timestamp_ms, self.key, self.value, self.headers
        self._lock = lock
        self._outbox = outbox
        self._outcome: Outcome | None = None
        # When the application received the job. None: it is only prefetched.
        self._started_ms: int | None = None
        # True if the consumer has released the job, although the application still works on it.
        self._is_given_up = False

    @property
    def timestamp(self) -> int:
        """Kafka's name for ``timestamp_ms``."""
        return self.timestamp_ms

    @property
    def is_locked(self) -> bool:
        """True while it is certain that no other worker has this job.

        It is False while the lock cannot be renewed in time, and after the job's outcome.
        """
        return self._outcome is None and self._outbox.now_ms() < self._lock.valid_until_ms

    @property
    def lock_lost(self) -> bool:
        """True if the lock is known to be lost. The job's outcome then has no effect."""
        return self._lock is LOST

    def accept(self) -> None:
        """Finish the job, so that it is never delivered again."""
        self._finish(ACCEPTED)

    def release(self, delay: Duration | None = None, error: str | BaseException = "") -> None:
        """Fail this attempt. The job is retried after ``delay``, or becomes a dead letter if this
        was its last attempt. The default delay grows with each attempt. A delay beyond an
        explicit retention also makes the job a dead letter."""
        delay_ms = None if delay is None else duration_ms("delay", delay)
        self._finish(Outcome(pb.ACKNOWLEDGE_TYPE_RELEASE, delay_ms, error_text(error)))

    def reject(self, error: str | BaseException = "") -> None:
        """Make the job a dead letter without further attempts."""
        self._finish(Outcome(pb.ACKNOWLEDGE_TYPE_REJECT, 0, error_text(error)))

    def give_back(self) -> None:
        """Return a job that was not started. This delivery does not count as an attempt."""
        self._finish(GIVEN_BACK)

    def _finish(self, outcome: Outcome) -> None:
        if self._outcome is None:
            outbox = self._outbox
            self._outcome = outcome
            outbox.jobs.append(self)
            if not outbox.is_awake:
                outbox.notify()

    def __repr__(self) -> str:
        return (
            f"Job(topic={self.topic!r}, partition={self.partition}, offset={self.offset}, "
            f"attempt={self.attempt})"
        )


def name_of(job: Job) -> str:
    """Return how log messages refer to a job."""
    return f"the job at offset {job.offset} of {job.topic}-{job.partition}"
