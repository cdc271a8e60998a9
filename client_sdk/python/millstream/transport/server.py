"""A gRPC server on asyncio: takes the place of ``grpc.aio.server()``."""

import asyncio
import contextlib
import errno
import logging
import socket
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

import grpc

from millstream.transport.connection import Limits
from millstream.transport.exchange import Accepted, Answer, Web
from millstream.transport.opening import Opening
from millstream.transport.peers import address_of
from millstream.transport.resolver import split_address
from millstream.transport.server_call import Handler
from millstream.transport.server_connection import ServerConnection
from millstream.transport.windows import HeldBytes

_log = logging.getLogger(__name__)
#: Gives the TLS context of a new connection.
TlsContext = Callable[[], ssl.SSLContext]
_BACKLOG = 1024
_HANDSHAKE_S = 10.0
# Without descriptors or memory, connections wait to be accepted.
_NOT_LISTENING = (errno.EBADF, errno.EINVAL)
_OUT_OF_ROOM = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_ROOM_RETRY_S = 0.5


class _Details(grpc.HandlerCallDetails):
    """What interceptors and generic handlers are asked about."""

    def __init__(self, method: str, invocation_metadata: Any) -> None:
        self.method = method
        self.invocation_metadata = invocation_metadata


class Server(grpc.aio.Server):
    """See ``grpc.aio.Server``. Handlers are asynchronous; a synchronous one must not block."""

    def __init__(
        self,
        interceptors: Sequence[grpc.aio.ServerInterceptor] = (),
        limits: Limits | None = None,
        *,
        streams_max: int = 1_000,
        held_bytes_max: int = 512 * 1024 * 1024,
        on_refused: Callable[[str, str], None] = lambda peer, reason: None,
        web: Web | None = None,
    ) -> None:
        """``streams_max`` is for each connection, ``held_bytes_max`` for all of them together: what
        may wait in memory to be read. ``on_refused`` is called with the address of a client whose
        connection was refused or ended for what it sent, and the reason. Without ``web``, only
        gRPC is served."""
        self._web = web
        self._interceptors = tuple(interceptors)
        self._limits = limits or Limits()
        self._streams_max = streams_max
        self._held = HeldBytes(held_bytes_max)
        self._handlers: dict[str, Handler] = {}
        self._generic: list[grpc.GenericRpcHandler] = []
        self._on_refused = on_refused
        self._listeners: list[tuple[socket.socket, TlsContext | None]] = []
        self._accepting: list[asyncio.Task[None]] = []
        # Connections that are not set up yet.
        self._greetings: set[asyncio.Task[None]] = set()
        self._connections: dict[Accepted, None] = {}
        # Set whenever a connection ends.
        self._fewer = asyncio.Event()
        self._stopped = asyncio.Event()

    def add_generic_rpc_handlers(
        self, generic_rpc_handlers: Iterable[grpc.GenericRpcHandler]
    ) -> None:
        """See ``grpc.aio.Server``."""
        self._generic.extend(generic_rpc_handlers)

    def add_registered_method_handlers(
        self, service_name: str, method_handlers: Mapping[str, Handler]
    ) -> None:
        """See ``grpc.aio.Server``."""
        for name, handler in method_handlers.items():
            self._handlers[f"/{service_name}/{name}"] = handler

    def add_insecure_port(self, address: str) -> int:
        """See ``grpc.aio.Server``. Raises RuntimeError when the address cannot be used."""
        return self._add_port(address, None)

    def add_tls_port(self, address: str, tls: TlsContext) -> int:
        """Open a port with TLS. ``tls`` gives the context of each new connection."""
        return self._add_port(address, tls)

    def add_secure_port(self, address: str, server_credentials: grpc.ServerCredentials) -> int:
        """See ``grpc.aio.Server``. gRPC's credentials cannot be read: use ``add_tls_port``."""
        raise NotImplementedError("use add_tls_port")

    def _add_port(self, address: str, tls: TlsContext | None) -> int:
        host, port = split_address(address)
        try:
            found = socket.getaddrinfo(
                host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
            )
        except OSError as error:
            raise RuntimeError(f"Failed to bind to address {address}: {error}") from None
        both = False
        # IPv6 first: a socket for all its addresses takes IPv4 too.
        for family, place in sorted({(one[0], one[4]) for one in found}, reverse=True):
            if both and family == socket.AF_INET:
                continue
            listener = socket.socket(family, socket.SOCK_STREAM)
            try:
                listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                if family == socket.AF_INET6:
                    both = place[0] == "::" and socket.has_dualstack_ipv6()
                    listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not both)
                listener.bind((place[0], port, *place[2:]))
                listener.listen(_BACKLOG)  # else another program could bind to the port too
            except OSError as error:
                listener.close()
                raise RuntimeError(f"Failed to bind to address {address}: {error}") from None
            listener.setblocking(False)
            port = listener.getsockname()[1]
            self._listeners.append((listener, tls))
        return port

    async def start(self) -> None:
        """See ``grpc.aio.Server``."""
        loop = asyncio.get_running_loop()
        for listener, tls in self._listeners:
            self._accepting.append(loop.create_task(self._accept(listener, tls)))

    async def _accept(self, listener: socket.socket, tls: TlsContext | None) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                endpoint, _ = await loop.sock_accept(listener)
            except OSError as error:
                if error.errno in _NOT_LISTENING:
                    return
                if error.errno not in _OUT_OF_ROOM:
                    await asyncio.sleep(0)
                    continue  # the client went away before it was accepted
                _log.warning("no connection can be accepted: %s", error)
                await asyncio.sleep(_ROOM_RETRY_S)
                continue
            greeting = loop.create_task(self._greet(endpoint, tls))
            self._greetings.add(greeting)
            greeting.add_done_callback(self._greetings.discard)

    async def _greet(self, endpoint: socket.socket, tls: TlsContext | None) -> None:
        """Begin a connection; with TLS that takes a handshake."""
        loop = asyncio.get_running_loop()
        connection = self._new_connection()
        peer = ""
        try:
            peer = address_of(endpoint.getpeername())
            if tls is None:
                await loop.connect_accepted_socket(lambda: connection, endpoint)
            else:
                await loop.connect_accepted_socket(
                    lambda: connection, endpoint, ssl=tls(), ssl_handshake_timeout=_HANDSHAKE_S
                )
        except asyncio.CancelledError:
            endpoint.close()
            raise
        except OSError as error:
            endpoint.close()
            self._lost(connection)
            if isinstance(error, ssl.SSLError | TimeoutError):
                self._on_refused(peer, f"TLS: {_why(error)}")

    def _new_connection(self) -> Accepted:
        if self._web is None:
            return self._http2(None)
        answer = partial(self._web.answer, self._find_handler)
        http1, http2 = partial(self._http1, self._web, answer), partial(self._http2, answer)
        return self._noted(Opening(http1, http2, self._lost))

    def _http1(self, web: Web, answer: Answer) -> Accepted:
        return self._noted(web.http1_connection(self._limits, self._held, answer, self._lost))

    def _http2(self, answer: Answer | None) -> Accepted:
        connection = ServerConnection(
            self._limits,
            self._held,
            self._streams_max,
            self._find_handler,
            self._lost,
            self._on_refused,
            answer,
        )
        return self._noted(connection)

    def _noted(self, connection: Accepted) -> Accepted:
        self._connections[connection] = None
        return connection

    def _lost(self, connection: Accepted) -> None:
        self._connections.pop(connection, None)
        self._fewer.set()

    async def _find_handler(self, method: str, metadata: Any) -> Handler | None:
        """The handler of a method, as the interceptors return it; None if there is none."""
        continuation = self._registered
        for interceptor in reversed(self._interceptors):
            continuation = _intercepted(interceptor, continuation)
        return await continuation(_Details(method, metadata))

    async def _registered(self, details: grpc.HandlerCallDetails) -> Handler | None:
        found = self._handlers.get(details.method)
        if found is None:
            for generic in self._generic:
                found = generic.service(details)
                if found is not None:
                    break
        return found

    async def stop(self, grace: float | None) -> None:
        """See ``grpc.aio.Server``."""
        for task in (*self._accepting, *self._greetings):
            task.cancel()
        await asyncio.gather(*self._accepting, *self._greetings, return_exceptions=True)
        for listener, _ in self._listeners:
            listener.close()
        tasks = self._tasks()
        for connection in tuple(self._connections):
            connection.shut_down()
        if grace:  # each connection ends once its last call has, and its client knows
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(grace):
                    while self._connections:
                        self._fewer.clear()
                        await self._fewer.wait()
        tasks |= self._tasks()
        for connection in tuple(self._connections):
            connection.close()
        if tasks:
            await asyncio.wait(tasks)
        if self._web is not None:
            self._web.close()
        self._stopped.set()

    def _tasks(self) -> set[asyncio.Task[None]]:
        """The handlers that run."""
        return {task for connection in self._connections for task in connection.tasks()}

    async def wait_for_termination(self, timeout: float | None = None) -> bool:
        """See ``grpc.aio.Server``: True if the time passed first."""
        try:
            async with asyncio.timeout(timeout):
                await self._stopped.wait()
        except TimeoutError:
            return True
        return False


def _why(error: OSError) -> str:
    """Why a handshake failed, in OpenSSL's words where there are any."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.replace("_", " ").lower()
    return str(error) or "no handshake in time"


def _intercepted(interceptor: grpc.aio.ServerInterceptor, continuation: Any) -> Any:
    async def ask(details: grpc.HandlerCallDetails) -> Handler | None:
        return await interceptor.intercept_service(continuation, details)

    return ask
