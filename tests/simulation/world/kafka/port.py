"""The Kafka port of a simulated node: the real routes and handlers, without sockets.

The simulated network carries whole requests and responses as bytes. Framing, memory limits and
flow control belong to the real ``Connection``, which has its own tests.
"""

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any

from millstream_server.kafka.port.exchange import DirectRoute, Exchange
from millstream_server.kafka.port.routes import Routes
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.transport.time_budget import TimeBudget
from tests.simulation.world.network import Connection, Network
from tests.simulation.world.process import Process

KAFKA_PORT = 9093
_SIZE_BYTES = 4


class SimKafkaPort:
    """The Kafka listener of one process."""

    def __init__(self, network: Network, process: Process, routes: Iterable[DirectRoute]) -> None:
        self._network = network
        self.process = process
        self.routes = Routes(routes)
        self.accepting = False
        # Work takes no virtual time, so the budget is never used up.
        self.budget = TimeBudget(timer=lambda: 0.0, processor_timer=lambda: 0.0)

    def start(self) -> None:
        """Accept connections."""
        self.accepting = True
        self._network.servers[f"{self.process.host}:{KAFKA_PORT}"] = self

    def stop(self) -> None:
        """Close every connection once its pending requests are answered."""
        self.accepting = False
        for carrier in self._carriers():
            carrier.refuse("the node stops")

    def drop_all(self, reason: str) -> None:
        """Close every connection at once, and abandon its requests."""
        for carrier in self._carriers():
            carrier.connection_lost()
            carrier.refuse(reason)

    def _carriers(self) -> list["SimCarrier"]:
        return [
            carrier
            for connection in self._network.connections
            if connection.server is self
            for carrier in connection.server_calls
        ]


class SimCarrier:
    """The server's end of a connection. Implements ``ExchangeConnection``: it begins requests one
    after another, and sends their responses in the same order."""

    short_of_memory = False

    def __init__(
        self, port: SimKafkaPort, connection: Connection, deliver: Callable[[bytes], None]
    ) -> None:
        """``deliver`` receives each response in the client's process."""
        self.share = port.budget.new_share()
        self._port = port
        self._connection = connection
        self._deliver = deliver
        self._handlers: dict[DirectRoute, Callable[[Any, Exchange], None]] = {}
        self._waiting: deque[bytes] = deque()
        self._unanswered: deque[Exchange] = deque()
        # The request that the next one waits for.
        self._current: Exchange | None = None
        self._closing = False
        connection.server_calls[self] = None

    def receive(self, request: bytes) -> None:
        """A request has arrived."""
        self._waiting.append(request)
        self._begin_waiting()

    def connection_lost(self) -> None:
        """Abandon the requests that are in progress."""
        self._closing = True
        while self._unanswered:
            if (abandon := self._unanswered.popleft().on_abandoned) is not None:
                abandon()

    def _begin_waiting(self) -> None:
        while self._waiting and not self._closing:
            if self._current is not None:
                if self._current.on_next_waiting is not None:
                    self._current.on_next_waiting()
                return
            self._begin(self._waiting.popleft())

    def _begin(self, data: bytes) -> None:
        route, version, number, client_id, request = self._port.routes.read(memoryview(data))
        call = Call(version, client_id, Caller("", self._connection.client.host))
        self._current = exchange = Exchange(self, route.api, number, call, len(data))
        self._unanswered.append(exchange)
        if route not in self._handlers:
            self._handlers[route] = route.new_handler()
        exchange.run(self._handlers[route], request, exchange)

    def let_next_begin(self, exchange: Exchange) -> None:
        """See ``ExchangeConnection``."""
        if self._current is exchange:
            self._current = None
            if self._waiting:
                self._port.process.call_soon(self._begin_waiting)

    def answered(self) -> None:
        """See ``ExchangeConnection``."""
        while self._unanswered and (response := self._unanswered[0].response) is not None:
            self.let_next_begin(self._unanswered.popleft())
            if response:
                self._connection.down.send(self._deliver, b"".join(response)[_SIZE_BYTES:])
        if self._closing and not self._unanswered:
            self._connection.down.send(self._connection.break_up, "the node closed the connection")

    def answer_and_continue(self, exchange: Exchange, response: object | None) -> None:
        """See ``ExchangeConnection``."""
        exchange.answer(response)
        self._begin_waiting()

    def refuse(self, reason: str) -> None:
        """See ``ExchangeConnection``."""
        self._closing = True
        self.answered()

    def abort(self) -> None:
        """See ``ExchangeConnection``."""
        self._connection.break_up("connection reset by peer")
