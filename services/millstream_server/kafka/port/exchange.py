"""One request on its way to its response, and the two ways to answer it."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

import structlog

from millstream.transport.client_tasks import start_client_task
from millstream.transport.time_budget import Share
from millstream_server.kafka.protocol.encoding.api import Api, Request
from millstream_server.kafka.protocol.encoding.wire import Pieces
from millstream_server.kafka.protocol.route import Call, Route

_log = structlog.get_logger()


class Carrier(Protocol):
    """The connection of an exchange."""

    @property
    def share(self) -> Share:
        """The client's part of the node's time budget."""

    @property
    def short_of_memory(self) -> bool:
        """True if responses should be as small as they can be."""

    def let_next_begin(self, exchange: "Exchange") -> None:
        """The next request need not wait for this one's response."""

    def answered(self) -> None:
        """Send the responses whose turn has come."""

    def refuse(self, reason: str) -> None:
        """Log the reason, read no more, and close once the requests that began are answered."""

    def abort(self) -> None:
        """Close at once."""


class Exchange:
    """Everything runs on the event loop."""

    __slots__ = (
        "_api",
        "_correlation_id",
        "call",
        "connection",
        "on_abandoned",
        "on_hurried",
        "request_bytes",
        "response",
    )

    def __init__(
        self,
        connection: Carrier,
        api: Api[Any, Any],
        correlation_id: int,
        call: Call,
        request_bytes: int,
    ) -> None:
        self.connection = connection
        self._api = api
        self._correlation_id = correlation_id
        self.call = call
        self.request_bytes = request_bytes
        self.response: Pieces | None = None
        # Called if the connection ends before the response.
        self.on_abandoned: Callable[[], object] | None = None
        # Called if another request waits for this one to end.
        self.on_hurried: Callable[[], object] | None = None

    def answer(self, response: object | None) -> None:
        """Call this once. None: the request gets no response."""
        self.on_abandoned = self.on_hurried = None
        if response is None:
            self.response = []
        else:
            version = self.call.version
            self.response = self._api.write_response(version, self._correlation_id, response)
        self.connection.answered()

    def go_on_with(self, work: Coroutine[Any, Any, None]) -> None:
        """Run what answers the request as a task, which ends with the connection."""
        task = start_client_task(self.connection.share, work)
        self.on_abandoned = task.cancel
        task.add_done_callback(self._task_done)

    def go_on_soon(self, work: Callable[[], None]) -> None:
        """Run the rest of the request later, within the client's share of the time budget, unless
        the connection ends first."""
        pending = [work]
        self.on_abandoned = pending.clear
        self.connection.share.run_soon(lambda: self.run(pending[0]) if pending else None)

    def run(self, work: Callable[..., None], *arguments: object) -> None:
        """Run what answers the request now."""
        try:
            work(*arguments)
        except Exception as error:  # noqa: BLE001 - a bug ends one connection, not the node
            self._fail(error)

    def _task_done(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():
            self.connection.abort()
        elif (error := task.exception()) is not None:
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        """The handler has a bug. The protocol has no response for that."""
        _log.error("a Kafka request failed", request=self._api.name, exc_info=error)
        self.connection.abort()


class DirectRoute:
    """A kind of request whose handler answers by callbacks, without the cost of a task. Each
    connection gets a handler of its own."""

    def __init__(
        self, api: Api[Request, Any], new_handler: Callable[[], Callable[[Request, Exchange], None]]
    ) -> None:
        self.api: Api[Any, Any] = api
        self.new_handler: Callable[[], Callable[[Any, Exchange], None]] = new_handler


def by_tasks(route: Route) -> DirectRoute:
    """Runs an asynchronous handler as a task for each request."""

    async def answer(request: Any, exchange: Exchange) -> None:
        response = None
        try:
            response = await route.handler(request, exchange.call)
        except ConnectionAbortedError as reason:
            exchange.connection.refuse(str(reason))
        exchange.answer(response)

    def begin(request: Any, exchange: Exchange) -> None:
        exchange.go_on_with(answer(request, exchange))

    return DirectRoute(route.api, lambda: begin)
