"""Publishes the records of one OTLP export, and separates permanent errors from temporary ones.

Exporters drop a batch unless its error has one of a few statuses, and UNAVAILABLE is the only
status that all exporters retry. An error is therefore reported as permanent only if it is known to
be permanent. Every other error becomes UNAVAILABLE.
"""

from millstream.transport.tracebacks import without_tracebacks
from millstream.v1 import broker_service_pb2 as pb
from millstream_metadata.image import TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.produce.publishing import Publishing, results_of
from millstream_server.broker.replicas.config import BrokerConfig
from millstream_server.runtime.rpc.access import topics
from millstream_server.runtime.rpc.callers import Caller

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


def unavailable(error: ServiceError) -> ServiceError:
    """Convert a temporary error to UNAVAILABLE, the status that makes an exporter retry."""
    return ServiceError(
        Reason.UNAVAILABLE, f"{error.reason}: {error.message}", retry_after_ms=error.retry_after_ms
    )


class Delivery:
    """Publishes one portion after another, which keeps the order within each partition."""

    def __init__(self, config: BrokerConfig, publishing: Publishing, caller: Caller) -> None:
        self.rejected = 0
        self.first_error: ServiceError | None = None
        self._publishing = publishing
        self._caller = caller
        # Half of the request size limit is reserved for the request's other fields.
        self._portion_bytes_max = min(_PORTION_BYTES, config.request_bytes_max // 2)
        self._topics: dict[str, TopicState | ServiceError] = {}
        # One request per partition, so that a rejected request has stored nothing.
        self._portion: dict[tuple[str, int], list[pb.PublishRecord]] = {}
        self._portion_records = 0
        self._portion_bytes = 0

    async def topic(self, name: str) -> TopicState | ServiceError:
        """Return the topic, or the permanent error that prevents writing to it. Raises ServiceError
        UNAVAILABLE."""
        if name not in self._topics:
            try:
                await self._caller.access.check(topics([name]))
                self._topics[name] = await self._publishing.writable_topic(name, self._caller)
            except ServiceError as error:
                if error.reason not in _PERMANENT_FOR_A_TOPIC:
                    raise unavailable(error) from None
                self._topics[name] = without_tracebacks(error)
        return self._topics[name]

    async def add(self, topic: str, partition: int, record: pb.PublishRecord) -> None:
        """Add a record, first publishing the current portion if it is full. Raises ServiceError
        UNAVAILABLE."""
        size = record.ByteSize()
        if (
            self._portion_records == _PORTION_RECORDS
            or self._portion_bytes + size > self._portion_bytes_max
        ):
            await self.flush()
        self._portion.setdefault((topic, partition), []).append(record)
        self._portion_records += 1
        self._portion_bytes += size

    async def flush(self) -> None:
        """Publish the records that were added. Raises ServiceError UNAVAILABLE."""
        portion, self._portion = self._portion, {}
        self._portion_records = self._portion_bytes = 0
        calls = [self._publish(*place, records) for place, records in portion.items()]
        await (calls[0] if len(calls) == 1 else results_of(calls))

    def reject(self, count: int, error: ServiceError) -> None:
        """Count records that can never be stored."""
        self.rejected += count
        without_tracebacks(error)
        self.first_error = self.first_error or error

    async def _publish(self, topic: str, partition: int, records: list[pb.PublishRecord]) -> None:
        """Publish records. If the leader rejects them because of an invalid record, publish each
        half separately, until only the invalid records remain."""
        try:
            await self._publishing.publish(
                pb.PublishRequest(topic=topic, partition=partition, records=records), self._caller
            )
            return
        except ServiceError as error:
            if error.indeterminate or error.reason not in _PERMANENT_FOR_A_RECORD:
                raise unavailable(error) from None
            if len(records) == 1:
                self.reject(1, ServiceError(error.reason, f"{error.message} (topic {topic})"))
                return
        middle = len(records) // 2
        await self._publish(topic, partition, records[:middle])
        await self._publish(topic, partition, records[middle:])
