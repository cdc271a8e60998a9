"""Runs an HTTP request through the same table of calls as gRPC."""

import asyncio
from collections.abc import Coroutine
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

import grpc
from msgspec import Struct

from millstream.transport.header_fields import Fields
from millstream.transport.messages import MessageFault
from millstream.transport.tracebacks import without_tracebacks
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.rpc.requests import BuiltRequest
from millstream_server.runtime.transport.exchange import HttpExchange, HttpRequest
from millstream_server.runtime.transport.server_call import FindHandler, Handler, ServerCall
from millstream_server.runtime.web.converter import ThreadedConverter
from millstream_server.runtime.web.statuses import Status

# How long a response waits for a body that is discarded. Some clients report a network error if the
# response arrives while they are still sending.
_DISCARD_S = 5.0


class WebContext(Struct):
    """One HTTP request on a gRPC port, as the handler of a route receives it."""

    request: HttpRequest
    exchange: HttpExchange
    #: The headers that the response must include.
    fields: Fields
    find_handler: FindHandler
    body_timeout_s: float
    #: The listener's threads for converting messages, and for decompressing bodies.
    converter: ThreadedConverter
    decompressor: ThreadedConverter


class Translation(Protocol):
    """Translates one call between an HTTP protocol and gRPC's messages and status."""

    def timeout_s(self) -> float | None:
        """Return the caller's timeout, if there is one. Raises ServiceError."""

    async def request(self, body: bytes) -> bytes | BuiltRequest:
        """Return the request for the table of calls. Raises ServiceError or MessageFault."""

    def begin(self) -> None:
        """Send the response headers, if the protocol sends them before the status."""

    async def send(self, message: bytes) -> None:
        """Send a serialised response."""

    def end(self, status: Status) -> None:
        """Send the status and end the response."""


class WebCall:
    """Both the ``CallConnection`` and the ``CallStream`` of one ``ServerCall``."""

    def __init__(self, context: WebContext, method: str, translation: Translation) -> None:
        """``method`` is the path of the gRPC method."""
        self.loop = asyncio.get_running_loop()
        self.peer = context.request.peer
        self.auth_context = context.request.auth_context
        self._context = context
        self._request = context.request
        self._method = method
        self._translation = translation
        self._message: bytes | BuiltRequest | None = b""
        self._first_metadata: Fields = []

    async def run(self) -> None:
        """Read the request, and serve it."""
        find_handler = self._context.find_handler
        timeout_s = None
        if (anonymous := self._request.anonymous) is not None:
            find_handler = anonymous.finder(find_handler)
        try:
            timeout_s = self._translation.timeout_s()
            if timeout_s is None:
                self._message = await self._read(self._context.exchange)
            else:
                deadline_s = self.loop.time() + timeout_s
                async with asyncio.timeout_at(deadline_s):
                    self._message = await self._read(self._context.exchange)
        except ServiceError as error:
            find_handler = partial(_rejecting, find_handler, without_tracebacks(error))
        except MessageFault as fault:
            without_tracebacks(fault)
            self._translation.end(Status(fault.code, str(fault), []))
            return
        except TimeoutError:
            late = "the deadline expired while the request was being read"
            self._translation.end(Status(grpc.StatusCode.DEADLINE_EXCEEDED, late, []))
            return
        if timeout_s is not None:
            timeout_s = deadline_s - self.loop.time()
        self._translation.begin()
        call = ServerCall(self, self._method, self._request.fields, timeout_s)
        call.stream = self
        self._context.exchange.on_abandoned = call.abandon
        await call.run(find_handler)

    async def _read(self, exchange: HttpExchange) -> bytes | BuiltRequest:
        if (anonymous := self._request.anonymous) is not None and not anonymous.bytes_max:
            with suppress(TimeoutError):
                await exchange.body(_DISCARD_S)
            return b""
        data = await exchange.body(self._context.body_timeout_s)
        return await self._translation.request(data)

    async def wait(self) -> None:
        """Return at once, because the whole request has arrived before the call starts."""

    async def receive(self) -> bytes | BuiltRequest | None:
        """Return the only request, and None after that."""
        message, self._message = self._message, None
        return message

    def send(self, message: bytes) -> Coroutine[Any, Any, None]:
        """Pass a response to the translation."""
        return self._translation.send(message)

    def send_headers(self, stream: "WebCall", metadata: Fields) -> None:
        """Keep the metadata to send it with the status, because the HTTP headers do not wait for
        it."""
        self._first_metadata = metadata

    def send_status(
        self,
        stream: "WebCall",
        code: grpc.StatusCode,
        details: str,
        metadata: Fields,
        trailers_only: bool,
    ) -> None:
        """End the response with the status and all metadata of the call."""
        self._translation.end(Status(code, details, self._first_metadata + metadata))

    def call_ended(self, call: "ServerCall[WebCall]") -> None:
        """Stop notifying the call when the client disconnects."""
        exchange = self._context.exchange
        # After a deadline, the connection may already serve its next request.
        if exchange.on_abandoned == call.abandon:
            exchange.on_abandoned = None


def _rejecting(
    find_handler: FindHandler, error: ServiceError, method: str, metadata: Any
) -> Handler | None:
    """Return a handler that passes the error to the method's wrapper in place of the request's
    bytes. The wrapper then audits and counts the call like an invalid gRPC request."""
    handler = find_handler(method, metadata)
    return None if handler is None else handler._replace(request_deserializer=lambda _: error)
