"""OTLP's `Export`: publishes log records, and answers in the three ways that OTLP knows.

Records that can never be stored are counted in a partial success, and the others are stored. What
may work later fails as UNAVAILABLE, the status that every exporter tries again; records that were
stored until then are stored twice. A request of which nothing can be stored fails for good.
"""

import asyncio

from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp
from opentelemetry.proto.logs.v1.logs_pb2 import ResourceLogs

from millstream.v1 import broker_service_pb2 as pb
from millstream.v1.errors_pb2 import RETRY_ADVICE_NEVER
from millstream_metadata.topic_config import settings
from millstream_server.broker.otlp.log_records import attributes_of, count_of, records_of
from millstream_server.broker.otlp.templates import key_of, topic_of
from millstream_server.broker.publishing import Publishing
from millstream_server.broker.replicas.config import BrokerConfig
from millstream_server.broker.replicas.refusal import Refusal
from millstream_server.runtime.errors import ServiceError, retry_advice

EXPORT = otlp.DESCRIPTOR.services_by_name["LogsService"].methods_by_name["Export"]
# Of one request. Every record repeats its resource and its scope, so a small request could
# otherwise fill a disk.
_RECORDS_MAX = 100_000
_REPEATED_BYTES_MAX = 256 * 1024 * 1024
# Records are converted on the event loop: so many before others get their turn.
_RECORDS_PER_TURN = 200
# Of one `Publish`.
_PORTION_RECORDS = 2_000
_PORTION_BYTES = 1024 * 1024


async def export(
    config: BrokerConfig, publishing: Publishing, request: otlp.ExportLogsServiceRequest
) -> otlp.ExportLogsServiceResponse:
    """Store the records of a request. Raises ServiceError."""
    if not config.otlp_logs_topic:
        raise ServiceError("UNSUPPORTED", "this broker takes no logs: otlp.logs.topic is empty")
    count = _checked_count(request)
    run = _Export(config, publishing)
    for logs in request.resource_logs:
        await run.add(logs)
    await run.flush()
    response = otlp.ExportLogsServiceResponse()
    if run.first_error is not None:
        if run.rejected == count:
            raise run.first_error
        response.partial_success.rejected_log_records = run.rejected
        response.partial_success.error_message = run.first_error.message
    return response


def _checked_count(request: otlp.ExportLogsServiceRequest) -> int:
    count = scopes = repeated_bytes = 0
    for logs in request.resource_logs:
        scopes += max(1, len(logs.scope_logs))
        if scopes > _RECORDS_MAX:
            break
        resource_bytes = logs.resource.ByteSize()
        for scoped in logs.scope_logs:
            count += len(scoped.log_records)
            repeated_bytes += len(scoped.log_records) * (resource_bytes + scoped.scope.ByteSize())
    if max(count, scopes) > _RECORDS_MAX or repeated_bytes > _REPEATED_BYTES_MAX:
        raise ServiceError(
            "REQUEST_TOO_LARGE",
            f"an export may have {_RECORDS_MAX} records, whose resources and scopes take "
            f"{_REPEATED_BYTES_MAX} bytes: send smaller batches",
        )
    return count


class _Export:
    """One request on its way. Portions are published one after another, which keeps their order."""

    def __init__(self, config: BrokerConfig, publishing: Publishing) -> None:
        self.rejected = 0
        self.first_error: ServiceError | None = None
        self._config = config
        self._publishing = publishing
        # Half leaves room for what a request has around its records.
        self._portion_bytes_max = min(_PORTION_BYTES, config.request_bytes_max // 2)
        self._portion = pb.PublishRequest()
        self._portion_bytes = 0

    async def add(self, logs: ResourceLogs) -> None:
        """Take the records of a resource."""
        if not (count := count_of(logs)):
            return
        attributes = attributes_of(logs)
        try:
            name = topic_of(self._config.otlp_logs_topic, attributes)
            topic = await self._publishing.writable_topic(name)
        except ServiceError as error:
            if error.reason == "UNKNOWN_TOPIC":  # it must not hold up the records of other topics
                self._reject(count, error)
            else:
                self._fail(count, error)
            return
        bytes_max = settings(topic.configs, self._config.topic_defaults).max_message_bytes
        key = key_of(self._config.otlp_logs_key, attributes)
        shared_bytes = len(key or b"") + sum(
            len(header.encode()) + len(value or b"") for header, value in attributes.items()
        )
        for number, record in enumerate(records_of(logs, key, attributes)):
            if number % _RECORDS_PER_TURN == 0:
                await asyncio.sleep(0)
            size = shared_bytes + len(record.value)
            if size <= bytes_max:
                await self._put(topic.name, record)
            else:  # it would take its whole portion with it
                message = f"a record of {size} bytes exceeds max.message.bytes={bytes_max}"
                self._reject(1, ServiceError("RECORD_TOO_LARGE", message))

    async def _put(self, topic: str, record: pb.PublishRecord) -> None:
        size = record.ByteSize()
        if (
            topic != self._portion.topic
            or len(self._portion.records) == _PORTION_RECORDS
            or self._portion_bytes + size > self._portion_bytes_max
        ):
            await self.flush()
            self._portion.topic = topic
        self._portion.records.append(record)
        self._portion_bytes += size

    async def flush(self) -> None:
        """Publish what waits."""
        portion, self._portion, self._portion_bytes = self._portion, pb.PublishRequest(), 0
        if portion.records:
            try:
                await self._publishing.publish(portion)
            except (ServiceError, Refusal) as error:
                self._fail(len(portion.records), error)

    def _fail(self, count: int, error: ServiceError | Refusal) -> None:
        """Reject so many records, or fail the request if another try may store them."""
        if error.indeterminate or retry_advice(error.reason) != RETRY_ADVICE_NEVER:
            raise ServiceError("UNAVAILABLE", str(error), retry_after_ms=error.retry_after_ms)
        self._reject(count, error)

    def _reject(self, count: int, error: ServiceError | Refusal) -> None:
        self.rejected += count
        self.first_error = self.first_error or ServiceError(error.reason, error.message)
