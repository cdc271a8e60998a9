"""A TCP port for syslog, with TLS (RFC 5425) or without (RFC 6587)."""

import asyncio
from functools import partial
from operator import attrgetter

from millstream_server.logs.ingestion.syslog.connection import SyslogConnection
from millstream_server.logs.ingestion.syslog.intake import SyslogIntake
from millstream_server.runtime.rpc.refused_peers import OnRefused
from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.connection_limiter import ConnectionLimiter
from millstream_server.runtime.transport.listener import TcpListener, TlsContext
from millstream_server.runtime.transport.time_budget import TimeBudget

#: A connection that has been idle for this long is closed, but only to make space for another.
#: Many senders lose a message before they notice that their connection was closed.
IDLE_S = 600
# A stopping node assumes that it has read all input of a sender that is silent for this long.
_QUIET_S = 0.1


class TcpPort:
    """Binds its port when it is created, and accepts connections after ``start``."""

    def __init__(
        self,
        address: str,
        connections_max: int,
        budget: TimeBudget,
        tls: TlsContext | None,
        on_refused: OnRefused,
    ) -> None:
        """Raises RuntimeError if the address cannot be used."""
        self._listener = TcpListener(address, None, on_refused)
        self._tls = tls
        self._handshakes = ConnectionLimiter(on_refused)
        self._handshakes.allow_for_tls()
        self._connections_max = connections_max
        self._budget = budget
        self._on_refused = on_refused
        # A closed connection counts until its messages are stored, because they hold memory.
        self._connections: set[SyslogConnection] = set()
        #: The tasks that store messages.
        self.tasks: set[asyncio.Task[None]] = set()

    def start(self, intake: SyslogIntake) -> None:
        """Start to accept connections."""
        self._listener.start(
            partial(
                SyslogConnection,
                intake,
                self._budget,
                self._tls,
                self._handshakes,
                partial(self._admit, intake),
                self._on_refused,
            ),
            lambda _: None,
            self._handshakes,
        )

    async def close(self, deadline_s: float) -> None:
        """Read the input that has arrived, until the deadline at most, and close the port."""
        await asyncio.sleep(_QUIET_S)  # connections in the backlog may already hold messages
        await self._listener.close()
        self._handshakes.drop_all()
        for connection in self._connections:
            connection.announce_close()
        while self._connections and asyncio.get_running_loop().time() < deadline_s:
            await asyncio.sleep(_QUIET_S)
            for connection in self._connections:
                if connection.idle_s >= _QUIET_S and not connection.has_unread_input():
                    connection.close()
        for connection in self._connections:
            connection.drop("the node is stopping, so any messages that it has not read are lost")

    def _admit(self, intake: SyslogIntake, connection: SyslogConnection) -> None:
        if len(self._connections) >= self._connections_max:
            reason = f"syslog.max.connections={self._connections_max} is reached"
            idlest = max(self._connections, key=attrgetter("idle_s"))
            if idlest.idle_s < IDLE_S:
                connection.drop(reason)
                return
            idlest.drop(f"{reason}, and this connection is idle")
            self._connections.remove(idlest)
        self._connections.add(connection)
        task = start_client_task(self._budget.new_share(), self._serve(intake, connection))
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    async def _serve(self, intake: SyslogIntake, connection: SyslogConnection) -> None:
        try:
            with intake.reports.connections.track_inprogress():
                await connection.serve()
        finally:
            self._connections.discard(connection)
