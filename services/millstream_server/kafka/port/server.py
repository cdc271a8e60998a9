"""The Kafka port of a node: its connections, and the limits that they share."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream.transport.listener import Listener, TlsContext
from millstream.transport.time_budget import TimeBudget
from millstream_server.kafka.port.backlog import ReconnectPauses
from millstream_server.kafka.port.connection import Connection
from millstream_server.kafka.port.exchange import DirectRoute
from millstream_server.kafka.port.limits import Limits
from millstream_server.kafka.port.request_memory import RequestMemory
from millstream_server.kafka.port.routes import Routes

# How often all connections are checked within the shortest of their time limits.
_CHECKS_PER_LIMIT = 15


class KafkaServer(Collector):
    """Implements ``Port``. Binds its port when it is created, and serves after ``start``."""

    def __init__(
        self,
        address: str,
        limits: Limits,
        budget: TimeBudget,
        *,
        tls: TlsContext | None,
        on_refused: Callable[[str, str], None],
    ) -> None:
        """Raises RuntimeError when the address cannot be used."""
        self.limits = limits
        self.budget = budget
        self.on_refused = on_refused
        self.routes = Routes(())
        self.held_bytes = 0
        self._listener = Listener(address, tls, on_refused)
        self.port = self._listener.port
        self._connections: dict[Connection, None] = {}
        self.request_memory = RequestMemory(limits.held_bytes_max)
        self.reconnect_pauses = ReconnectPauses(limits.reconnect_pause_ms / 1000)
        self._all_closed = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    def start(self, routes: Iterable[DirectRoute]) -> None:
        """Accept connections."""
        self.routes = Routes(routes)
        self._listener.start(lambda: Connection(self), self.forget)
        self._check_progress()

    async def stop(self, grace_s: float) -> None:
        """Close all connections. Requests in progress get ``grace_s`` seconds to complete."""
        await self._listener.close()
        if self._timer is not None:
            self._timer.cancel()
        for connection in tuple(self._connections):
            connection.shut_down()
        if self._connections:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._all_closed.wait(), grace_s)
        for connection in tuple(self._connections):
            connection.abort()

    def admit(self, connection: Connection) -> None:
        """See ``Port``."""
        if len(self._connections) >= self.limits.connections_max:
            connection.drop(f"kafka.max.connections={self.limits.connections_max} is reached")
            return
        self._connections[connection] = None
        self._all_closed.clear()

    def forget(self, connection: Connection) -> None:
        """See ``Port``."""
        self._connections.pop(connection, None)
        self.held_bytes -= connection.held_bytes
        self.request_memory.note(connection, 0, growing=False)
        if not self._connections:
            self._all_closed.set()

    def drop_largest(self) -> None:
        """See ``Port``."""
        largest = max(self._connections, key=lambda connection: connection.held_bytes)
        largest.drop(
            f"Kafka connections hold more than {self.limits.held_bytes_max} bytes of memory, "
            "and this connection holds the most"
        )

    def _check_progress(self) -> None:
        loop, limits = asyncio.get_running_loop(), self.limits
        shortest_s = min(limits.idle_ms_max, limits.stall_ms_max, limits.backlog_ms_max) / 1000
        self._timer = loop.call_later(shortest_s / _CHECKS_PER_LIMIT, self._check_progress)
        for connection in tuple(self._connections):
            connection.check_progress(loop.time())

    def collect(self) -> Iterator[Metric]:
        """See ``Collector``."""
        yield GaugeMetricFamily(
            "millstream_kafka_connections", "Connections to the Kafka port.", len(self._connections)
        )
        requests = CounterMetricFamily(
            "millstream_kafka_requests", "Requests on the Kafka port.", labels=("request",)
        )
        for name, count in self.routes.counts.items():
            requests.add_metric((name,), count)
        yield requests
