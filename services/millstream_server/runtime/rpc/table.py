"""A node's table of calls, and the wrapper that serves every call of gRPC, gRPC-Web and Connect.

The wrapper authenticates the caller, parses the request, checks the caller's permissions, runs the
handler, writes the audit line, updates the metrics, and turns a ServiceError into a status.
"""

from __future__ import annotations  # grpc.RpcMethodHandler takes no parameters at run time

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping, MutableMapping
from contextlib import aclosing
from functools import cached_property, partial
from typing import Any, Protocol

import grpc
from google.protobuf import message_factory
from prometheus_client import CollectorRegistry

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.access import Operation
from millstream_server.runtime.rpc.account import BYTES_OUT
from millstream_server.runtime.rpc.audit import Names
from millstream_server.runtime.rpc.callers import Caller, Callers, Context
from millstream_server.runtime.rpc.errors import PlainStatus, abort, code_and_trailers, code_of
from millstream_server.runtime.rpc.gate import CallGate, CallThrottle, CheckedStream
from millstream_server.runtime.rpc.gathering import Gathering
from millstream_server.runtime.rpc.grpc_metrics import GrpcServerMetrics, MethodMetrics
from millstream_server.runtime.rpc.refused_peers import RefusedPeers
from millstream_server.runtime.rpc.requests import BuiltRequest, parser_of
from millstream_server.runtime.rpc.rows import MethodRow, ServiceRows

# Leaves space for the fields that another node may add when it forwards a response.
_RESPONSE_BYTES_MAX = MESSAGE_BYTES_MAX - 64 * 1024
# By whether the requests and the responses are streams: the ``grpc_type`` label and the handler.
_KINDS: Mapping[tuple[bool, bool], tuple[str, Callable[..., Any]]] = {
    (False, False): ("unary", grpc.unary_unary_rpc_method_handler),
    (False, True): ("server_stream", grpc.unary_stream_rpc_method_handler),
    (True, False): ("client_stream", grpc.stream_unary_rpc_method_handler),
    (True, True): ("bidi_stream", grpc.stream_stream_rpc_method_handler),
}


class Durations(Protocol):
    """A histogram of durations."""

    def observe(self, seconds: float, /) -> None:
        """Add a duration."""


class ApiCounters(Protocol):
    """The request metrics of a broker, for the rows that have an ``api`` label."""

    @property
    def durations(self) -> Mapping[str, Durations]:
        """The durations of unary calls, by label."""

    @property
    def errors(self) -> MutableMapping[tuple[str, str], int]:
        """The number of failed calls, by label and reason."""


class CallTable:
    """The methods that a node serves, on the servers of all its listeners."""

    def __init__(
        self,
        server: grpc.aio.Server | None = None,
        registry: CollectorRegistry | None = None,
        *,
        callers: Callers | None = None,
        topic_names: Names = bytes.hex,
        refused: RefusedPeers | None = None,
    ) -> None:
        """By default every caller is treated as a node. ``topic_names`` resolves topic ids for the
        audit log."""
        registry = registry or CollectorRegistry()
        self.topic_names = topic_names
        self.refused = refused or RefusedPeers(registry)
        self.metrics = GrpcServerMetrics(registry)
        #: Set it before the server starts. Without a gate, clients may call all public methods.
        self.gate: CallGate | None = None
        #: Set it before the server starts. Without it, no quotas apply.
        self.throttle: CallThrottle | None = None
        #: Set it before the server starts. Without it, no call waits for other calls.
        self.gathering: Gathering | None = None
        #: While this is set, it precedes the calls of clients, and may raise ServiceError.
        self.precondition: Callable[[], None] | None = None
        #: The full names of the services that were added.
        self.services: list[str] = []
        #: The rows, by the path of their gRPC method.
        self.rows: dict[str, MethodRow] = {}
        #: The size limits that differ from the port's, by gRPC or HTTP path.
        self.request_bytes_max: dict[str, int] = {}
        #: Does the work of ``method_at`` for HTTP routes whose paths have variable segments.
        self.rest_method_at: Callable[[bytes, str], str | None] = lambda http_method, path: None
        self._methods_by_http_path: dict[str, str] = {}
        self._servers = [] if server is None else [(server, callers or Callers())]
        self._wrappers: dict[str, _MethodWrapper] = {}

    def add_server(self, server: grpc.aio.Server, callers: Callers) -> None:
        """Serve the table on another server too. Call this before ``add``."""
        assert not self.rows
        self._servers.append((server, callers))

    def add(
        self, service: ServiceRows, servicer: object, counters: ApiCounters | None = None
    ) -> None:
        """Serve the rows of a service with this servicer. Another call may add further rows of the
        same service."""
        wrappers = {
            name: _MethodWrapper(self, service, row, servicer, counters)
            for name, row in service.rows.items()
        }
        self._wrappers |= {service.path(name): wrapper for name, wrapper in wrappers.items()}
        for name, row in service.rows.items():
            self._index(service.path(name), row)
        for server, callers in self._servers:
            handlers = {name: wrapper.method_handler(callers) for name, wrapper in wrappers.items()}
            server.add_generic_rpc_handlers(
                (grpc.method_handlers_generic_handler(service.name, handlers),)
            )
            server.add_registered_method_handlers(service.name, handlers)
        if service.name not in self.services:
            self.services.append(service.name)

    def add_unserved(self, service_name: str, row: MethodRow, message: str) -> None:
        """Reject the calls of a method with UNSUPPORTED and this message, unless ``add`` serves the
        method later. The rejection needs no login."""
        self._index(f"/{service_name}/{row.method}", row)
        # The handler of a stream of requests starts before the request is decompressed.
        handler: Any = grpc.stream_unary_rpc_method_handler(partial(_reject_unserved, message))
        for server, _ in self._servers:
            server.add_registered_method_handlers(service_name, {row.method: handler})

    def _index(self, path: str, row: MethodRow) -> None:
        self.rows[path] = row
        self._methods_by_http_path |= dict.fromkeys(row.http_paths, path)
        if row.request_bytes_max is not None:
            for limited in (path, *row.http_paths):
                self.request_bytes_max[limited] = row.request_bytes_max

    def method_at(self, http_method: bytes, path: str) -> str | None:
        """Return the path of the gRPC method that an HTTP request calls, if it may call one."""
        exact = self._methods_by_http_path.get(path.partition("?")[0])
        if exact and http_method == b"POST":
            return exact
        for prefix, method in self._methods_by_http_path.items():
            if prefix.endswith("/") and path.startswith(prefix):
                return method if http_method in (b"GET", b"POST") else None
        return self.rest_method_at(http_method, path) or (path if http_method == b"POST" else None)

    def is_open(self, path: str) -> bool:
        """Return True if the method exists, and needs no login."""
        return path in self._wrappers and self._wrappers[path].is_open

    async def logs_in(self, callers: Callers, path: str, context: Context) -> bool:
        """Return True if a call comes from a node, or logs its client in. Only its metadata is
        needed. Raises ServiceError, and counts the call as failed, if its login fails."""
        caller = callers.identify(context)
        if caller.from_node:
            return True
        return path in self._wrappers and await self._wrappers[path].logs_in(caller, context)


class _MethodWrapper:
    """Serves the calls of one row."""

    def __init__(
        self,
        table: CallTable,
        service: ServiceRows,
        row: MethodRow,
        servicer: object,
        counters: ApiCounters | None,
    ) -> None:
        method = service.descriptor.methods_by_name[row.method]
        self._table = table
        self._service = service
        self._row = row
        self._servicer = servicer
        self._counters = counters if row.api else None
        self._parse = row.parse or parser_of(method)
        self._nodes_only = row.operation is Operation.CLUSTER_ACTION
        self.is_open = not row.needs_login
        self._reads_stream: bool = method.client_streaming
        self._writes_stream: bool = method.server_streaming
        self._response_type: Any = message_factory.GetMessageClass(method.output_type)

    def method_handler(self, callers: Callers) -> grpc.RpcMethodHandler[Any, Any]:
        _, create = _KINDS[self._reads_stream, self._writes_stream]
        handler: grpc.RpcMethodHandler[Any, Any] = create(
            partial(self._gather if self._row.gathers else self._serve, callers),
            request_deserializer=self._read if self._reads_stream else None,
            response_serializer=self._serialize if self._writes_stream else None,
        )
        return handler

    @cached_property
    def _metrics(self) -> MethodMetrics:
        """Created by the first call, so that unused methods have no time series."""
        kind, _ = _KINDS[self._reads_stream, self._writes_stream]
        return MethodMetrics(self._table.metrics, kind, self._service.name, self._row.method)

    async def logs_in(self, caller: Caller, context: Context) -> bool:
        """Return True if the call's metadata logs its client in. A failed login counts as a failed
        call, and raises ServiceError."""
        gate, peer, begin_s = self._table.gate, context.peer(), time.perf_counter()
        if gate is None or self._nodes_only:
            return False
        try:
            return (await gate.admit(caller, self._row, context)).login is not None
        except ServiceError as error:
            if self._counters is not None:
                self._counters.errors[self._row.api, error.reason] += 1
            code, _ = code_and_trailers(error)
            self._metrics.call_started(peer)
            self._metrics.call_ended(peer, code, time.perf_counter() - begin_s)
            raise

    def _read(self, data: bytes) -> Any:
        self._metrics.received += 1
        return self._parse(data)

    def _serialize(self, response: Any) -> bytes:
        self._metrics.sent += 1
        return response if type(response) is bytes else response.SerializeToString()

    def _gather(self, callers: Callers, data: Any, context: Context) -> Awaitable[bytes | None]:
        """The wait precedes all other steps, because each is faster if many calls repeat it."""
        serve = partial(self._serve, callers, data, context)
        gathering = self._table.gathering
        if gathering is None or isinstance(data, ServiceError):
            return serve()
        return gathering.run(context.peer(), len(data), context.time_remaining(), serve)

    async def _serve(self, callers: Callers, data: Any, context: Context) -> bytes | None:
        """Serve one call. If the method has a single request, ``data`` is its bytes, a
        ``BuiltRequest``, or the error with which the conversion of an HTTP request failed."""
        metrics, peer, begin_s = self._metrics, context.peer(), time.perf_counter()
        metrics.call_started(peer)
        completed, admitted, forwarded = False, False, False
        try:
            caller = callers.identify(context)
            forwarded = caller.forwarded
            if not self._reads_stream:
                metrics.received += 1
            if self._nodes_only and not caller.from_node:
                raise _not_a_node(caller)
            admitted = True
            response = await self._run(data, context, caller)
            encoded = None if self._writes_stream else self._checked(response)
            completed = True
            return encoded
        except ServiceError as error:
            await abort(context, error)
        except PlainStatus as status:
            await context.abort(status.code, status.message)
        finally:
            code = code_of(context)
            # The errors of a forwarded call are the client's, and say nothing about the peer.
            if self._nodes_only and not forwarded:
                path = self._service.path(self._row.method)
                self._table.refused.note_call(path, context, code, from_node=admitted)
            if not completed and code is grpc.StatusCode.OK:  # or the connection broke
                code = grpc.StatusCode.CANCELLED
            metrics.call_ended(peer, code, time.perf_counter() - begin_s)

    async def _run(self, data: Any, context: Context, caller: Caller) -> Any:
        """Admit the caller and run the handler. Returns the response, if the method has one."""
        row, gate = self._row, self._table.gate
        try:
            if self._table.precondition and row.needs_login and not self._nodes_only:
                self._table.precondition()
            request = None
            if gate is not None and not caller.from_node:
                caller = await gate.admit(caller, row, context)
            # A stream always gets an account, because a quota may be set while it is open.
            throttle = None if self._nodes_only else self._table.throttle
            if throttle and (self._reads_stream or self._writes_stream or throttle.active):
                size = len(data) if isinstance(data, bytes | BuiltRequest) else 0
                caller = await throttle.admit(caller, row, context, size)
            if not self._reads_stream:
                request = self._parsed(data, caller)
            if gate is not None and caller.forwarded and not self._nodes_only:
                caller = await gate.admit(caller, row, context)
            access = caller.access
            if access.restricted and request is not None and not row.denies_entries:
                await access.check(row.resources(request))
            if not (self._reads_stream or self._writes_stream):
                respond = self._respond if row.audit is None else self._respond_with_audit
                if row.long_poll and gate is not None and (access.restricted or caller.login):
                    async with gate.watching(caller, resumable=False):
                        return await respond(request, caller)
                return await respond(request, caller)
            if gate is None or not (access.restricted or caller.login):
                return await self._streaming(request, context, caller)
            async with gate.watching(caller, resumable=self._reads_stream or row.denies_entries):
                return await self._streaming(request, context, caller)
        except ServiceError as error:
            if self._counters is not None:
                self._counters.errors[row.api, error.reason] += 1
            raise

    async def _streaming(self, request: Any, context: Any, caller: Caller) -> Any:
        row = self._row
        if self._reads_stream:
            if caller.access.restricted and not row.denies_entries:
                context = CheckedStream(context, row, caller)
            return await row.handler(self._servicer, context, caller)
        async with aclosing(row.handler(self._servicer, request, caller)) as responses:
            async for response in responses:
                try:
                    # Waiting first, so that a new call does not get a response despite a debt.
                    if caller.account.limited and row.operation is Operation.READ:
                        await caller.account.wait((BYTES_OUT,))
                        caller.account.charge(BYTES_OUT, response.ByteSize())
                    await context.write(response)
                except asyncio.CancelledError as cancelled:
                    # A handler that is being stopped turns this into its own error.
                    await responses.athrow(cancelled)
                    raise
        return None

    async def _respond_with_audit(self, request: Any, caller: Caller) -> Any:
        audit = self._row.audit
        if audit is None or caller.forwarded or not audit.applies_to(request):
            return await self._respond(request, caller)
        with self._row.audit_line(request, caller, self._table.topic_names) as line:
            response = await self._respond(request, caller._replace(add_to_audit=line.add))
            encoded = isinstance(response, bytes)
            line.response = self._response_type.FromString(response) if encoded else response
            line.is_routine = audit.is_routine(line.response)
        return response

    def _parsed(self, data: bytes | BuiltRequest | ServiceError, caller: Caller) -> Any:
        if isinstance(data, BuiltRequest):
            return data.message
        try:
            if isinstance(data, ServiceError):
                raise data
            return self._parse(data)
        except ServiceError as error:
            if self._row.audit is not None and not caller.forwarded:
                self._row.audit_line(None, caller, self._table.topic_names).failed(error)
            raise

    async def _respond(self, request: Any, caller: Caller) -> Any:
        if self._counters is None:
            return await self._row.handler(self._servicer, request, caller)
        begin_s = time.perf_counter()
        try:
            return await self._row.handler(self._servicer, request, caller)
        finally:
            self._counters.durations[self._row.api].observe(time.perf_counter() - begin_s)

    def _checked(self, response: Any) -> bytes:
        """Serialise the only response of a call. Raises ServiceError if it is too large, because
        gRPC's own status for this does not tell the client what to do."""
        data = self._serialize(response)
        if len(data) > _RESPONSE_BYTES_MAX:
            self._metrics.sent -= 1
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the response has {len(data)} bytes, but at most {_RESPONSE_BYTES_MAX} can be "
                "sent: request less data per call",
            )
        return data


async def _reject_unserved(message: str, _requests: object, context: Context) -> None:
    await abort(context, ServiceError(Reason.UNSUPPORTED, message))


def _not_a_node(caller: Caller) -> ServiceError:
    why = "the caller has no node certificate and does not know the secret in cluster.secret.file"
    if caller.listener.name:
        why = f"they must use the first entry of listeners, not {caller.listener.name}"
    return ServiceError(
        Reason.PERMISSION_DENIED, f"only nodes of this cluster may call this method, and {why}"
    )
