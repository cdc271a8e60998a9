"""Joins a kind of request to the function that answers it."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

from millstream_server.kafka.protocol.encoding.api import Api, Request, Response


@dataclass(slots=True)
class Call:
    """What is known of a request beside its fields."""

    version: int
    client_id: str
    # The client's address, without the port.
    host: str
    # The name in the client's certificate; empty without TLS.
    caller: str


class Route:
    """A kind of request and its handler. A connection runs one handler at a time, and cancels it
    when it closes. To send a client to another node, raise ConnectionAbortedError."""

    def __init__(
        self, api: Api[Request, Response], handler: Callable[[Request, Call], Awaitable[Response]]
    ) -> None:
        self.api: Api[Any, Any] = api
        self.handler: Callable[[Any, Call], Awaitable[Any]] = handler
