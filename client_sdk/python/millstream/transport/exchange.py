"""What a server needs to answer HTTP requests that are not gRPC, such as those of browsers."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol

from millstream.transport.connection import Limits
from millstream.transport.header_fields import Fields
from millstream.transport.server_call import FindHandler
from millstream.transport.time_budget import Share
from millstream.transport.windows import HeldBytes


@dataclass(frozen=True, slots=True)
class Request:
    """The head of a request, and who sent it."""

    method: bytes
    path: bytes
    # Names are in lower case.
    fields: Fields
    peer: str
    auth_context: Mapping[str, Iterable[bytes]]


class Exchange(Protocol):
    """The body of one request, and its response, in either version of HTTP. What is sent to a
    client that is gone is dropped."""

    async def body(self) -> bytes:
        """The whole body of the request. Raises MessageFault."""

    def respond(self, status: int, fields: Fields) -> None:
        """Send the head of the response."""

    async def write(self, data: bytes) -> None:
        """Send a part of the response; waits while the client does not read."""

    def end(self, data: bytes) -> None:
        """Send the last part of the response."""


#: Answers one request, in a task that is cancelled when the client goes.
Answer = Callable[[Request, Exchange], Coroutine[Any, Any, None]]


class Accepted(asyncio.BufferedProtocol):
    """A connection as its server sees it."""

    def tasks(self) -> Iterable[asyncio.Task[None]]:
        """The handlers that run."""
        raise NotImplementedError

    def shut_down(self) -> None:
        """Finish the requests that are here, then close."""
        raise NotImplementedError

    def close(self) -> None:
        """End the connection and its handlers now."""
        raise NotImplementedError


class Web(Protocol):
    """Gets every request that is not gRPC."""

    async def answer(self, find_handler: FindHandler, request: Request, exchange: Exchange) -> None:
        """See ``Answer``. ``find_handler`` leads through the server's interceptors."""

    def http1_connection(
        self,
        limits: Limits,
        held: HeldBytes,
        share: Share,
        answer: Answer,
        on_lost: Callable[[Accepted], None],
    ) -> Accepted:
        """The server's end of a connection that speaks HTTP/1.1."""

    def close(self) -> None:
        """The server has stopped."""
