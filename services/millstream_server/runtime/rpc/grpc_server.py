"""The gRPC ports of a node: limits, health, reflection, browsers."""

import asyncio
from collections.abc import Callable
from functools import partial

from prometheus_client import CollectorRegistry

from millstream.transport import Limits
from millstream_server.logs.ingestion.otlp.services import (
    EXPORT_BYTES_MAX,
    LOGS_METHOD,
    LOGS_PATH,
    UnservedExports,
)
from millstream_server.runtime.network.channels import MESSAGE_BYTES_MAX
from millstream_server.runtime.rpc.audit import Names
from millstream_server.runtime.rpc.callers import Callers
from millstream_server.runtime.rpc.encodings import ENCODINGS
from millstream_server.runtime.rpc.health import HEALTH_SERVICE, HealthServicer
from millstream_server.runtime.rpc.overload import priority_of
from millstream_server.runtime.rpc.reflection import REFLECTION_SERVICES, Reflection
from millstream_server.runtime.rpc.refused_peers import OnExportRefused, OnRefused, RefusedPeers
from millstream_server.runtime.rpc.rows import is_public
from millstream_server.runtime.rpc.screening import screen
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.transport.exchange import Web
from millstream_server.runtime.transport.listener import TlsContext
from millstream_server.runtime.transport.server import Server
from millstream_server.runtime.transport.time_budget import TimeBudget

# A message above ``MESSAGE_BYTES_MAX`` is rejected with a reason. The transport cannot give a
# reason, so it accepts messages up to this size.
_RECEIVED_BYTES_MAX = 2 * MESSAGE_BYTES_MAX
# The maximum number of concurrent streams on one connection.
STREAMS_MAX = 1_000
_LIMITS = Limits(
    message_bytes_max=_RECEIVED_BYTES_MAX,
    message_bytes_max_by_method=dict.fromkeys((LOGS_METHOD, LOGS_PATH), EXPORT_BYTES_MAX),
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
) -> Server:
    """A server with the limits and priorities of a node's port. ``callers`` identifies other nodes;
    for the other arguments, see ``Server``."""
    return Server(
        _LIMITS,
        streams_max=STREAMS_MAX,
        on_refused=on_refused or (lambda *_: None),
        web=web,
        budget=budget,
        priority_of=partial(priority_of, callers or Callers()),
    )


#: Creates the front end for HTTP clients, given the functions that report rejected connections and
#: exports.
NewWeb = Callable[[OnRefused, OnExportRefused], Web]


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
        web: NewWeb | None = None,
        budget: TimeBudget | None = None,
    ) -> None:
        """Bind the first listener. ``callers`` identifies nodes; by default every caller is treated
        as a node. ``topic_names`` resolves topic ids for the audit log. ``tls`` returns the context
        of each new connection; without it the port is plaintext. ``budget`` limits the time spent
        on clients. Raises RuntimeError if the address is in use."""
        self._reflection = reflection
        self._budget = budget
        self._health = HealthServicer()
        self._servers: list[Server] = []
        self.refused = RefusedPeers(registry)
        #: Called with the peer's address when a connection to any listener has been closed.
        self.on_closed: Callable[[str], None] = lambda peer: None
        callers = callers or Callers()
        server = self._new_server(callers, web)
        self.table = CallTable(
            server, registry, callers=callers, topic_names=topic_names, refused=self.refused
        )
        self.port = self._bind(server, address, callers, tls)

    def add_listener(
        self, address: str, callers: Callers, tls: TlsContext | None, web: NewWeb | None
    ) -> int:
        """Bind a named listener, and return its port. Raises RuntimeError like the constructor."""
        assert callers.listener.name, "only the first listener may accept nodes"
        server = self._new_server(callers, web)
        self.table.add_server(server, callers)
        return self._bind(server, address, callers, tls)

    def _new_server(self, callers: Callers, web: NewWeb | None) -> Server:
        refused = self.refused
        server = make_server(
            refused.note_connection,
            web(refused.note_connection, refused.note_export) if web is not None else None,
            self._budget,
            callers,
        )
        server.add_generic_rpc_handlers((UnservedExports(),))
        server.on_failed = refused.note_failure
        self._servers.append(server)
        return server

    def _bind(self, server: Server, address: str, callers: Callers, tls: TlsContext | None) -> int:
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
            server.on_closed = self.on_closed
            await server.start()

    async def set_serving(self, *names: str, serving: bool = True) -> None:
        """Set the health of these entries to SERVING or NOT_SERVING."""
        for name in names:
            self._health.set(name, serving=serving)

    async def stop(self, grace_s: float) -> None:
        """Reject new calls, and cancel the running calls after ``grace_s`` seconds."""
        self._health.shut_down()
        await asyncio.gather(*(server.stop(grace_s) for server in self._servers))
