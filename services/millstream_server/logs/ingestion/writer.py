"""Stores the log lines that a protocol has decoded, and separates permanent errors from temporary
ones::

    with store.writer(caller, len(request)) as writer:
        target = await writer.target(source)
        await writer.add(target, line, timestamp_ms)
        await writer.finish()

Senders drop a batch unless its error has one of a few statuses, and UNAVAILABLE is the only status
that all of them retry. An error is therefore reported as permanent only if it is known to be
permanent. Every other error becomes UNAVAILABLE.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Protocol, Self

from msgspec import Struct

from millstream.transport.tracebacks import without_tracebacks
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.record_pb2 import Header
from millstream_metadata.image import TopicState
from millstream_metadata.topics.topic_config import TopicSettings, check_record_size, settings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.access import topics
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.transport.client_tasks import results_of

_PERMANENT_FOR_A_TOPIC = frozenset(
    {
        Reason.INTERNAL_TOPIC,
        Reason.INVALID_TOPIC_NAME,
        Reason.PERMISSION_DENIED,
        Reason.UNKNOWN_TOPIC,
    }
)
_PERMANENT_FOR_A_RECORD = frozenset(
    {
        Reason.CORRUPT_BATCH,
        Reason.INVALID_REQUEST,
        Reason.RECORD_TOO_LARGE,
        Reason.REQUEST_TOO_LARGE,
    }
)
# Records are published in portions of at most this size.
_PORTION_RECORDS = 2_000
_PORTION_BYTES = 1024 * 1024


def _unavailable(error: ServiceError) -> ServiceError:
    """Convert a temporary error to UNAVAILABLE, the status that makes a sender retry."""
    return ServiceError(
        Reason.UNAVAILABLE, f"{error.reason}: {error.message}", retry_after_ms=error.retry_after_ms
    )


class Publisher(Protocol):
    """Appends records on the leaders of their partitions. The broker implements it."""

    async def writable_topic(self, name: str, caller: Caller) -> TopicState:
        """Return a topic, after creating it if that is allowed. Raises ServiceError."""

    def partition_for(self, topic: TopicState, key: bytes | None) -> int:
        """Return the partition for a key."""

    async def publish(self, request: pb.PublishRequest, caller: Caller) -> pb.PublishResponse:
        """Append records. Raises ServiceError."""


class Budget(Protocol):
    """Limits the total size of the requests in flight."""

    def take(self, size: int, retry_after_ms: int) -> None:
        """Reserve bytes. Raises ServiceError THROTTLED."""

    def give_back(self, size: int) -> None:
        """Release reserved bytes."""


class Source(Struct, frozen=True):
    """The topic, key and headers that the lines of one sender share."""

    topic: str
    key: bytes | None
    # An encoded `PublishRecord` with only the key and the headers.
    template: bytes
    shared_bytes: int

    @classmethod
    def of(cls, topic: str, key: bytes | None, headers: Mapping[str, bytes | None]) -> Self:
        """Encode the shared parts. The result may be cached for other requests."""
        listed = [Header(name=name, value=value) for name, value in headers.items()]
        template = pb.PublishRecord(key=key, headers=listed)  # type: ignore[arg-type]
        sizes = (len(name.encode()) + len(value or b"") for name, value in headers.items())
        return cls(topic, key, template.SerializeToString(), len(key or b"") + sum(sizes))


class Target(Struct, frozen=True):
    """A source, and the partition that its lines are written to."""

    source: Source
    partition: int
    settings: TopicSettings

    @property
    def line_bytes_max(self) -> int:
        """The size of the largest line that the topic accepts."""
        return self.settings.max_message_bytes - self.source.shared_bytes


class LineStore(Struct, frozen=True):
    """The parts and settings of a broker that all protocols use to store lines."""

    publisher: Publisher
    budget: Budget
    clock: Clock
    topic_defaults: Mapping[str, str]
    request_bytes_max: int
    throttle_retry_ms: int

    @contextmanager
    def writer(self, caller: Caller, size: int) -> Iterator["LineWriter"]:
        """Open the writer for a request of ``size`` bytes. Raises ServiceError UNAVAILABLE."""
        try:
            self.budget.take(size, self.throttle_retry_ms)
        except ServiceError as error:
            raise _unavailable(error) from None
        try:
            yield LineWriter(self, caller)
        finally:
            self.budget.give_back(size)


class LineWriter:
    """Publishes the lines of one request, one portion after another, which keeps the order within
    each partition. Its coroutines raise ServiceError UNAVAILABLE after a temporary error."""

    def __init__(self, store: LineStore, caller: Caller) -> None:
        #: The number of lines that can never be stored, and the error of the first.
        self.rejected = 0
        self.first_error: ServiceError | None = None
        self._store = store
        self._caller = caller
        self._has_stored = False
        # Half of the request size limit is reserved for the request's other fields.
        self._portion_bytes_max = min(_PORTION_BYTES, store.request_bytes_max // 2)
        self._topics: dict[str, TopicState | ServiceError] = {}
        # One request per partition, so that a rejected request has stored nothing.
        self._portion: dict[tuple[str, int], list[pb.PublishRecord]] = {}
        self._portion_records = 0
        self._portion_bytes = 0

    async def target(self, source: Source) -> Target | ServiceError:
        """Return a source's target, or the permanent error with which to ``reject`` its lines."""
        name, store = source.topic, self._store
        if name not in self._topics:
            try:
                await self._caller.access.check(topics([name]))
                self._topics[name] = await store.publisher.writable_topic(name, self._caller)
            except ServiceError as error:
                if error.reason not in _PERMANENT_FOR_A_TOPIC:
                    raise _unavailable(error) from None
                self._topics[name] = without_tracebacks(error)
        if isinstance(topic := self._topics[name], ServiceError):
            return topic
        partition = store.publisher.partition_for(topic, source.key)
        return Target(source, partition, settings(topic.configs, store.topic_defaults))

    async def add(self, target: Target, line: bytes, timestamp_ms: int | None) -> None:
        """Add a line or reject it, first publishing the current portion if it is full."""
        try:
            self._check(target, line, timestamp_ms)
        except ServiceError as error:
            self.reject(1, error)
            return
        record = pb.PublishRecord.FromString(target.source.template)
        record.value = line
        if timestamp_ms is not None:
            record.timestamp_ms = timestamp_ms
        size = record.ByteSize()
        if (
            self._portion_records == _PORTION_RECORDS
            or self._portion_bytes + size > self._portion_bytes_max
        ):
            await self._flush()
        self._portion.setdefault((target.source.topic, target.partition), []).append(record)
        self._portion_records += 1
        self._portion_bytes += size

    def reject(self, count: int, error: ServiceError) -> None:
        """Count lines that can never be stored."""
        self.rejected += count
        without_tracebacks(error)
        self.first_error = self.first_error or error

    async def finish(self) -> None:
        """Publish the remaining lines. Raises ``first_error`` if every line was rejected."""
        await self._flush()
        if self.first_error is not None and not self._has_stored:
            raise self.first_error

    def _check(self, target: Target, line: bytes, timestamp_ms: int | None) -> None:
        """Raise ServiceError for a line that would make the leader reject its whole portion."""
        check_record_size(target.source.shared_bytes + len(line), target.settings.max_message_bytes)
        bounds = target.settings.timestamp_bounds
        if bounds is None or timestamp_ms is None:
            return
        if violation := bounds.violation(timestamp_ms, self._store.clock.wall_ms()):
            raise ServiceError(Reason.INVALID_REQUEST, violation)

    async def _flush(self) -> None:
        portion, self._portion = self._portion, {}
        self._portion_records = self._portion_bytes = 0
        calls = [self._publish(*partition, records) for partition, records in portion.items()]
        await (calls[0] if len(calls) == 1 else results_of(calls))

    async def _publish(self, topic: str, partition: int, records: list[pb.PublishRecord]) -> None:
        """Publish records. If the leader rejects them because of an invalid record, publish each
        half separately, until only the invalid records remain."""
        try:
            await self._store.publisher.publish(
                pb.PublishRequest(topic=topic, partition=partition, records=records), self._caller
            )
            self._has_stored = True
            return
        except ServiceError as error:
            if error.indeterminate or error.reason not in _PERMANENT_FOR_A_RECORD:
                raise _unavailable(error) from None
            if len(records) == 1:
                self.reject(1, ServiceError(error.reason, f"{error.message} (topic {topic})"))
                return
        middle = len(records) // 2
        await self._publish(topic, partition, records[:middle])
        await self._publish(topic, partition, records[middle:])
