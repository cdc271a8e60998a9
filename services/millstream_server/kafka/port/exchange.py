"""A request in progress, and the two kinds of handler: callbacks and coroutines."""

import asyncio
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any, Protocol

import structlog
from msgspec import Struct

from millstream_server.kafka.port.meter import metered
from millstream_server.kafka.protocol.denials import Denials
from millstream_server.kafka.protocol.encoding.api import Api
from millstream_server.kafka.protocol.encoding.wire import Pieces
from millstream_server.kafka.protocol.route import Call, ClientConnection, Route
from millstream_server.runtime.rpc.access import Operation, Resources
from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.time_budget import Share

_log = structlog.get_logger()


class ExchangeConnection(ClientConnection, Protocol):
    """The connection of an exchange."""

    @property
    def share(self) -> Share:
        """The client's part of the node's time budget."""

    def let_next_begin(self, exchange: "Exchange") -> None:
        """Let the next request begin without waiting for this request's response."""

    def answered(self) -> None:
        """Send the responses that are next in order."""

    def answer_and_continue(self, exchange: "Exchange", response: object | None) -> None:
        """Set a response. If the time budget allows it, begin the next requests in this call."""

    def refuse(self, reason: str) -> None:
        """Log the reason, stop reading, and close once the requests in progress have their
        responses."""

    def abort(self) -> None:
        """Close at once."""


class Exchange(Struct, eq=False):
    """One request and its response. Runs on the event loop."""

    connection: ExchangeConnection
    api: Api[Any, Any]
    correlation_id: int
    call: Call
    request_bytes: int
    response: Pieces | None = None
    # Called if the connection ends before the response.
    on_abandoned: Callable[[], object] | None = None
    # Called if another request is waiting for this request to complete.
    on_next_waiting: Callable[[], object] | None = None
    # ``Gate.begin``, once the gate has given the caller its access. None without authorization.
    gate: Callable[..., None] | None = None

    def answer(self, response: object | None) -> None:
        """Set the response, once. With None, the request gets no response."""
        self.on_abandoned = self.on_next_waiting = None
        if response is None:
            self.response = []
        else:
            write = self.api.write_response
            call = self.call
            for amend in call.amendments:
                amend(response)
            if call.caller.account.limited:
                encode = partial(write, call.version, self.correlation_id, response)
                self.response = metered(self.api.key, call.caller, response, encode)
            else:
                self.response = write(call.version, self.correlation_id, response)
        self.connection.answered()

    def continue_with(self, work: Coroutine[Any, Any, None]) -> None:
        """Continue the request in a task, which is cancelled if the connection closes."""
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
        """Run a step of the request's handler now."""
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
        """Handle a bug in the handler. The protocol has no response for that case."""
        _log.error("a Kafka request failed", request=self.api.name, exc_info=error)
        self.connection.abort()


class DirectRoute:
    """A request type whose handler responds through callbacks, without the cost of a task. Each
    connection gets its own handler."""

    def __init__[Request](
        self,
        api: Api[Request, Any],
        new_handler: Callable[[], Callable[[Request, Exchange], None]],
        operation: Operation,
        resources: Resources,
        denials: Denials,
    ) -> None:
        self.api: Api[Any, Any] = api
        self.new_handler: Callable[[], Callable[[Any, Exchange], None]] = new_handler
        self.operation = operation
        self.resources = resources
        self.denials = denials


def by_tasks(route: Route) -> DirectRoute:
    """Adapt a route with an asynchronous handler, which then runs in a task."""
    return DirectRoute(
        route.api,
        lambda: _TaskHandler(route).begin,
        route.operation,
        route.resources,
        route.denials,
    )


class _TaskHandler:
    """Serves one kind of request for one connection.

    A new task cannot start before the client's next turn. Consecutive requests that have already
    arrived therefore share a task, so that one turn serves many of them.
    """

    def __init__(self, route: Route) -> None:
        self._route = route
        # The task that has completed a request and can take another.
        self._idle_task: asyncio.Task[None] | None = None
        self._next: tuple[Any, Exchange] | None = None

    def begin(self, request: Any, exchange: Exchange) -> None:
        exchange.call.audit = self._route.audit
        exchange.call.connection = exchange.connection
        self._next = request, exchange
        if self._idle_task is None:
            exchange.continue_with(self._serve())
        else:
            exchange.on_abandoned = self._idle_task.cancel

    async def _serve(self) -> None:
        task = asyncio.current_task()
        while self._next is not None:
            (request, exchange), self._next = self._next, None
            response = None
            try:
                response = await self._route.handler(request, exchange.call)
            except ConnectionAbortedError as reason:
                exchange.connection.refuse(str(reason))
            self._idle_task = task
            exchange.connection.answer_and_continue(exchange, response)
            self._idle_task = None
