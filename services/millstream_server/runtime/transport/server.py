"""A gRPC server on asyncio, which replaces ``grpc.aio.server()``."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any

import grpc

from millstream.transport.connection import Limits
from millstream.transport.serial_thread import SerialThread
from millstream.transport.windows import HeldBytes
from millstream_server.runtime.transport.certificate_expiry import EXPIRED, CertificateExpiry
from millstream_server.runtime.transport.connection_limiter import ConnectionLimiter
from millstream_server.runtime.transport.exchange import AcceptedConnection, HttpHandler, Web
from millstream_server.runtime.transport.listener import TcpListener, TlsContext
from millstream_server.runtime.transport.peers import identity_of
from millstream_server.runtime.transport.pending_logins import PendingLogins, Screen
from millstream_server.runtime.transport.screened_connection import ScreenedConnection
from millstream_server.runtime.transport.server_call import Handler, Priority, PriorityOf
from millstream_server.runtime.transport.server_connection import OnFailed, ServerConnection
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.runtime.transport.version_detector import VersionDetector

#: Selects certificates by their names, which have the keys of gRPC's auth context.
CertificateFilter = Callable[[Mapping[str, Iterable[bytes]]], bool]


class _Details(grpc.HandlerCallDetails):
    """The description of a call that generic handlers receive."""

    def __init__(self, method: str, invocation_metadata: Any) -> None:
        self.method = method
        self.invocation_metadata = invocation_metadata


class Server(grpc.aio.Server):
    """An implementation of ``grpc.aio.Server`` on asyncio's transports. Handlers are asynchronous;
    a synchronous one must not block."""

    def __init__(
        self,
        limits: Limits | None = None,
        *,
        streams_max: int = 1_000,
        held_bytes_max: int = 384 * 1024 * 1024,
        on_refused: Callable[[str, str], None] = lambda peer, reason: None,
        web: Web | None = None,
        budget: TimeBudget | None = None,
        priority_of: PriorityOf = lambda call: Priority.ORDINARY,
    ) -> None:
        """``streams_max`` limits the streams of each connection. ``held_bytes_max`` limits the
        unread data that all connections together may buffer. Large messages need twice as much
        memory if they become complete together. ``on_refused`` is called with the client's address
        and the reason when a connection is rejected or closed because of invalid input. Without
        ``web``, only gRPC is served. Pass a ``budget`` to share it with the other ports of the
        process."""
        self._budget = budget or TimeBudget()
        self._priority_of = priority_of
        self._web = web
        self._limits = limits or Limits()
        self._streams_max = streams_max
        self._held = HeldBytes(held_bytes_max)
        self._handlers: dict[str, Handler] = {}
        self._generic: list[grpc.GenericRpcHandler] = []
        self._on_refused = on_refused
        #: Called with the peer's address when a connection has been closed.
        self.on_closed: Callable[[str], None] = lambda peer: None
        #: Set it before the server starts.
        self.on_failed: OnFailed = lambda *_: None
        self._decompression_thread = SerialThread("grpc-decompression")
        self._pending_logins: PendingLogins | None = None
        self._expires: CertificateFilter = lambda names: False
        self._expiries: dict[AcceptedConnection, CertificateExpiry] = {}
        self._listeners: list[TcpListener] = []
        self._connections: dict[AcceptedConnection, None] = {}
        # Set whenever a connection ends.
        self._connection_closed = asyncio.Event()
        self._stopped = asyncio.Event()

    def add_generic_rpc_handlers(
        self, generic_rpc_handlers: Iterable[grpc.GenericRpcHandler]
    ) -> None:
        """Add handlers that look a method up for each call."""
        self._generic.extend(generic_rpc_handlers)

    def add_registered_method_handlers(
        self, service_name: str, method_handlers: Mapping[str, Handler]
    ) -> None:
        """Set the handlers of these methods, replacing any earlier ones."""
        for name, handler in method_handlers.items():
            self._handlers[f"/{service_name}/{name}"] = handler

    def require_login(self, screen: Screen) -> None:
        """Limit each connection until ``screen`` has accepted one of its requests: see
        ``pending_logins``. Call this before ``start``."""
        self._pending_logins = PendingLogins(screen, ConnectionLimiter(self._on_refused))

    def enforce_certificate_expiry(self, applies_to: CertificateFilter) -> None:
        """Close a connection when its certificate expires. Call this before ``start``."""
        assert self._web is not None, "only an Opening reports the certificate of a connection"
        self._expires = applies_to

    def add_insecure_port(self, address: str) -> int:
        """Bind a port without TLS, and return its number. Raises RuntimeError if the address cannot
        be used."""
        return self._add_port(address, None)

    def add_tls_port(self, address: str, tls: TlsContext) -> int:
        """Open a port with TLS. ``tls`` returns the context for each new connection."""
        return self._add_port(address, tls)

    def add_secure_port(self, address: str, server_credentials: grpc.ServerCredentials) -> int:
        """Always fail, because gRPC's credentials cannot be read. Use ``add_tls_port``."""
        raise NotImplementedError("use add_tls_port")

    def _add_port(self, address: str, tls: TlsContext | None) -> int:
        self._listeners.append(TcpListener(address, tls, self._on_refused))
        return self._listeners[-1].port

    async def start(self) -> None:
        """Accept connections on all bound ports."""
        limiter = None if self._pending_logins is None else self._pending_logins.limiter
        for listener in self._listeners:
            listener.start(self._new_connection, self._lost, limiter)

    def _new_connection(self) -> AcceptedConnection:
        if self._web is None:
            return self._http2(None)
        handler = partial(self._web.answer, self._find_handler)
        http1, http2 = partial(self._http1, self._web, handler), partial(self._http2, handler)
        return self._track(
            VersionDetector(http1, http2, self._opened, self._lost, self._pending_logins)
        )

    def _opened(self, connection: AcceptedConnection, transport: asyncio.Transport) -> None:
        def shut_down() -> None:
            self._on_refused(connection.peer, EXPIRED)
            connection.shut_down()

        def close() -> None:
            connection.close()
            # grpcio ignores TLS's close_notify, so its calls would hang for another 30 seconds.
            asyncio.get_running_loop().call_soon(transport.abort)

        certificate = transport.get_extra_info("peercert")
        if certificate and self._expires(identity_of(certificate)):
            self._expiries[connection] = CertificateExpiry(certificate, shut_down, close)
            self._expiries[connection].start()

    def _http1(self, web: Web, handler: HttpHandler) -> AcceptedConnection:
        share = self._budget.new_share()
        return self._track(
            web.http1_connection(
                self._limits, self._held, share, handler, self._lost, self._pending_logins
            )
        )

    def _http2(self, handler: HttpHandler | None) -> AcceptedConnection:
        pending_logins = self._pending_logins
        create = (
            ServerConnection
            if pending_logins is None
            else partial(ScreenedConnection, pending_logins)
        )
        connection = create(
            self._limits,
            self._held,
            self._budget,
            self._priority_of,
            self._streams_max,
            self._find_handler,
            self._lost,
            self._on_refused,
            handler,
            self._decompression_thread,
            self.on_failed,
        )
        return self._track(connection)

    def _track(self, connection: AcceptedConnection) -> AcceptedConnection:
        self._connections[connection] = None
        return connection

    def _lost(self, connection: AcceptedConnection) -> None:
        self._connections.pop(connection, None)
        if (expiry := self._expiries.pop(connection, None)) is not None:
            expiry.cancel()
        self._connection_closed.set()
        self.on_closed(connection.peer)

    def _find_handler(self, method: str, metadata: Any) -> Handler | None:
        """Return the handler of a method, or None if the method is unknown."""
        return self._handlers.get(method) or self._generic_handler(_Details(method, metadata))

    def _generic_handler(self, details: grpc.HandlerCallDetails) -> Handler | None:
        for generic in self._generic:
            if (found := generic.service(details)) is not None:
                return found
        return None

    async def stop(self, grace: float | None) -> None:
        """Close the ports, give running calls ``grace`` seconds to finish, and cancel the rest."""
        for listener in self._listeners:
            await listener.close()
        tasks = self._tasks()
        for connection in tuple(self._connections):
            connection.shut_down()
        if grace:  # each connection closes after GOAWAY, when its last call has finished
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(grace):
                    while self._connections:
                        self._connection_closed.clear()
                        await self._connection_closed.wait()
        tasks |= self._tasks()
        for connection in tuple(self._connections):
            connection.close()
        if tasks:
            await asyncio.wait(tasks)
        if self._web is not None:
            self._web.close()
        self._decompression_thread.close()
        self._stopped.set()

    def _tasks(self) -> set[asyncio.Task[None]]:
        """Return the tasks of the running handlers."""
        return {task for connection in self._connections for task in connection.tasks()}

    async def wait_for_termination(self, timeout: float | None = None) -> bool:
        """Wait until the server has stopped. Returns True if the timeout expired first."""
        try:
            async with asyncio.timeout(timeout):
                await self._stopped.wait()
        except TimeoutError:
            return True
        return False
