"""An HTTP/2 stream that carries plain HTTP bodies instead of gRPC messages."""

import asyncio
from collections.abc import Callable

from millstream.transport.connection import Connection
from millstream.transport.frames import FIRST_FRAME_MAX, header_frames
from millstream.transport.header_fields import Fields, encode_fields
from millstream.transport.messages import BodyReader, MessageFault
from millstream.transport.stream import Stream
from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.exchange import HttpHandler, HttpRequest
from millstream_server.runtime.transport.time_budget import Share


class Http2Exchange:
    """Implements ``HttpExchange``. The request body counts as the only message of its stream, so
    the usual flow control applies to it."""

    def __init__(
        self,
        stream_id: int,
        connection: Connection,
        share: Share,
        end_stream: Callable[[Stream, bytes], None],
        request: HttpRequest,
        handler: HttpHandler,
    ) -> None:
        self._outbox = connection.outbox
        self._end_stream = end_stream
        self._fault: MessageFault | None = None
        self._lost = False
        self.on_abandoned: Callable[[], None] | None = None
        self.stream = Stream(
            stream_id,
            self,
            connection.outbox,
            connection.peer_stream_window,
            connection.window,
            connection.limits.stream_window,
            BodyReader(request.bytes_max(connection.limits)),
            connection.remove,
            connection.listeners,
        )
        self._arrived = asyncio.Event()
        self.task = start_client_task(share, handler(request, self))

    def stream_lost(self, code: int | None, reason: str) -> None:
        """Abandon the request and cancel its handler, because the stream was reset or the client is
        gone."""
        self._lost = True
        if self.on_abandoned is not None:
            self.on_abandoned()
        self.task.cancel()

    def message_refused(self, fault: MessageFault) -> None:
        """Make ``body`` raise the fault."""
        self._fault = fault
        self._arrived.set()

    def data_ended(self) -> None:
        """Resume ``body``, because the whole request has arrived."""
        self._arrived.set()

    async def body(self, timeout_s: float) -> bytes:
        """Wait for the whole body. Raises MessageFault or TimeoutError."""
        if not self._arrived.is_set():
            async with asyncio.timeout(timeout_s):
                await self._arrived.wait()
        if self._fault is not None:
            raise self._fault
        return await self.stream.receive() or b""

    def respond(self, status: int, fields: Fields) -> None:
        """Send the status and the headers in a HEADERS frame."""
        if not self._lost:
            block = encode_fields([(b":status", b"%d" % status), *fields])
            self._outbox.control(
                header_frames(self.stream.stream_id, block, FIRST_FRAME_MAX, end_stream=False)
            )

    async def write(self, data: bytes | memoryview) -> None:
        """Send a part of the response, and wait while too much of it is queued."""
        if not self._lost:
            self._outbox.data(self.stream.outbox, data)
            await self.stream.drain()

    def end(self, data: bytes) -> None:
        """Send the last part of the response, and end the stream."""
        if not self._lost:
            self._outbox.data(self.stream.outbox, data)
            self._end_stream(self.stream, b"")
