"""The interfaces through which a server handles HTTP requests that are not gRPC, such as requests
from browsers."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping
from typing import Any, Protocol

from msgspec import Struct

from millstream.transport.connection import Limits
from millstream.transport.header_fields import Fields
from millstream.transport.windows import HeldBytes
from millstream_server.runtime.transport.pending_logins import AnonymousRequest, PendingLogins
from millstream_server.runtime.transport.server_call import FindHandler
from millstream_server.runtime.transport.time_budget import Share


class HttpRequest(Struct, frozen=True):
    """The method, path and headers of a request, and the identity of its sender."""

    method: bytes
    path: bytes
    # Names are in lower case.
    fields: Fields
    peer: str
    auth_context: Mapping[str, Iterable[bytes]]
    # Set if the server requires a login, and the connection has not logged in.
    anonymous: AnonymousRequest | None = None

    def bytes_max(self, limits: Limits) -> int:
        """Return the size limit of the body, or 0 if the body is discarded."""
        if self.anonymous is not None:
            return self.anonymous.bytes_max
        return limits.request_bytes_max(self.path.decode("latin-1"))


class HttpExchange(Protocol):
    """The body of one request, and its response, over HTTP/1.1 or HTTP/2. Data for a client that
    has disconnected is dropped."""

    #: Called before the request's task is cancelled because no response can be sent any more.
    on_abandoned: Callable[[], None] | None

    async def body(self, timeout_s: float) -> bytes:
        """The whole body of the request. Raises MessageFault or TimeoutError."""

    def respond(self, status: int, fields: Fields) -> None:
        """Send the status and the headers of the response."""

    async def write(self, data: bytes | memoryview) -> None:
        """Send a part of the response; waits while the client does not read."""

    def end(self, data: bytes) -> None:
        """Send the last part of the response."""


#: Handles one request, in a task that is cancelled when the client disconnects.
HttpHandler = Callable[[HttpRequest, HttpExchange], Coroutine[Any, Any, None]]


class AcceptedConnection(asyncio.BufferedProtocol):
    """The interface that a server needs from an accepted connection."""

    _peer = ""

    @property
    def peer(self) -> str:
        """The peer's address, as a gRPC peer string. Empty until the protocol is known."""
        return self._peer

    def tasks(self) -> Iterable[asyncio.Task[None]]:
        """Return the tasks of the running handlers."""
        raise NotImplementedError

    def shut_down(self) -> None:
        """Finish the requests in progress, then close the connection."""
        raise NotImplementedError

    def close(self) -> None:
        """Close the connection and cancel its handlers immediately."""
        raise NotImplementedError


class Web(Protocol):
    """Handles every request that is not gRPC."""

    async def answer(
        self, find_handler: FindHandler, request: HttpRequest, exchange: HttpExchange
    ) -> None:
        """Serve one HTTP request. ``find_handler`` looks up the server's gRPC handlers."""

    def http1_connection(
        self,
        limits: Limits,
        held: HeldBytes,
        share: Share,
        answer: HttpHandler,
        on_lost: Callable[[AcceptedConnection], None],
        pending_logins: PendingLogins | None,
    ) -> AcceptedConnection:
        """Create the server side of an HTTP/1.1 connection. ``pending_logins`` is None unless
        the server requires a login."""

    def close(self) -> None:
        """Release all resources, because the server has stopped."""
