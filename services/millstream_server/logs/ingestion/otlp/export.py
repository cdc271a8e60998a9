"""Serves OTLP's `Export`, decoding one log record at a time.

An export can fail in three ways. If some records can never be stored, the response counts them in a
partial success, and the others are stored. If no record can be stored, the export fails
permanently. A temporary error fails the export with UNAVAILABLE. The exporter then retries it,
which duplicates the records that were already stored.
"""

import asyncio
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any, TypeVar

from google.protobuf.message import Message
from msgspec import Struct
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream.transport.tracebacks import without_tracebacks
from millstream.v1.broker_service_pb2 import PublishRecord
from millstream.v1.record_pb2 import Header
from millstream_metadata.topics.topic_config import TopicSettings, settings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.produce.publishing import Publishing
from millstream_server.broker.produce.validation import check_record_size
from millstream_server.broker.replicas.config import BrokerConfig
from millstream_server.logs.ingestion.otlp.layout import Layout, Scope
from millstream_server.logs.ingestion.otlp.log_records import fields_of, headers_and_origin, line_of
from millstream_server.logs.ingestion.otlp.repair import TOO_DEEP, decode
from millstream_server.logs.ingestion.otlp.services import LOGS_METHOD
from millstream_server.logs.ingestion.templates import key_of, topic_of
from millstream_server.logs.ingestion.writer import Delivery, unavailable
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.refused_peers import OnExportRefused
from millstream_server.runtime.system.interfaces import Clock
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice

EXPORT = otlp.DESCRIPTOR.services_by_name["LogsService"].methods_by_name["Export"]
# A larger record, resource or scope is converted on a thread.
_ON_LOOP_BYTES_MAX = 32 * 1024
# A sender repeats its resource and its scopes in every export, so their conversions are cached.
_CACHED_BYTES_MAX = 2 * 1024
_CACHED_MAX = 1024

_Message = TypeVar("_Message", bound=Message)
_Result = TypeVar("_Result")


class LogExports:
    """Serves `Export`."""

    def __init__(
        self,
        config: BrokerConfig,
        publishing: Publishing,
        clock: Clock,
        on_refused: OnExportRefused,
    ) -> None:
        """``on_refused`` is called for a partial success. The ports report exports that fail."""
        self._on_refused = on_refused
        self._config = config
        self._publishing = publishing
        self._clock = clock
        self._budget = ByteBudget(config.inflight_bytes_max, "broker")
        self._to_source = partial(_source_of, config.otlp_logs_topic, config.otlp_logs_key)

    async def export(self, request: bytes, caller: Caller) -> otlp.ExportLogsServiceResponse:
        """Store the records of an encoded request. Raises ServiceError."""
        if not self._config.otlp_logs_topic:
            raise ServiceError(
                Reason.UNSUPPORTED,
                "this broker does not accept OTLP logs: otlp.logs.topic is empty",
            )
        try:
            self._budget.take(len(request), self._config.throttle_retry_ms)
        except ServiceError as error:
            raise unavailable(error) from None
        try:
            delivery = Delivery(self._config, self._publishing, caller)
            export = _Export(self._config, self._publishing, self._clock, self._to_source, delivery)
            response = await export.run(memoryview(request))
        finally:
            self._budget.give_back(len(request))
        if (first_error := delivery.first_error) is not None:
            self._on_refused(caller.address, LOGS_METHOD, first_error.message, delivery.rejected)
        return response


class _Source(Struct, frozen=True):
    """Where the records of a resource go, and what they have in common."""

    topic: str
    key: bytes | None
    # An encoded `PublishRecord` with only the key and the headers.
    template: bytes
    origin: dict[str, object]
    shared_bytes: int


class _Target(Struct, frozen=True):
    """A resource, and the partition that its records are written to."""

    source: _Source
    partition: int
    settings: TopicSettings


class _Export(Struct):
    """One export in progress."""

    _config: BrokerConfig
    _publishing: Publishing
    _clock: Clock
    _to_source: Callable[[Resource], _Source]
    _delivery: Delivery
    _pruned: bool = False

    async def run(self, request: memoryview) -> otlp.ExportLogsServiceResponse:
        """Store the records. Raises ServiceError."""
        layout, delivery = Layout(), self._delivery
        try:
            for _ in layout.scan(request):
                if time_is_up():
                    await yield_time_slice()
        except ValueError as error:
            message = f"the bytes are not a message of type {EXPORT.input_type.name}: {error}"
            raise ServiceError(Reason.INVALID_REQUEST, message) from None
        resource = None
        for scope in layout.scopes():
            if resource is not None and time_is_up():
                await yield_time_slice()
            if scope.resource is not resource:
                resource, target = scope.resource, await self._target(scope.resource)
            if isinstance(target, ServiceError):
                delivery.reject(len(scope.records), target)
            else:
                await self._add_scope(target, request, layout, scope)
        await delivery.flush()
        response = otlp.ExportLogsServiceResponse()
        if delivery.first_error is not None:
            if delivery.rejected == len(layout.begins):
                raise delivery.first_error
            response.partial_success.rejected_log_records = delivery.rejected
            response.partial_success.error_message = delivery.first_error.message
        elif self._pruned:  # Without rejected records, OTLP treats the message as a warning.
            response.partial_success.error_message = f"values were replaced with {TOO_DEEP}"
        return response

    async def _target(self, resource: memoryview) -> _Target | ServiceError:
        """Return a resource's target, or the error that permanently rejects its records."""
        try:
            source = await self._convert(Resource, resource, self._to_source, repeats=True)
        except ServiceError as error:
            return without_tracebacks(error)
        topic = await self._delivery.topic(source.topic)
        if isinstance(topic, ServiceError):
            return topic
        partition = self._publishing.partition_for(topic, source.key)
        return _Target(source, partition, settings(topic.configs, self._config.topic_defaults))

    async def _add_scope(
        self, target: _Target, request: memoryview, layout: Layout, scope: Scope
    ) -> None:
        try:
            shared = await self._convert(
                InstrumentationScope, scope.encoded, fields_of, repeats=True
            )
        except ServiceError as error:
            self._delivery.reject(len(scope.records), error)
            return
        source = target.source
        bytes_max = target.settings.max_message_bytes - source.shared_bytes
        to_line = partial(line_of, source.origin, shared, bytes_max)
        for index in scope.records:
            if index > scope.records.start and time_is_up():
                await yield_time_slice()
            member = request[layout.begins[index] : layout.ends[index]]
            try:
                value, timestamp_ms = await self._convert(LogRecord, member, to_line)
                self._check(target, value, timestamp_ms)
            except ServiceError as error:
                self._delivery.reject(1, error)
                continue
            record = PublishRecord.FromString(source.template)
            record.value = value
            if timestamp_ms is not None:
                record.timestamp_ms = timestamp_ms
            await self._delivery.add(source.topic, target.partition, record)

    def _check(self, target: _Target, value: bytes, timestamp_ms: int | None) -> None:
        """Raise ServiceError for a record that would make the leader reject its whole portion."""
        size = target.source.shared_bytes + len(value)
        check_record_size(size, target.settings.max_message_bytes)
        bounds = target.settings.timestamp_bounds
        if bounds is None or timestamp_ms is None:
            return
        if violation := bounds.violation(timestamp_ms, self._clock.wall_ms()):
            raise ServiceError(Reason.INVALID_REQUEST, violation)

    async def _convert(
        self,
        message_type: type[_Message],
        data: memoryview,
        convert: Callable[[_Message], _Result],
        *,
        repeats: bool = False,
    ) -> _Result:
        """Decode a message and convert it. With ``repeats``, the result is cached for other
        exports, so the caller must not change it. Raises ServiceError."""
        result: _Result
        if repeats and len(data) <= _CACHED_BYTES_MAX:
            result, pruned = _cached(message_type, bytes(data), convert)
        elif len(data) <= _ON_LOOP_BYTES_MAX:
            result, pruned = _converted(message_type, data, convert)
        elif len(data) <= MESSAGE_BYTES_MAX:
            result, pruned = await asyncio.to_thread(_converted, message_type, data, convert)
        else:  # the parser would hold the GIL for too long
            raise ServiceError(
                Reason.RECORD_TOO_LARGE,
                f"a {message_type.__name__} has {len(data)} bytes, at most {MESSAGE_BYTES_MAX} "
                "are accepted",
            )
        self._pruned |= pruned
        return result


def _converted(
    message_type: type[Message], data: bytes | memoryview, convert: Callable[[Any], Any]
) -> tuple[Any, bool]:
    """Return the converted message, and whether a value was replaced with ``TOO_DEEP``."""
    try:
        message, pruned = decode(message_type, memoryview(data))
    except ValueError as error:
        problem = f"a {message_type.__name__} cannot be decoded: {error}"
        raise ServiceError(Reason.INVALID_REQUEST, problem) from None
    return convert(message), pruned


_cached: Callable[..., tuple[Any, bool]] = lru_cache(maxsize=_CACHED_MAX)(_converted)


def _source_of(topic_template: str, key_template: str, resource: Resource) -> _Source:
    attributes, origin = headers_and_origin(resource)
    key = key_of(key_template, attributes)
    headers = [Header(name=name, value=value) for name, value in attributes.items()]
    template = PublishRecord(key=key, headers=headers)  # type: ignore[arg-type]
    sizes = (len(name.encode()) + len(value or b"") for name, value in attributes.items())
    return _Source(
        topic_of(topic_template, attributes),
        key,
        template.SerializeToString(),
        origin,
        len(key or b"") + sum(sizes),
    )
