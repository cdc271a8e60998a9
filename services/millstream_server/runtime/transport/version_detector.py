"""Detects the HTTP version of a new connection, from ALPN or else from its first bytes."""

import asyncio
import re
from collections.abc import Callable, Iterable
from typing import cast

from millstream_server.runtime.transport.exchange import AcceptedConnection
from millstream_server.runtime.transport.pending_logins import PendingLogin, PendingLogins

_FIRST_BYTES_S = 10.0
_READ_BYTES = 1024
# An HTTP/1.1 request begins with a method and a path. All other input, including garbage, goes to
# HTTP/2, which expects "PRI *" and rejects anything else.
_HTTP1 = re.compile(rb"[A-Z]{3,7} /")
_UNDECIDED = re.compile(rb"[A-Z]{0,7} ?")


class VersionDetector(AcceptedConnection):
    """Hands its transport to an HTTP/1.1 or HTTP/2 connection, and adds no overhead afterwards."""

    def __init__(
        self,
        http1: Callable[[], AcceptedConnection],
        http2: Callable[[], AcceptedConnection],
        on_opened: Callable[[AcceptedConnection, asyncio.Transport], None],
        on_lost: Callable[[AcceptedConnection], None],
        pending_logins: PendingLogins | None,
    ) -> None:
        self._http1 = http1
        self._http2 = http2
        self._on_opened = on_opened
        self._on_lost = on_lost
        self._pending_logins = pending_logins
        self._pending_login: PendingLogin | None = None
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._size = 0
        self._transport: asyncio.Transport | None = None
        self._timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Hand the connection over if TLS has negotiated HTTP/2, and otherwise wait for its first
        bytes."""
        self._transport = cast("asyncio.Transport", transport)
        tls = transport.get_extra_info("ssl_object")
        if tls is not None and tls.selected_alpn_protocol() == "h2":
            self._hand_over(transport, self._http2())
            return
        if self._pending_logins is not None:
            self._pending_login = self._pending_logins.add(self, self._transport)
        # This timeout is not reported as a rejected client, because browsers open connections
        # speculatively.
        self._timer = asyncio.get_running_loop().call_later(_FIRST_BYTES_S, self.close)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the free part of the buffer for the first bytes."""
        return self._buffer[self._size :]

    def buffer_updated(self, nbytes: int) -> None:
        """Once the first bytes show the HTTP version, hand them and the connection over to it."""
        self._size += nbytes
        first = self._buffer[: self._size]
        transport = self._transport
        if transport is None or _UNDECIDED.fullmatch(first):
            return
        connection = self._http1() if _HTTP1.match(first) else self._http2()
        self._hand_over(transport, connection)
        memoryview(connection.get_buffer(self._size))[: self._size] = first
        connection.buffer_updated(self._size)

    def _hand_over(self, transport: asyncio.BaseTransport, connection: AcceptedConnection) -> None:
        self._end()
        transport.set_protocol(connection)
        connection.connection_made(transport)
        self._on_opened(connection, cast("asyncio.Transport", transport))

    def connection_lost(self, exc: Exception | None) -> None:
        """Give up the detection, because the client has disconnected."""
        self._end()

    def tasks(self) -> Iterable[asyncio.Task[None]]:
        """Return no tasks, because no request has begun."""
        return ()

    def shut_down(self) -> None:
        """Close the connection at once, because it has no requests to finish."""
        self.close()

    def close(self) -> None:
        """Abort the connection."""
        if self._transport is not None:
            self._transport.abort()
        self._end()

    def _end(self) -> None:
        self._transport = None
        if self._timer is not None:
            self._timer.cancel()
        if self._pending_login is not None:
            self._pending_login.forget()
            self._pending_login = None
        self._on_lost(self)
