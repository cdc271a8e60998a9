"""Lets the other requests of a connection begin while a transactional request waits.

The first request of a transaction waits for the markers of the previous one, which takes seconds if
a leader has failed. A client may send its group's heartbeats on the same connection, and they must
reach the coordinator in time. Their responses still follow in order, as the protocol requires.
"""

import asyncio
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from millstream_server.kafka.port.exchange import DirectRoute, Exchange, ExchangeConnection
from millstream_server.kafka.protocol.route import Route


class PipelinedRoutes:
    """The requests of all routes that one instance adapts still run one after another on each
    connection, so an EndTxn never overtakes the AddPartitionsToTxn before it."""

    def __init__(self) -> None:
        self._locks: WeakKeyDictionary[ExchangeConnection, asyncio.Lock] = WeakKeyDictionary()

    def adapt(self, route: Route) -> DirectRoute:
        """Adapt a route with an asynchronous handler."""
        begin = partial(self._begin, route)
        return DirectRoute(
            route.api, lambda: begin, route.operation, route.resources, route.denials
        )

    def _begin(self, route: Route, request: Any, exchange: Exchange) -> None:
        exchange.continue_with(self._serve(route, request, exchange))

    async def _serve(self, route: Route, request: Any, exchange: Exchange) -> None:
        async with self._locks.setdefault(exchange.connection, asyncio.Lock()):
            exchange.connection.let_next_begin(exchange)
            response = await route.handler(request, exchange.call)
        exchange.answer(response)
