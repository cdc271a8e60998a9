"""`BrokerService` and OTLP's `LogsService`: every call of them, and the streams that are open.

The two hot streams have (de)serialisers of their own: `Produce` requests keep their batches as
bytes (``RawProduceRequest``), `Fetch` responses are bytes already. The `.proto` stays the truth.
"""

from __future__ import annotations  # grpc.RpcMethodHandler takes no parameters at run time

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import grpc
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import DecodeError

from millstream.record.wire import RawProduceRequest
from millstream.v1 import broker_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.admin.log_dirs import describe_log_dirs
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.fetch.fetch_stream import FetchStream
from millstream_server.broker.fetch.subscribing import Subscribing
from millstream_server.broker.otlp.export import EXPORT, LogExports
from millstream_server.broker.produce.appender import Appender
from millstream_server.broker.produce.produce_stream import ProduceStream
from millstream_server.broker.produce.publishing import Publishing
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.runtime.rpc.callers import Callers
from millstream_server.runtime.rpc.errors import abort
from millstream_server.runtime.rpc.requests import parser_of

_SERVICE = pb.DESCRIPTOR.services_by_name["BrokerService"]
SERVICE_NAME = _SERVICE.full_name
_METHODS = _SERVICE.methods_by_name
_Context = grpc.aio.ServicerContext[Any, Any]


def parse_produce_request(data: bytes) -> tuple[int, Any]:
    """(size, request); the request is None if the bytes are none."""
    try:
        return len(data), RawProduceRequest.FromString(data)
    except DecodeError:
        return len(data), None


class BrokerServicer:
    """Binds the calls to the parts of the broker that serve them."""

    def __init__(
        self,
        replicas: Replicas,
        appender: Appender,
        publishing: Publishing,
        subscribing: Subscribing,
        offsets: Offsets,
        callers: Callers,
        path: str,
    ) -> None:
        self._replicas = replicas
        self._appender = appender
        self._publishing = publishing
        self._subscribing = subscribing
        self._offsets = offsets
        self._callers = callers
        self._path = path
        self._loop_time = replicas.context.loop_time
        self._counters = replicas.context.counters
        # Calls that last: ended when the broker stops.
        self._streams: dict[asyncio.Task[Any], None] = {}
        self._stopping = False

    def add_to(self, server: grpc.aio.Server) -> list[str]:
        """Add the services to a server; returns their full names."""
        context = self._replicas.context
        exports = LogExports(context.config, self._publishing, context.clock)
        services = {
            SERVICE_NAME: self._handlers(),
            EXPORT.containing_service.full_name: {
                EXPORT.name: self._unary(None, exports.export, "export_logs")
            },
        }
        for name, handlers in services.items():
            server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(name, handlers),))
            server.add_registered_method_handlers(name, handlers)
        return list(services)

    def end_streams(self) -> None:
        """End the calls that last, with NODE_SHUTTING_DOWN."""
        self._stopping = True
        for task in tuple(self._streams):
            task.cancel()

    def _handlers(self) -> dict[str, grpc.RpcMethodHandler[Any, Any]]:
        """The handler of every method of the service."""
        return {
            "Produce": grpc.stream_stream_rpc_method_handler(
                self._stream("produce", self._produce),
                request_deserializer=parse_produce_request,
                response_serializer=pb.ProduceResponse.SerializeToString,
            ),
            "Fetch": grpc.stream_stream_rpc_method_handler(
                self._stream("fetch", self._fetch),
                request_deserializer=parser_of(_METHODS["Fetch"]),
            ),
            "Subscribe": grpc.unary_stream_rpc_method_handler(
                self._subscribe,
                request_deserializer=parser_of(_METHODS["Subscribe"]),
                response_serializer=pb.SubscribeResponse.SerializeToString,
            ),
            "Publish": self._unary(_METHODS["Publish"], self._publishing.publish, "publish"),
            "ListOffsets": self._unary(
                _METHODS["ListOffsets"], self._offsets.list_offsets, "list_offsets"
            ),
            "DeleteRecords": self._unary(
                _METHODS["DeleteRecords"], self._offsets.delete_records, "delete_records"
            ),
            "DescribeLogDirs": self._unary(
                _METHODS["DescribeLogDirs"], self._describe_log_dirs, "describe_log_dirs"
            ),
        }

    async def _produce(self, context: _Context) -> None:
        from_node = self._callers.is_a_node(context)
        await ProduceStream(self._appender, context.peer(), from_node=from_node).run(context)

    async def _fetch(self, context: _Context) -> None:
        await FetchStream(self._replicas, context.peer()).run(context)

    async def _describe_log_dirs(
        self, request: pb.DescribeLogDirsRequest
    ) -> pb.DescribeLogDirsResponse:
        return await describe_log_dirs(self._replicas, self._path, request)

    def _stream(
        self, api: str, serve: Callable[[_Context], Awaitable[None]]
    ) -> Callable[[Any, _Context], Awaitable[None]]:
        async def call(_: Any, context: _Context) -> None:
            try:
                with self._open_stream(api):
                    await serve(context)
            except ServiceError as error:
                await abort(context, error)

        return call

    async def _subscribe(
        self, request: pb.SubscribeRequest | ServiceError, context: _Context
    ) -> AsyncIterator[pb.SubscribeResponse]:
        try:
            if isinstance(request, ServiceError):
                raise request
            with self._open_stream("subscribe"):
                async for response in self._subscribing.subscribe(request):
                    yield response
        except ServiceError as error:
            await abort(context, self._counted("subscribe", error))

    @contextmanager
    def _open_stream(self, api: str) -> Iterator[None]:
        """Count a call that lasts; one that ``end_streams`` cancels ends with a reason instead."""
        if self._stopping:
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")
        task = asyncio.current_task()
        assert task is not None
        self._streams[task] = None
        self._counters.stream_opened(api)
        try:
            yield
        except asyncio.CancelledError:
            if not self._stopping:
                raise
            task.uncancel()
            raise ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping") from None
        finally:
            self._streams.pop(task, None)
            self._counters.stream_closed(api)

    def _unary(
        self, method: MethodDescriptor | None, serve: Callable[[Any], Awaitable[Any]], api: str
    ) -> grpc.RpcMethodHandler[Any, Any]:
        """The handler of a unary call. Without ``method``, ``serve`` gets the request's bytes."""

        async def call(request: Any, context: _Context) -> Any:
            try:
                if isinstance(request, ServiceError):
                    raise request
                begin_s = self._loop_time()
                try:
                    return await serve(request)
                finally:
                    self._counters.durations[api].observe(self._loop_time() - begin_s)
            except ServiceError as error:
                await abort(context, self._counted(api, error))

        return grpc.unary_unary_rpc_method_handler(
            call,
            request_deserializer=parser_of(method) if method is not None else None,
            response_serializer=lambda response: response.SerializeToString(),
        )

    def _counted(self, api: str, error: ServiceError) -> ServiceError:
        if isinstance(error, ServiceError):
            error = ServiceError(
                error.reason,
                error.message,
                indeterminate=error.indeterminate,
                retry_after_ms=error.retry_after_ms,
            )
        self._counters.errors[api, error.reason] += 1
        return error
