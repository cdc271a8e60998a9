"""The gRPC ports of a node: limits, health, reflection, browsers."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from functools import partial

from prometheus_client import CollectorRegistry

from millstream.transport import Limits
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.audit import Names
from millstream_server.runtime.rpc.callers import Callers
from millstream_server.runtime.rpc.encodings import ENCODINGS
from millstream_server.runtime.rpc.health import HEALTH_SERVICE, HealthServicer
from millstream_server.runtime.rpc.overload import priority_of
from millstream_server.runtime.rpc.reflection import REFLECTION_SERVICES, Reflection
from millstream_server.runtime.rpc.refused_peers import OnRefused, RefusedPeers
from millstream_server.runtime.rpc.rows import is_public
from millstream_server.runtime.rpc.screening import screen
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.transport.exchange import Web
from millstream_server.runtime.transport.listener import TlsContext
from millstream_server.runtime.transport.server import Server
from millstream_server.runtime.transport.server_connection import OnFailed
from millstream_server.runtime.transport.time_budget import TimeBudget

# A message above ``MESSAGE_BYTES_MAX`` is rejected with a reason. The transport cannot give a
# reason, so it accepts messages up to this size.
_RECEIVED_BYTES_MAX = 2 * MESSAGE_BYTES_MAX
# The maximum number of concurrent streams on one connection.
STREAMS_MAX = 1_000
_LIMITS = Limits(
    message_bytes_max=_RECEIVED_BYTES_MAX,
    encodings=ENCODINGS,
    connection_bytes=2 * _RECEIVED_BYTES_MAX,
    keepalive_s=30.0,
    keepalive_timeout_s=30.0,
)

# Health entries for probes, in addition to one per service.
LIVE, STARTUP, READY = "", "startup", "ready"


def make_server(
    on_refused: OnRefused | None = None,
    web: Web | None = None,
    budget: TimeBudget | None = None,
    callers: Callers | None = None,
    table: CallTable | None = None,
) -> Server:
    """A server with the limits and priorities of a node's port. ``callers`` identifies other nodes.
    The rows of ``table`` may override both, even if they are added later. For the other arguments,
    see ``Server``."""
    rows, bytes_max = ({}, {}) if table is None else (table.rows, table.request_bytes_max)
    return Server(
        replace(_LIMITS, message_bytes_max_by_method=bytes_max),
        streams_max=STREAMS_MAX,
        on_refused=on_refused or (lambda *_: None),
        web=web,
        budget=budget,
        priority_of=partial(priority_of, rows, callers or Callers()),
    )


class GrpcServer:
    """Serves one table of calls, with metrics, health and, unless switched off, reflection.

    Each listener has a transport server of its own, so that its clients cannot exhaust the buffers
    or the connection limits of another listener. Add the further listeners first, then add services
    to ``table``, and then call ``start``.
    """

    def __init__(
        self,
        address: str,
        registry: CollectorRegistry,
        *,
        reflection: bool,
        callers: Callers | None = None,
        topic_names: Names = bytes.hex,
        tls: TlsContext | None = None,
        web: Web | None = None,
        budget: TimeBudget | None = None,
        refused: RefusedPeers | None = None,
    ) -> None:
        """Bind the first listener. ``callers`` identifies nodes; by default every caller is treated
        as a node. ``topic_names`` resolves topic ids for the audit log. ``tls`` returns the context
        of each new connection; without it the port is plaintext. ``budget`` limits the time spent
        on clients. Raises RuntimeError if the address is in use."""
        self._reflection = reflection
        self._budget = budget
        self._health = HealthServicer()
        self._servers: list[Server] = []
        #: Called with the peer's address when a connection to any listener has been closed.
        self.on_closed: Callable[[str], None] = lambda peer: None
        #: Called when a gRPC call has failed, even if it has not reached the table.
        self.on_failed: OnFailed = lambda *_: None
        self.table = CallTable(registry=registry, topic_names=topic_names, refused=refused)
        self.port = self._bind(address, callers or Callers(), tls, web)

    def add_listener(
        self, address: str, callers: Callers, tls: TlsContext | None, web: Web | None
    ) -> int:
        """Bind a named listener, and return its port. Raises RuntimeError like the constructor."""
        assert callers.listener.name, "only the first listener may accept nodes"
        return self._bind(address, callers, tls, web)

    def _bind(self, address: str, callers: Callers, tls: TlsContext | None, web: Web | None) -> int:
        table = self.table
        server = make_server(table.refused.note_connection, web, self._budget, callers, table)
        self._servers.append(server)
        table.add_server(server, callers)
        mode = callers.listener.authentication_mode
        if mode != "off":
            server.enforce_certificate_expiry(callers.is_client_certificate)
        if mode == "required":  # a connection can hold little memory until it has logged in
            server.require_login(partial(screen, self.table, callers))
        if tls is None:
            return server.add_insecure_port(address)
        return server.add_tls_port(address, tls)

    async def start(self) -> None:
        """Start to serve. The health of each service in the table is NOT_SERVING at first."""
        services = tuple(self.table.services)
        self.table.add(HEALTH_SERVICE, self._health)
        if self._reflection:
            reflection = Reflection(name for name in self.table.services if is_public(f"/{name}/"))
            for service in REFLECTION_SERVICES:
                self.table.add(service, reflection)
        self._health.set(LIVE, serving=True)
        for name in (STARTUP, READY, *services):
            self._health.set(name, serving=False)
        for server in self._servers:
            server.on_closed, server.on_failed = self._closed, self.on_failed
            await server.start()

    def _closed(self, peer: str) -> None:
        if self.table.gathering is not None:
            self.table.gathering.disconnected(peer)
        self.on_closed(peer)

    async def set_serving(self, *names: str, serving: bool = True) -> None:
        """Set the health of these entries to SERVING or NOT_SERVING."""
        for name in names:
            self._health.set(name, serving=serving)

    async def stop(self, grace_s: float) -> None:
        """Reject new calls, and cancel the running calls after ``grace_s`` seconds."""
        self._health.shut_down()
        await asyncio.gather(*(server.stop(grace_s) for server in self._servers))
