"""Runs a call of gRPC-Web or Connect through the same table of calls as gRPC."""

import asyncio
from functools import partial
from typing import Any

import grpc
from google.protobuf.descriptor import MethodDescriptor

from millstream.transport.client_tasks import current_share
from millstream.transport.exchange import Exchange, Request
from millstream.transport.header_fields import Fields
from millstream.transport.messages import MessageFault
from millstream.transport.server_call import FindHandler, Handler, ServerCall
from millstream_protocol.errors import ServiceError
from millstream_server.runtime.web.converter import Converter
from millstream_server.runtime.web.json_messages import request_from_json, response_to_json
from millstream_server.runtime.web.protocols import WebProtocol
from millstream_server.runtime.web.response import Response
from millstream_server.runtime.web.statuses import Status


class WebCall:
    """Both the ``CallConnection`` and the ``CallStream`` of one ``ServerCall``."""

    def __init__(
        self,
        request: Request,
        method: MethodDescriptor,
        protocol: WebProtocol,
        response: Response,
        converter: Converter,
    ) -> None:
        self.loop = asyncio.get_running_loop()
        self.peer = request.peer
        self.auth_context = request.auth_context
        self._request = request
        self._method = method
        self._protocol = protocol
        self._response = response
        self._converter = converter
        self._message: bytes | None = b""
        self._first_metadata: Fields = []
        self._ended = asyncio.Event()

    async def run(self, exchange: Exchange, find_handler: FindHandler, patience_s: float) -> None:
        """Read the request, waiting up to ``patience_s`` for its body, and serve it."""
        begin_s = self.loop.time()
        timeout_s = None
        try:
            timeout_s = self._protocol.timeout_s()
            async with asyncio.timeout(timeout_s):
                self._message = await self._read(exchange, patience_s)
        except ServiceError as error:
            find_handler = partial(_rejecting, find_handler, error)
        except MessageFault as fault:
            self._response.end(Status(fault.code, str(fault), []))
            return
        except TimeoutError:
            late = "the deadline expired while the request was being read"
            self._response.end(Status(grpc.StatusCode.DEADLINE_EXCEEDED, late, []))
            return
        if timeout_s is not None:
            timeout_s -= self.loop.time() - begin_s
        self._response.begin()
        call = ServerCall(self, self._request.path.decode(), self._request.fields, timeout_s)
        call.stream = self
        call.start(find_handler, current_share(), self.loop.time())
        try:
            await self._ended.wait()
        except asyncio.CancelledError:
            call.stream_lost(None, "the client has disconnected")
            await self._ended.wait()
            raise

    async def _read(self, exchange: Exchange, patience_s: float) -> bytes:
        async with asyncio.timeout(patience_s):
            data = await exchange.body()
        data = await self._converter.request(self._protocol.request, data)
        if self._protocol.is_json:
            data = await self._converter.request(partial(request_from_json, self._method), data)
        return data

    async def wait(self) -> None:
        """See ``CallStream``. The whole request has already arrived when the call starts."""

    async def receive(self) -> bytes | None:
        """See ``CallStream``."""
        message, self._message = self._message, None
        return message

    async def send(self, message: bytes) -> None:
        """See ``CallStream``."""
        if self._protocol.is_json:
            message = await self._converter.run(partial(response_to_json, self._method), message)
        await self._response.send(message)

    def send_headers(self, stream: "WebCall", metadata: Fields) -> None:
        """See ``CallConnection``. The HTTP headers do not wait for this metadata, so it is sent
        with the status."""
        self._first_metadata = metadata

    def send_status(
        self, stream: "WebCall", code: grpc.StatusCode, details: str, metadata: Fields, alone: bool
    ) -> None:
        """See ``CallConnection``."""
        self._response.end(Status(code, details, self._first_metadata + metadata))

    def call_ended(self, call: "ServerCall[WebCall]") -> None:
        """See ``CallConnection``."""
        self._ended.set()


def _rejecting(
    find_handler: FindHandler, error: ServiceError, method: str, metadata: Any
) -> Handler | None:
    """Return a handler that passes the error to the method's wrapper in place of the request's
    bytes. The wrapper then audits and counts the call like an invalid gRPC request."""
    handler = find_handler(method, metadata)
    return None if handler is None else handler._replace(request_deserializer=lambda _: error)
