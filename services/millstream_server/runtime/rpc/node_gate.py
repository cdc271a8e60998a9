"""Lets only nodes of this cluster call internal methods.

Everyone may call the methods of the public services. Every other method, including those of future
services, requires that the caller is a node of this cluster. Calls of internal methods that are
refused, here or by the method itself, are logged and counted.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Any

import grpc
import structlog
from prometheus_client import CollectorRegistry, Counter

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.errors import abort
from millstream_server.runtime.rpc.method_handlers import behaviour_of, code_of, rebuild

if TYPE_CHECKING:
    from millstream_server.runtime.rpc.callers import Callers, Context
    from millstream_server.runtime.rpc.method_handlers import Handler

_log = structlog.get_logger()
PUBLIC_PREFIXES = (
    "/millstream.v1.",
    "/grpc.health.v1.",
    "/grpc.reflection.",
    "/opentelemetry.proto.collector.",
)
_REFUSALS = {
    grpc.StatusCode.PERMISSION_DENIED: "permission_denied",
    grpc.StatusCode.INVALID_ARGUMENT: "invalid_argument",
}


def is_public(method: str) -> bool:
    """True if clients may call the method, ``/package.Service/Method``."""
    return method.startswith(PUBLIC_PREFIXES)


class RefusedPeers:
    """Logs and counts refused calls of internal methods."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._counter = Counter(
            "millstream_refused_peers",
            "Rejected connections, and rejected calls of internal methods.",
            ("reason",),
            registry=registry,
        )

    def note_connection(self, peer: str, reason: str) -> None:
        """A connection was refused, or ended for what came on it."""
        self._counter.labels("connection").inc()
        _log.warning("connection refused", peer=peer, reason=reason)

    def note(self, reason: str, method: str, context: Context) -> None:
        """Report a refused call, whose status is in the context."""
        self._counter.labels(reason).inc()
        _log.warning(
            "peer refused",
            reason=reason,
            peer=context.peer(),
            method=method,
            message=context.details(),
        )


class NodeGate(grpc.aio.ServerInterceptor):
    """Wraps the handlers of internal methods, once per method."""

    def __init__(self, callers: Callers, refused: RefusedPeers) -> None:
        self._callers = callers
        self._refused = refused
        self._wrapped: dict[str, Handler] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler | None:
        """Return the method's handler. If the method is internal, it first checks the caller."""
        method = handler_call_details.method
        if is_public(method):
            return await continuation(handler_call_details)
        if method not in self._wrapped:
            handler = await continuation(handler_call_details)
            if handler is None:  # do not cache unknown methods: there can be any number of them
                return handler
            self._wrapped[method] = rebuild(
                handler,
                self._gated(method, behaviour_of(handler)),
                handler.request_deserializer,
                handler.response_serializer,
            )
        return self._wrapped[method]

    def _gated(self, method: str, behaviour: Any) -> Any:
        """A handler of the same kind that checks the caller first."""
        if inspect.isasyncgenfunction(behaviour):

            async def generator(request: Any, context: Context) -> AsyncIterator[Any]:
                await self._admit(method, context)
                try:
                    async for response in behaviour(request, context):
                        yield response
                finally:
                    self._note_refusal(method, context)

            return generator

        async def coroutine(request: Any, context: Context) -> Any:
            await self._admit(method, context)
            try:
                return await behaviour(request, context)
            finally:
                self._note_refusal(method, context)

        return coroutine

    async def _admit(self, method: str, context: Context) -> None:
        if self._callers.is_a_node(context):
            return
        error = ServiceError(
            Reason.PERMISSION_DENIED,
            "only nodes of this cluster may call this method, and the caller has no certificate of "
            "a node",
        )
        try:
            await abort(context, error)
        finally:
            self._refused.note("not_a_node", method, context)

    def _note_refusal(self, method: str, context: Context) -> None:
        reason = _REFUSALS.get(code_of(context))
        if reason is not None:
            self._refused.note(reason, method, context)
