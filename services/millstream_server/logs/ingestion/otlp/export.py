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
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.logs.ingestion.otlp.layout import Layout, Scope
from millstream_server.logs.ingestion.otlp.log_records import fields_of, headers_and_origin, line_of
from millstream_server.logs.ingestion.otlp.rejections import Rejections
from millstream_server.logs.ingestion.otlp.repair import TOO_DEEP, decode
from millstream_server.logs.ingestion.templates import key_of, topic_of
from millstream_server.logs.ingestion.writer import (
    LineStore,
    LineWriter,
    Source,
    Target,
)
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.client_tasks import time_is_up, yield_time_slice

EXPORT = otlp.DESCRIPTOR.services_by_name["LogsService"].methods_by_name["Export"]
# A larger record, resource or scope is converted on a thread.
_ON_LOOP_BYTES_MAX = 32 * 1024
# A sender repeats its resource and its scopes in every export, so their conversions are cached.
_CACHED_BYTES_MAX = 2 * 1024
_CACHED_MAX = 1024

_Message = TypeVar("_Message", bound=Message)
_Result = TypeVar("_Result")
# The core fields that a resource adds to each of its lines.
_Origin = dict[str, object]


class LogExports:
    """Serves `Export`."""

    def __init__(self, store: LineStore, rejections: Rejections, topic: str, key: str) -> None:
        """``topic`` and ``key`` are templates. Only a partial success is reported to
        ``rejections`` here, because the ports report exports that fail."""
        self._store = store
        self._rejections = rejections
        self._is_enabled = bool(topic)
        self._to_source = partial(_source_of, topic, key)

    async def export(self, request: bytes, caller: Caller) -> otlp.ExportLogsServiceResponse:
        """Store the records of an encoded request. Raises ServiceError."""
        if not self._is_enabled:
            raise ServiceError(
                Reason.UNSUPPORTED,
                "this broker does not accept OTLP logs: otlp.logs.topic is empty",
            )
        with self._store.writer(caller, len(request)) as writer:
            response = await _Export(self._to_source, writer).run(memoryview(request))
        if (error := writer.first_error) is not None:
            self._rejections.note_records(caller.address, writer.rejected, error.message)
        return response


class _Export(Struct):
    """One export in progress."""

    _to_source: Callable[[Resource], tuple[Source, _Origin]]
    _writer: LineWriter
    _pruned: bool = False

    async def run(self, request: memoryview) -> otlp.ExportLogsServiceResponse:
        """Store the records. Raises ServiceError."""
        layout, writer = Layout(), self._writer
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
                resource = scope.resource
                target, origin = await self._target(resource)
            if isinstance(target, ServiceError):
                writer.reject(len(scope.records), target)
            else:
                await self._add_scope(target, origin, request, layout, scope)
        await writer.finish()
        response = otlp.ExportLogsServiceResponse()
        if writer.first_error is not None:
            response.partial_success.rejected_log_records = writer.rejected
            response.partial_success.error_message = writer.first_error.message
        elif self._pruned:  # Without rejected records, OTLP treats the message as a warning.
            response.partial_success.error_message = f"values were replaced with {TOO_DEEP}"
        return response

    async def _target(self, resource: memoryview) -> tuple[Target | ServiceError, _Origin]:
        """Return a resource's target or the error that rejects its records, and its core fields."""
        try:
            source, origin = await self._convert(Resource, resource, self._to_source, cache=True)
        except ServiceError as error:
            return without_tracebacks(error), {}
        return await self._writer.target(source), origin

    async def _add_scope(
        self, target: Target, origin: _Origin, request: memoryview, layout: Layout, scope: Scope
    ) -> None:
        try:
            shared = await self._convert(InstrumentationScope, scope.encoded, fields_of, cache=True)
        except ServiceError as error:
            self._writer.reject(len(scope.records), error)
            return
        to_line = partial(line_of, origin, shared, target.line_bytes_max)
        for index in scope.records:
            if index > scope.records.start and time_is_up():
                await yield_time_slice()
            member = request[layout.begins[index] : layout.ends[index]]
            try:
                value, timestamp_ms = await self._convert(LogRecord, member, to_line)
            except ServiceError as error:
                self._writer.reject(1, error)
            else:
                await self._writer.add(target, value, timestamp_ms)

    async def _convert(
        self,
        message_type: type[_Message],
        data: memoryview,
        convert: Callable[[_Message], _Result],
        *,
        cache: bool = False,
    ) -> _Result:
        """Decode a message and convert it. With ``cache``, the result is cached for other
        exports, so the caller must not change it. Raises ServiceError."""
        result: _Result
        if cache and len(data) <= _CACHED_BYTES_MAX:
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


def _source_of(topic: str, key: str, resource: Resource) -> tuple[Source, _Origin]:
    attributes, origin = headers_and_origin(resource)
    return Source.of(topic_of(topic, attributes), key_of(key, attributes), attributes), origin
