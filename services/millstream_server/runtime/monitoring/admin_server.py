"""The plain HTTP port of a node: ``/metrics``, ``/healthz``, ``/startupz``, ``/readyz``.

It runs on the node's event loop, so that the liveness probe fails if the loop hangs. Only the
formatting of metrics runs on another thread.
"""

import asyncio
import gzip
import re
import socket
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any

from msgspec import Struct
from prometheus_client import CollectorRegistry
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.metrics_core import Metric

from millstream.transport import Limits
from millstream.transport.windows import HeldBytes
from millstream_server.runtime.network.addresses import EVERYWHERE
from millstream_server.runtime.transport.exchange import (
    AcceptedConnection,
    HttpExchange,
    HttpHandler,
    HttpRequest,
)
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.runtime.web.http1 import Http1Connection
from millstream_server.runtime.web.response import respond_text
from millstream_server.runtime.web.routes import HttpRoute, RouteTable, any_request
from millstream_server.runtime.web.static_files import accepts_gzip

#: The header in which a ready node reports its setting statefulset.revision.
REVISION_HEADER = b"millstream-revision"
_DISCARD_BODIES = Limits(message_bytes_max=0)
_REQUEST_TIMEOUT_S = 5.0
_CONNECTIONS_MAX = 64
# Metrics of thousands of partitions are megabytes of similar lines, which compress well.
_COMPRESS_FROM_BYTES = 64 * 1024
_MINOR_VERSION = re.compile(rb"(?:GET|HEAD) \S+ HTTP/1\.(1)")
_UNKNOWN_PATH = "try /metrics, /healthz, /startupz or /readyz"
_WRONG_PORT = (
    "this is the admin port, which only serves GET requests for metrics and probes: "
    "connect clients and OTLP exporters to the gRPC port (9092 by default)"
)


class _CollectedMetrics:
    """A registry for ``generate_latest`` with metrics that were collected on the event loop."""

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = list(metrics)

    def collect(self) -> list[Metric]:
        return self._metrics


class _AdminConnection(Http1Connection):
    """Stays in ``connections`` while it is open, and closes if there are too many."""

    def __init__(
        self, connections: set[AcceptedConnection], budget: TimeBudget, handler: HttpHandler
    ) -> None:
        super().__init__(
            _DISCARD_BODIES,
            HeldBytes(0),
            budget.new_share(),
            _REQUEST_TIMEOUT_S,
            handler,
            on_lost=connections.discard,
            on_refused=lambda *_: None,
            pending_logins=None,
        )
        self._connections = connections

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._connections.add(self)
        if len(self._connections) > _CONNECTIONS_MAX:
            self.close()

    def buffer_updated(self, nbytes: int) -> None:
        """Parse the request as HTTP/1.0. Hand-written probes often omit the Host header, which h11
        requires in HTTP/1.1, and a connection serves only one request anyway."""
        if version := _MINOR_VERSION.match(self._buffer[:nbytes]):
            self._buffer[version.start(1)] = ord("0")
        super().buffer_updated(nbytes)

    def eof_received(self) -> bool:
        """Stay open for a pending response, because netcat closes its side after the request."""
        return bool(self._tasks)


class _AdminContext(Struct):
    request: HttpRequest
    exchange: HttpExchange

    def respond(self, status: int, text: str) -> None:
        respond_text(self.request, self.exchange, status, [], text)


def _get(
    match: str | Callable[[HttpRequest], bool], handler: Callable[[_AdminContext], Awaitable[None]]
) -> HttpRoute[_AdminContext]:
    return HttpRoute(match, {b"GET": handler, b"HEAD": handler})


async def _send_text(status: int, text: str, context: _AdminContext) -> None:
    context.respond(status, text)


class AdminServer:
    """Serves metrics and probes on the admin port."""

    def __init__(
        self,
        registry: CollectorRegistry,
        is_ready: Callable[[], bool],
        has_started: Callable[[], bool] = lambda: True,
        rejection_reason: Callable[[], str] = lambda: "",
        revision: str = "",
    ) -> None:
        """``rejection_reason`` returns why the node rejects appends, or an empty string if it
        accepts them. A node that rejects appends stays ready, because it still serves consumers and
        a rolling update must be able to continue."""
        self._registry = registry
        self._has_started = has_started
        self._is_ready = is_ready
        self._rejection_reason = rejection_reason
        self._ready_fields = [(REVISION_HEADER, revision.encode())] if revision else []
        self._server: asyncio.Server | None = None
        self._connections: set[AcceptedConnection] = set()
        # Not the budget of the other ports, so that probes never wait for clients.
        self._budget = TimeBudget()
        self._routes = RouteTable(
            _get("/metrics", self._metrics),
            _get("/healthz", partial(_send_text, 200, "alive")),
            _get("/startupz", self._startup),
            _get("/readyz", self._readiness),
            _get(any_request, partial(_send_text, 404, _UNKNOWN_PATH)),
        )

    async def start(self, host: str, port: int) -> int:
        """Listen; return the port. Raises OSError if the address is in use."""
        where: dict[str, Any] = {"host": host, "port": port}
        if host in EVERYWHERE and socket.has_dualstack_ipv6():
            # Probes may use any address of a pod.
            everywhere = ("::", port)
            where = {
                "sock": socket.create_server(
                    everywhere, family=socket.AF_INET6, dualstack_ipv6=True
                )
            }
        elif host in EVERYWHERE:
            where["host"] = "0.0.0.0"
        self._server = await asyncio.get_running_loop().create_server(self._new_connection, **where)
        bound: int = self._server.sockets[0].getsockname()[1]
        return bound

    async def stop(self) -> None:
        """Stop listening and close all connections. Otherwise a waiting request would be cancelled
        with the event loop, which logs a traceback."""
        if self._server is not None:
            self._server.close()
            self._server = None
        tasks = [task for connection in self._connections for task in connection.tasks()]
        for connection in tuple(self._connections):
            connection.close()
        if tasks:
            await asyncio.wait(tasks)

    def _new_connection(self) -> AcceptedConnection:
        return _AdminConnection(self._connections, self._budget, self._serve)

    async def _serve(self, request: HttpRequest, exchange: HttpExchange) -> None:
        if handler := self._routes.find(request).handlers.get(request.method):
            await handler(_AdminContext(request, exchange))
        else:
            respond_text(request, exchange, 405, [(b"connection", b"close")], _WRONG_PORT)

    async def _metrics(self, context: _AdminContext) -> None:
        body = await asyncio.to_thread(generate_latest, _CollectedMetrics(self._registry.collect()))
        fields = [(b"content-type", CONTENT_TYPE_LATEST.encode())]
        accepted = dict(context.request.fields).get(b"accept-encoding", b"")
        if len(body) >= _COMPRESS_FROM_BYTES and accepts_gzip(accepted):
            body = await asyncio.to_thread(gzip.compress, body, 1)
            fields.append((b"content-encoding", b"gzip"))
        context.exchange.respond(200, [*fields, (b"content-length", b"%d" % len(body))])
        context.exchange.end(b"" if context.request.method == b"HEAD" else body)

    async def _startup(self, context: _AdminContext) -> None:
        if self._has_started():
            context.respond(200, "started")
        else:
            context.respond(503, "not started")

    async def _readiness(self, context: _AdminContext) -> None:
        if self._is_ready():
            reason = self._rejection_reason()
            text = f"ready, but rejects writes: {reason}" if reason else "ready"
            respond_text(context.request, context.exchange, 200, self._ready_fields, text)
        else:
            context.respond(503, "not ready")
