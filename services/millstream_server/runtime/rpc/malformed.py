"""Refuses requests that cannot be parsed or have unknown fields, with one of our reasons.

Without this, gRPC reports a request that cannot be parsed as an unknown error. Handlers with their
own parse functions are not changed.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Any

import grpc
from google.protobuf import descriptor_pool

from millstream_protocol.errors import ServiceError
from millstream_server.runtime.rpc.errors import abort
from millstream_server.runtime.rpc.method_handlers import behaviour_of, rebuild
from millstream_server.runtime.rpc.requests import parser_of

if TYPE_CHECKING:
    from millstream_server.runtime.rpc.method_handlers import Handler

    _Context = grpc.aio.ServicerContext[Any, Any]


class MalformedRequestInterceptor(grpc.aio.ServerInterceptor):
    """Wraps handlers of generated message types, once per method."""

    def __init__(self) -> None:
        self._wrapped: dict[str, Handler] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler | None:
        """Return the method's handler, which first checks the request."""
        method = handler_call_details.method
        if method not in self._wrapped:
            handler = await continuation(handler_call_details)
            if handler is None or not _parses_messages(handler):
                return handler
            self._wrapped[method] = _checked(method, handler)
        return self._wrapped[method]


def _parses_messages(handler: Handler) -> bool:
    return getattr(handler.request_deserializer, "__name__", "") == "FromString"


def _checked(method: str, handler: Handler) -> Handler:
    name = method.removeprefix("/").replace("/", ".")
    check = _check_stream if handler.request_streaming else _check_request
    return rebuild(
        handler,
        _after(check, behaviour_of(handler)),
        parser_of(descriptor_pool.Default().FindMethodByName(name)),
        handler.response_serializer,
    )


def _after(check: Callable[[Any, _Context], Awaitable[Any]], behaviour: Any) -> Any:
    """A handler of the same kind that gets what ``check`` returns for its request."""
    if inspect.isasyncgenfunction(behaviour):

        async def generator(request: Any, context: _Context) -> AsyncIterator[Any]:
            async for response in behaviour(await check(request, context), context):
                yield response

        return generator

    async def coroutine(request: Any, context: _Context) -> Any:
        return await behaviour(await check(request, context), context)

    return coroutine


async def _check_request(request: Any, context: _Context) -> Any:
    if isinstance(request, ServiceError):
        await abort(context, request)
    return request


async def _check_stream(requests: AsyncIterator[Any], context: _Context) -> AsyncIterator[Any]:
    async def checked() -> AsyncIterator[Any]:
        async for request in requests:
            yield await _check_request(request, context)

    return checked()
