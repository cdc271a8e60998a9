"""Returns an error with a reason if the response of a unary call is too large for a message.

Without this, gRPC ends such a call with its own status, which does not say what to do.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import grpc

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.runtime.rpc.errors import abort
from millstream_server.runtime.rpc.method_handlers import behaviour_of, rebuild

if TYPE_CHECKING:
    from millstream_server.runtime.rpc.method_handlers import Handler

    _Context = grpc.aio.ServicerContext[Any, Any]


class AnswerSizeInterceptor(grpc.aio.ServerInterceptor):
    """Wraps the handlers of unary calls, once per method."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._wrapped: dict[str, Handler] = {}

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[Handler | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Handler | None:
        """Return the method's handler, which then checks its response."""
        method = handler_call_details.method
        if method not in self._wrapped:
            handler = await continuation(handler_call_details)
            if handler is None or handler.request_streaming or handler.response_streaming:
                return handler
            if handler.response_serializer is None:  # it returns bytes itself
                return handler
            self._wrapped[method] = self._checked(handler)
        return self._wrapped[method]

    def _checked(self, handler: Handler) -> Handler:
        behaviour: Any = behaviour_of(handler)
        # Handlers without a serialiser return bytes.
        serialize: Any = handler.response_serializer or bytes

        async def answer(request: Any, context: _Context) -> bytes:
            data: bytes = serialize(await behaviour(request, context))
            if len(data) > self._bytes_max:
                await abort(
                    context,
                    ServiceError(
                        Reason.REQUEST_TOO_LARGE,
                        f"the response has {len(data)} bytes, but at most {self._bytes_max} can be "
                        "sent: request less at a time",
                    ),
                )
            return data

        return rebuild(handler, answer, handler.request_deserializer, None)
