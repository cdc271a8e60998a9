"""The server's end of a WebSocket (RFC 6455) that only sends messages."""

import asyncio

import h11
from wsproto import ConnectionType, WSConnection, events
from wsproto.connection import ConnectionState
from wsproto.frame_protocol import CloseReason
from wsproto.utilities import RemoteProtocolError

from millstream_protocol.errors import Reason
from millstream_server.runtime.web.call import WebContext
from millstream_server.runtime.web.http1 import Http1Connection
from millstream_server.runtime.web.routes import HttpError

# Pings keep proxies from closing a quiet connection, and make TCP notice a host that vanished.
_PINGS_PER_TIMEOUT = 3
# Between two pings. A client needs only control frames, and each frame takes time to parse.
_INPUT_BYTES_MAX = 4096
# The timeout applies to each frame, so that a slow link can carry a large message.
_FRAME_CHARACTERS_MAX = 64 * 1024
# How long a client has to confirm a close frame.
_CLOSE_S = 2.0
_NEEDS_UPGRADE = "this route needs a WebSocket over HTTP/1.1, and any proxy must forward upgrades"


class WebSocket:
    """Takes over the connection of a request. As with any request, the handler's task is cancelled
    when the connection closes."""

    def __init__(self, context: WebContext) -> None:
        """Raises HttpError unless the request is a valid handshake."""
        if not isinstance(context.exchange, Http1Connection):
            raise HttpError(400, Reason.INVALID_REQUEST, _NEEDS_UPGRADE)
        self._connection = context.exchange
        self._timeout_s = context.body_timeout_s
        self._loop = asyncio.get_running_loop()
        self._codec = WSConnection(ConnectionType.SERVER)
        self._input_bytes = 0
        self._transport: asyncio.Transport
        self._writable: asyncio.Event
        # The next ping, or the deadline for closing.
        self._timer: asyncio.TimerHandle
        try:
            self._codec.initiate_upgrade_connection(context.request.fields, "/")
        except (RemoteProtocolError, h11.ProtocolError, UnicodeError) as error:
            context.fields.append((b"sec-websocket-version", b"13"))
            raise HttpError(400, Reason.INVALID_REQUEST, f"{_NEEDS_UPGRADE}: {error}") from None

    @property
    def accepted(self) -> bool:
        """False while the request can still get an HTTP response."""
        return self._codec.state is not ConnectionState.CONNECTING

    def accept(self) -> None:
        """Complete the handshake. The connection stays open until either side closes it."""
        self._transport, self._writable = self._connection.switch_protocols(self)
        self._write(events.AcceptConnection())
        self._schedule_ping()

    async def send(self, text: str) -> None:
        """Send a message; waits while the client does not read. A client that stalls is
        disconnected, and messages are dropped once the connection is closing."""
        for start in range(0, len(text), _FRAME_CHARACTERS_MAX):
            end = start + _FRAME_CHARACTERS_MAX
            if self._is_open():
                self._write(events.TextMessage(text[start:end], message_finished=end >= len(text)))
            try:
                async with asyncio.timeout(self._timeout_s):
                    await self._writable.wait()
            except TimeoutError:
                self._connection.close()
            await asyncio.sleep(0)  # a write to a fast client never blocks

    def close(self, code: int, reason: str) -> None:
        """Send a close frame, unless one was sent. It holds the first 123 bytes of the reason."""
        if self._codec.state in (ConnectionState.OPEN, ConnectionState.REMOTE_CLOSING):
            self._write(events.CloseConnection(code, reason))
            self._timer.cancel()
            self._timer = self._loop.call_later(_CLOSE_S, self._connection.close)

    def shut_down(self) -> None:
        """Close the WebSocket with a reason that asks the client to reconnect."""
        self.close(CloseReason.GOING_AWAY, "the node is closing the connection: connect again")

    def receive(self, data: bytes) -> None:
        """Process the client's frames, and close the WebSocket if it has sent too much."""
        self._input_bytes += len(data)
        if self._input_bytes > _INPUT_BYTES_MAX:
            self.close(CloseReason.POLICY_VIOLATION, "the client sent too much data")
            return
        if self._transport.is_closing():
            return
        self._codec.receive_data(data)
        for event in self._codec.events():
            if isinstance(event, events.CloseConnection):  # also stands for an invalid frame
                self.close(event.code, event.reason or "")
                self._transport.close()
                return
            if isinstance(event, events.Ping) and self._is_open():
                self._write(event.response())

    def _schedule_ping(self) -> None:
        self._timer = self._loop.call_later(self._timeout_s / _PINGS_PER_TIMEOUT, self._ping)

    def _ping(self) -> None:
        if self._is_open():
            self._input_bytes = 0
            self._write(events.Ping())
            self._schedule_ping()

    def _is_open(self) -> bool:
        return self._codec.state is ConnectionState.OPEN and not self._transport.is_closing()

    def _write(self, event: events.Event) -> None:
        data = self._codec.send(event)
        if not self._transport.is_closing():
            self._transport.write(data)
