"""Limits the number, the lifetime and the requests of unauthenticated connections, on a server that
requires a login.

Their requests are *screened* one at a time. The server parses the headers of a request, and then
reads nothing more from the connection until it has verified their credentials. The body waits in
the socket meanwhile, so a client may send as much as it likes. After one valid login, these limits
no longer apply to the connection.
"""

import asyncio
import select
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Protocol

from millstream.transport.header_fields import Fields
from millstream_server.runtime.transport.connection_limiter import ConnectionLimiter
from millstream_server.runtime.transport.peers import address_of
from millstream_server.runtime.transport.server_call import FindHandler, Handler

# After this time, a connection accepts no more requests. Its client reconnects when it has one.
_LIFETIME_S = 30.0
# How much longer its requests in progress may take.
_GRACE_S = 10.0
#: The reason for closing a connection that ``is_stalled``.
STALLED = "the client has not logged in, and does not read its responses"


class _Closed(asyncio.Transport):
    def is_closing(self) -> bool:
        return True

    def abort(self) -> None:
        pass


#: Replaces the transport of a closed connection. The connection is freed only by the cycle
#: collector, which runs rarely, and its TLS buffers would stay in memory until then.
CLOSED = _Closed()


@dataclass(frozen=True, slots=True)
class AnonymousRequest:
    """How to serve a request that has not logged its connection in."""

    #: These replace the path and the headers of the request, which may be large.
    path: bytes
    fields: Fields
    #: The size limit of its message, also after decompression. With 0, its body is discarded.
    bytes_max: int = 0
    #: Replaces the handler of its method.
    handler: Handler | None = None

    def finder(self, find_handler: FindHandler) -> FindHandler:
        """Return the function that finds the handler of this request."""
        return find_handler if self.handler is None else lambda method, metadata: self.handler


#: Verifies the credentials of a request, given its HTTP method, path, headers and peer. Returns
#: None if they are valid.
Screen = Callable[[bytes, bytes, Fields, str], Awaitable[AnonymousRequest | None]]


class Closable(Protocol):
    """An unauthenticated connection."""

    def shut_down(self) -> None:
        """Finish the requests in progress, then close the connection."""

    def close(self) -> None:
        """Close the connection and cancel its handlers immediately."""


class PendingLogins:
    """The unauthenticated connections of one server."""

    def __init__(self, screen: Screen, limiter: ConnectionLimiter) -> None:
        self.screen = screen
        self.limiter = limiter

    def add(self, connection: Closable, transport: asyncio.Transport) -> "PendingLogin | None":
        """Count a new connection. Returns None if its client has a verified certificate."""
        if transport.get_extra_info("peercert"):
            return None
        pending_login = PendingLogin(self, connection, transport)
        self.limiter.add(pending_login, pending_login.peer, pending_login.drop)
        return pending_login


class PendingLogin:
    """One connection that has not logged in."""

    def __init__(
        self, pending_logins: PendingLogins, connection: Closable, transport: asyncio.Transport
    ) -> None:
        self.peer = address_of(transport.get_extra_info("peername"))
        self._pending_logins = pending_logins
        self._connection = connection
        self._transport = transport
        self._loop = asyncio.get_running_loop()
        self._timer = self._loop.call_later(_LIFETIME_S, self._expire)

    async def screen(self, method: bytes, path: bytes, fields: Fields) -> AnonymousRequest | None:
        """Return how to serve a request without a login, or None if the request logs the connection
        in. The connection is then no longer counted."""
        anonymous = await self._pending_logins.screen(method, path, fields, self.peer)
        if anonymous is None:
            self.forget()
        return anonymous

    def is_stalled(self) -> bool:
        """Return True if the socket's send buffer is full, so that further responses would take up
        the server's memory. The socket is asked because TLS hides a part of the unsent data."""
        if self._transport.is_closing():
            return False
        endpoint = self._transport.get_extra_info("socket")
        if endpoint is None or endpoint.fileno() < 0:
            return False
        poll = select.poll()
        poll.register(endpoint.fileno(), select.POLLOUT)
        return not poll.poll(0)

    def _expire(self) -> None:
        self._timer = self._loop.call_later(_GRACE_S, self.drop)
        self._connection.shut_down()

    def drop(self) -> None:
        """Close the connection without waiting for the client, which may never read."""
        self._connection.close()
        self._loop.call_soon(self._transport.abort)
        self.forget()

    def forget(self) -> None:
        """Stop counting and timing the connection, because it has logged in or is closed."""
        self._timer.cancel()
        self._pending_logins.limiter.remove(self)
        self._transport = CLOSED
