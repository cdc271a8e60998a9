"""The Kafka port of a listener: its connections, and the limits that they share."""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from millstream_server.kafka.port.backlog import ReconnectPauses
from millstream_server.kafka.port.connection import Connection
from millstream_server.kafka.port.exchange import DirectRoute
from millstream_server.kafka.port.limits import Limits
from millstream_server.kafka.port.request_memory import RequestMemory
from millstream_server.kafka.port.routes import Routes
from millstream_server.runtime.rpc.listener_policy import DEFAULT_LISTENER, ListenerPolicy
from millstream_server.runtime.system.soon import Soon
from millstream_server.runtime.transport.connection_limiter import ConnectionLimiter
from millstream_server.runtime.transport.listener import TcpListener, TlsContext
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.security.serving.guard import Guard

# How often all connections are checked within the shortest of their time limits.
_CHECKS_PER_LIMIT = 15
_SHARE_OF_PENDING_LOGINS = 0.5


class KafkaServer:
    """Implements ``Port``. Binds its port when it is created, and serves after ``start``."""

    def __init__(
        self,
        address: str,
        limits: Limits,
        budget: TimeBudget,
        *,
        tls: TlsContext | None,
        on_refused: Callable[[str, str], None],
        listener: ListenerPolicy = DEFAULT_LISTENER,
    ) -> None:
        """Raises RuntimeError when the address cannot be used."""
        self.listener = listener
        self.limits = limits
        self.budget = budget
        self.soon = Soon()
        self.on_refused = on_refused
        self.routes = Routes(())
        self.guard: Guard | None = None
        self.held_bytes = 0
        self._listener = TcpListener(address, tls, on_refused)
        self.port = self._listener.port
        self._connections: dict[Connection, None] = {}
        # The connections that must still log in, oldest first.
        self._pending_logins: dict[Connection, None] = {}
        self._limiter = ConnectionLimiter(on_refused)
        logins_max = int(limits.connections_max * _SHARE_OF_PENDING_LOGINS)
        self._limiter.count_max = max(1, min(self._limiter.count_max, logins_max))
        self.request_memory = RequestMemory(limits.held_bytes_max)
        self.reconnect_pauses = ReconnectPauses(limits.reconnect_pause_ms / 1000)
        self._all_closed = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    def start(self, routes: Iterable[DirectRoute], guard: Guard | None = None) -> None:
        """Accept connections. Without a guard, every client has full access."""
        self.guard = guard
        self.routes = Routes(routes)
        limiter = self._limiter if self.listener.authentication_mode == "required" else None
        self._listener.start(lambda: Connection(self), self.forget, limiter)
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

    def drop_all(self, reason: str) -> None:
        """Close all connections at once, and abandon their requests."""
        for connection in tuple(self._connections):
            connection.drop(reason)

    def admit(self, connection: Connection) -> None:
        """Keep a new connection, or drop it."""
        pending_logins = self._pending_logins
        if pending_logins and len(self._connections) >= self.limits.connections_max:
            next(iter(pending_logins)).drop("too many connections have not logged in")
        if len(self._connections) >= self.limits.connections_max:
            connection.drop(f"kafka.max.connections={self.limits.connections_max} is reached")
            return
        self._connections[connection] = None
        if connection.must_log_in:
            pending_logins[connection] = None
            self._limiter.add(connection, connection.peer, connection.abort)
        self._all_closed.clear()

    def note_login(self, connection: Connection) -> None:
        """Stop counting a connection among those that must still log in."""
        self._pending_logins.pop(connection, None)
        self._limiter.remove(connection)

    def forget(self, connection: Connection) -> None:
        """Remove a connection that has closed."""
        self._connections.pop(connection, None)
        self._pending_logins.pop(connection, None)
        self._limiter.remove(connection)
        self.held_bytes -= connection.held_bytes
        self.request_memory.note(connection, 0, growing=False)
        if not self._connections:
            self._all_closed.set()

    def drop_largest(self) -> None:
        """Drop the connection that holds the most memory."""
        largest = max(self._connections, key=lambda connection: connection.held_bytes)
        largest.drop(
            f"Kafka connections hold more than {self.limits.held_bytes_max} bytes of memory, "
            "and this connection holds the most"
        )

    def _check_progress(self) -> None:
        loop = asyncio.get_running_loop()
        limits = self.limits
        shortest_s = min(limits.idle_ms_max, limits.stall_ms_max, limits.backlog_ms_max) / 1000
        self._timer = loop.call_later(shortest_s / _CHECKS_PER_LIMIT, self._check_progress)
        for connection in tuple(self._connections):
            connection.check_progress(loop.time())

    @property
    def connection_count(self) -> int:
        """The number of open connections."""
        return len(self._connections)


class KafkaMetrics(Collector):
    """Reports the totals of all Kafka ports of a node."""

    def __init__(self, servers: Sequence[KafkaServer]) -> None:
        self._servers = servers

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics of the Kafka port."""
        yield GaugeMetricFamily(
            "millstream_kafka_connections",
            "Connections to the Kafka port.",
            sum(server.connection_count for server in self._servers),
        )
        requests = CounterMetricFamily(
            "millstream_kafka_requests", "Requests on the Kafka port.", labels=("request",)
        )
        counts: Counter[str] = Counter()
        for server in self._servers:
            counts.update(server.routes.counts)
        for name, count in counts.items():
            requests.add_metric((name,), count)
        yield requests
