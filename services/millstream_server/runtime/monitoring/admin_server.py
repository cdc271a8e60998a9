"""The plain HTTP port of a node: ``/metrics``, ``/healthz``, ``/startupz``, ``/readyz``.

It runs on the node's event loop, so that the liveness probe fails if the loop hangs. Only the
formatting of metrics runs on another thread.
"""

import asyncio
import gzip
import re
import socket
from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Any

from prometheus_client import CollectorRegistry
from prometheus_client.exposition import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.metrics_core import Metric

from millstream_server.runtime.network.addresses import EVERYWHERE

_REQUEST_BYTES_MAX = 16 * 1024
_REQUEST_TIMEOUT_S = 5.0
_CONNECTIONS_MAX = 64
# Metrics of thousands of partitions are megabytes of similar lines, which compress well.
_COMPRESS_FROM_BYTES = 64 * 1024
_TAKES_GZIP = re.compile(
    rb"^accept-encoding:[^\r]*\bgzip\b(?!\s*;\s*q=0(\.0*)?\s*[,\r])", re.I | re.M
)
_TEXT = "text/plain; charset=utf-8"
_WRONG_PORT = (
    b"this is the admin port, which only serves GET requests for metrics and probes: "
    b"connect clients and OTLP exporters to the gRPC port (9092 by default)\n"
)


class _Collected:
    """A registry for ``generate_latest`` with metrics that were collected on the event loop."""

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._metrics = list(metrics)

    def collect(self) -> list[Metric]:
        return self._metrics


class AdminServer:
    """Serves metrics and probes on the admin port."""

    def __init__(
        self,
        registry: CollectorRegistry,
        is_ready: Callable[[], bool],
        has_started: Callable[[], bool] = lambda: True,
        refusal: Callable[[], str] = lambda: "",
    ) -> None:
        """``refusal`` returns the reason why the node rejects appends, or an empty string if it
        accepts them. A node that rejects appends stays ready, because it still serves consumers and
        a rolling update must be able to continue."""
        self._registry = registry
        self._has_started = has_started
        self._is_ready = is_ready
        self._refusal = refusal
        self._server: asyncio.Server | None = None
        self._connections: dict[asyncio.Task[Any] | None, asyncio.StreamWriter] = {}

    async def start(self, host: str, port: int) -> int:
        """Listen; return the port. Raises OSError if the address is in use."""
        where: dict[str, Any] = {"host": host, "port": port}
        if host in EVERYWHERE and socket.has_dualstack_ipv6():
            # IPv4 and IPv6, as on the gRPC port: probes may use any address of a pod.
            everywhere = ("::", port)
            where = {
                "sock": socket.create_server(
                    everywhere, family=socket.AF_INET6, dualstack_ipv6=True
                )
            }
        self._server = await asyncio.start_server(self._serve, **where, limit=_REQUEST_BYTES_MAX)
        bound: int = self._server.sockets[0].getsockname()[1]
        return bound

    async def stop(self) -> None:
        """Stop listening and close all connections. Otherwise a waiting request would be cancelled
        with the event loop, which logs a traceback."""
        if self._server is not None:
            self._server.close()
            self._server = None
        for writer in self._connections.values():
            writer.transport.abort()
        open_connections = [task for task in self._connections if task is not None]
        if open_connections:
            await asyncio.wait(open_connections)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        self._connections[task] = writer
        try:
            if len(self._connections) <= _CONNECTIONS_MAX:
                async with asyncio.timeout(_REQUEST_TIMEOUT_S):
                    head = await reader.readuntil(b"\r\n\r\n")
                status, content_type, body = await self._answer(head)
                phrase = f"{status.value} {status.phrase}"
                encoding = ""
                if len(body) >= _COMPRESS_FROM_BYTES and _TAKES_GZIP.search(head):
                    body = await asyncio.to_thread(gzip.compress, body, 1)
                    encoding = "Content-Encoding: gzip\r\n"
                writer.write(
                    f"HTTP/1.1 {phrase}\r\nContent-Type: {content_type}\r\n{encoding}"
                    f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n".encode()
                )
                if not head.startswith(b"HEAD "):
                    writer.write(body)
                async with asyncio.timeout(_REQUEST_TIMEOUT_S):
                    await writer.drain()
        except (TimeoutError, OSError, asyncio.IncompleteReadError, asyncio.LimitOverrunError):
            pass  # no response for a client that is slow, disconnects or sends too much
        finally:
            del self._connections[task]
            writer.close()

    async def _answer(self, head: bytes) -> tuple[HTTPStatus, str, bytes]:
        method, _, rest = head.partition(b" ")
        path = rest.split(b" ", 1)[0].split(b"?", 1)[0]
        if method not in (b"GET", b"HEAD"):
            return HTTPStatus.METHOD_NOT_ALLOWED, _TEXT, _WRONG_PORT
        if path == b"/metrics":
            collected = _Collected(self._registry.collect())
            body = await asyncio.to_thread(generate_latest, collected)
            return HTTPStatus.OK, CONTENT_TYPE_LATEST, body
        if path == b"/healthz":
            return HTTPStatus.OK, _TEXT, b"alive\n"
        if path == b"/startupz":
            if self._has_started():
                return HTTPStatus.OK, _TEXT, b"started\n"
            return HTTPStatus.SERVICE_UNAVAILABLE, _TEXT, b"not started\n"
        if path == b"/readyz":
            if self._is_ready():
                refusal = self._refusal()
                text = f"ready, but rejects writes: {refusal}\n" if refusal else "ready\n"
                return HTTPStatus.OK, _TEXT, text.encode()
            return HTTPStatus.SERVICE_UNAVAILABLE, _TEXT, b"not ready\n"
        return HTTPStatus.NOT_FOUND, _TEXT, b"try /metrics, /healthz, /startupz or /readyz\n"
