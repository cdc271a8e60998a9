"""Serves OTLP's `Export`, decoding one log record at a time.

An export can fail in three ways. If some records can never be stored, the response counts them in a
partial success, and the others are stored. If no record can be stored, the export fails
permanently. A temporary error fails the export with UNAVAILABLE. The exporter then retries it,
which duplicates the records that were already stored.
"""

import asyncio
from array import array
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial
from typing import TypeVar

from google.protobuf.message import Message
from msgspec import Struct
from opentelemetry.proto.collector.logs.v1 import logs_service_pb2 as otlp
from opentelemetry.proto.common.v1.common_pb2 import InstrumentationScope
from opentelemetry.proto.logs.v1.logs_pb2 import LogRecord
from opentelemetry.proto.resource.v1.resource_pb2 import Resource

from millstream.transport.client_tasks import give_way, time_is_up
from millstream.v1.broker_service_pb2 import PublishRecord
from millstream.v1.record_pb2 import Header
from millstream_metadata.topic_config import TopicSettings, settings
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.otlp.delivery import Delivery, unavailable
from millstream_server.broker.otlp.log_records import fields_of, headers_and_origin, line_of
from millstream_server.broker.otlp.repair import TOO_DEEP, decode
from millstream_server.broker.otlp.templates import key_of, topic_of
from millstream_server.broker.otlp.wire import delimited_tag, fields
from millstream_server.broker.produce.limits import ByteBudget
from millstream_server.broker.produce.publishing import Publishing
from millstream_server.broker.produce.validation import check_record_size
from millstream_server.broker.replicas.config import BrokerConfig
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.rpc.otlp import EXPORT_RECORDS_MAX
from millstream_server.runtime.system.interfaces import Clock

EXPORT = otlp.DESCRIPTOR.services_by_name["LogsService"].methods_by_name["Export"]
# Every record repeats its resource and its scope, so a small export could otherwise fill a disk.
_REPEATED_BYTES_MAX = 1_000_000_000
# Field 1 of the request lists its `ResourceLogs`. In `ResourceLogs` and `ScopeLogs`, field 1 is the
# resource or the scope, and field 2 lists the `ScopeLogs` or the log records.
_FIRST, _SECOND = delimited_tag(1), delimited_tag(2)
# A larger record, resource or scope is converted on a thread.
_ON_LOOP_BYTES_MAX = 32 * 1024

_Message = TypeVar("_Message", bound=Message)
_Result = TypeVar("_Result")


class LogExports:
    """Serves `Export`."""

    def __init__(self, config: BrokerConfig, publishing: Publishing, clock: Clock) -> None:
        self._config = config
        self._publishing = publishing
        self._clock = clock
        self._budget = ByteBudget(config.inflight_bytes_max, "broker")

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
            export = _Export(self._config, self._publishing, self._clock, caller)
            return await export.run(memoryview(request))
        finally:
            self._budget.give_back(len(request))


class _Group(Struct, frozen=True):
    """An encoded `ResourceLogs` or `ScopeLogs`."""

    data: memoryview
    # The encoded resource or scope.
    shared: memoryview
    # Where each of its `ScopeLogs` or log records begins and ends in ``data``.
    begins: "array[int]"
    ends: "array[int]"

    def members(self) -> Iterator[memoryview]:
        return (self.data[begin:end] for begin, end in zip(self.begins, self.ends, strict=True))


class _Target(Struct, frozen=True):
    """Where the records of a resource go, and what they have in common."""

    topic: str
    partition: int
    key: bytes | None
    headers: list[Header]
    origin: dict[str, object]
    shared_bytes: int
    settings: TopicSettings


class _Export:
    """One export in progress."""

    def __init__(
        self, config: BrokerConfig, publishing: Publishing, clock: Clock, caller: Caller
    ) -> None:
        self._config = config
        self._publishing = publishing
        self._clock = clock
        self._delivery = Delivery(config, publishing, caller)
        self._pruned = False

    async def run(self, request: memoryview) -> otlp.ExportLogsServiceResponse:
        """Store the records. Raises ServiceError."""
        count = await self._checked_count(request)
        delivery = self._delivery
        async for resource in self._resources(request):
            await self._add_resource(resource)
        await delivery.flush()
        response = otlp.ExportLogsServiceResponse()
        if delivery.first_error is not None:
            if delivery.rejected == count:
                raise delivery.first_error
            response.partial_success.rejected_log_records = delivery.rejected
            response.partial_success.error_message = delivery.first_error.message
        elif self._pruned:  # Without rejected records, OTLP treats the message as a warning.
            response.partial_success.error_message = f"values were replaced with {TOO_DEEP}"
        return response

    async def _checked_count(self, request: memoryview) -> int:
        """Check the structure and the limits before anything is stored, and count the records."""
        count = repeated_bytes = 0
        try:
            async for resource in self._resources(request):
                for member in resource.members():
                    scope = await self._split(member)
                    count += len(scope.begins)
                    repeated_bytes += len(scope.begins) * (len(resource.shared) + len(scope.shared))
                    if count > EXPORT_RECORDS_MAX or repeated_bytes > _REPEATED_BYTES_MAX:
                        raise ServiceError(
                            Reason.REQUEST_TOO_LARGE,
                            f"an export may have at most {EXPORT_RECORDS_MAX} records, and at "
                            f"most {_REPEATED_BYTES_MAX} bytes of resources and scopes, counted "
                            "once per record: send smaller batches",
                        )
        except ValueError as error:
            message = f"the bytes are not a message of type {EXPORT.input_type.name}: {error}"
            raise ServiceError(Reason.INVALID_REQUEST, message) from None
        return count

    async def _resources(self, request: memoryview) -> AsyncIterator[_Group]:
        for tag, begin, end in fields(request):
            if time_is_up():
                await give_way()
            if tag == _FIRST:
                yield await self._split(request[begin:end])

    async def _split(self, data: memoryview) -> _Group:
        shared, begins, ends = bytearray(), array("I"), array("I")
        if time_is_up():
            await give_way()
        for tag, begin, end in fields(data):
            if tag == _FIRST:  # Protobuf merges a message that is sent in several parts
                shared += data[begin:end]
            elif tag == _SECOND:
                begins.append(begin)
                ends.append(end)
            if time_is_up():
                await give_way()
        return _Group(data, memoryview(shared), begins, ends)

    async def _add_resource(self, resource: _Group) -> None:
        target: _Target | ServiceError | None = None
        for member in resource.members():
            scope = await self._split(member)
            if not scope.begins:  # a resource without records must not create a topic
                continue
            target = target or await self._target(resource.shared)
            if isinstance(target, ServiceError):
                self._delivery.reject(len(scope.begins), target)
            else:
                await self._add_scope(target, scope)

    async def _target(self, resource: memoryview) -> _Target | ServiceError:
        """Return a resource's target, or the error that permanently rejects its records."""
        try:
            attributes, origin = await self._convert(Resource, resource, headers_and_origin)
        except ServiceError as error:
            return error
        topic = await self._delivery.topic(topic_of(self._config.otlp_logs_topic, attributes))
        if isinstance(topic, ServiceError):
            return topic
        key = key_of(self._config.otlp_logs_key, attributes)
        sizes = (len(name.encode()) + len(value or b"") for name, value in attributes.items())
        return _Target(
            topic.name,
            self._publishing.partition_for(topic, key),
            key,
            [Header(name=name, value=value) for name, value in attributes.items()],
            origin,
            len(key or b"") + sum(sizes),
            settings(topic.configs, self._config.topic_defaults),
        )

    async def _add_scope(self, target: _Target, scope: _Group) -> None:
        try:
            scope_fields = await self._convert(InstrumentationScope, scope.shared, fields_of)
        except ServiceError as error:
            self._delivery.reject(len(scope.begins), error)
            return
        bytes_max = target.settings.max_message_bytes - target.shared_bytes
        to_line = partial(line_of, target.origin, scope_fields, bytes_max)
        for member in scope.members():
            try:
                value, timestamp_ms = await self._convert(LogRecord, member, to_line)
                self._check(target, value, timestamp_ms)
            except ServiceError as error:
                self._delivery.reject(1, error)
                continue
            record = PublishRecord(
                key=target.key,  # type: ignore[arg-type]
                value=value,
                headers=target.headers,
                timestamp_ms=timestamp_ms,
            )
            await self._delivery.add(target.topic, target.partition, record)

    def _check(self, target: _Target, value: bytes, timestamp_ms: int | None) -> None:
        """Raise ServiceError for a record that would make the leader reject its whole portion."""
        check_record_size(target.shared_bytes + len(value), target.settings.max_message_bytes)
        bounds = target.settings.timestamp_bounds
        if bounds is None or timestamp_ms is None:
            return
        if violation := bounds.violation(timestamp_ms, self._clock.wall_ms()):
            raise ServiceError(Reason.INVALID_REQUEST, violation)

    async def _convert(
        self, message_type: type[_Message], data: memoryview, convert: Callable[[_Message], _Result]
    ) -> _Result:
        """Decode a message and convert it. Raises ServiceError."""
        if len(data) <= _ON_LOOP_BYTES_MAX:
            if time_is_up():
                await give_way()
            return self._converted(message_type, data, convert)
        if len(data) > MESSAGE_BYTES_MAX:  # the parser would hold the GIL for too long
            raise ServiceError(
                Reason.RECORD_TOO_LARGE,
                f"a {message_type.__name__} has {len(data)} bytes, at most {MESSAGE_BYTES_MAX} "
                "are accepted",
            )
        return await asyncio.to_thread(self._converted, message_type, data, convert)

    def _converted(
        self, message_type: type[_Message], data: memoryview, convert: Callable[[_Message], _Result]
    ) -> _Result:
        try:
            message, pruned = decode(message_type, data)
        except ValueError as error:
            problem = f"a {message_type.__name__} cannot be decoded: {error}"
            raise ServiceError(Reason.INVALID_REQUEST, problem) from None
        self._pruned |= pruned
        return convert(message)
