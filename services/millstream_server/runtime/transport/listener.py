"""A TCP port that accepts connections, with or without TLS, for any protocol."""

import asyncio
import errno
import logging
import socket
import ssl
from collections.abc import Callable, Coroutine
from functools import partial

from millstream.transport.resolver import split_address
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.transport.connection_limiter import ConnectionLimiter
from millstream_server.runtime.transport.peers import address_of

_log = logging.getLogger(__name__)
#: Returns the TLS context for a new connection.
TlsContext = Callable[[], ssl.SSLContext]
_BACKLOG = 1024
# The most connections that are accepted in one event loop iteration. A storm of new connections,
# each of which may need a TLS handshake, then waits in the backlog and delays nothing else.
_ACCEPTED_TOGETHER = 8
HANDSHAKE_S = 10.0
_NOT_LISTENING = (errno.EBADF, errno.EINVAL)
# After these errors (no descriptors or no memory), connections wait in the backlog until a retry.
_OUT_OF_RESOURCES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
_RESOURCES_RETRY_S = 0.5


def bind_sockets(address: str, kind: socket.SocketKind) -> list[socket.socket]:
    """Bind a non-blocking TCP or UDP socket to each IP address of a host, all with the same port.
    ``[::]`` covers IPv4 too, even if the kernel has no IPv6. Raises RuntimeError, which is caused
    by an OSError."""
    host, port = split_address(address)
    if host == "::" and not _has_ipv6():
        host = "0.0.0.0"
    sockets: list[socket.socket] = []
    is_dual_stack = False
    try:
        found = socket.getaddrinfo(host or None, port, type=kind, flags=socket.AI_PASSIVE)
        # Bind IPv6 first, because a socket on the IPv6 wildcard address accepts IPv4 too.
        for family, socket_address in sorted(
            {(entry[0], entry[4]) for entry in found}, reverse=True
        ):
            if is_dual_stack and family == socket.AF_INET:
                continue
            sockets.append(endpoint := socket.socket(family, kind))
            if kind == socket.SOCK_STREAM:  # with UDP, this would let two programs share the port
                endpoint.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            if family == socket.AF_INET6:
                is_dual_stack = socket_address[0] == "::" and socket.has_dualstack_ipv6()
                endpoint.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not is_dual_stack)
            endpoint.bind((socket_address[0], port, *socket_address[2:]))
            if kind == socket.SOCK_STREAM:
                endpoint.listen(_BACKLOG)  # otherwise another program could bind to the port too
            endpoint.setblocking(False)
            port = endpoint.getsockname()[1]
    except OSError as error:
        for endpoint in sockets:
            endpoint.close()
        raise RuntimeError(f"Failed to bind to address {address}: {error}") from error
    return sockets


def _has_ipv6() -> bool:
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError as error:
        return error.errno != errno.EAFNOSUPPORT
    return True


class TcpListener:
    """Binds its port in the constructor, and accepts connections between ``start`` and
    ``close``."""

    def __init__(
        self, address: str, tls: TlsContext | None, on_refused: Callable[[str, str], None]
    ) -> None:
        """``on_refused`` is called with the address of a client whose handshake failed, and the
        reason. Raises RuntimeError if the address cannot be used."""
        self._tls = tls
        self._on_refused = on_refused
        self._sockets = bind_sockets(address, socket.SOCK_STREAM)
        self._accept_tasks = BackgroundTasks()
        self._set_up_tasks: set[asyncio.Task[None]] = set()
        self._limiter: ConnectionLimiter | None = None
        self.port: int = self._sockets[0].getsockname()[1]

    def start[Connection: asyncio.BaseProtocol](
        self,
        new_connection: Callable[[], Connection],
        on_failed: Callable[[Connection], None],
        limiter: ConnectionLimiter | None = None,
    ) -> None:
        """Start accepting connections. ``on_failed`` is called with each connection that could not
        be set up. With a ``limiter``, a connection is set up only when there is space for it."""
        self._limiter = limiter
        if limiter is not None and self._tls is not None:
            limiter.allow_for_tls()
        set_up = partial(self._set_up, new_connection, on_failed)
        for listener in self._sockets:
            self._accept_tasks.start("listener-accepts", partial(self._accept, listener, set_up))

    async def close(self) -> None:
        """Release the port. Established connections stay open."""
        await self._accept_tasks.stop()
        # Without TLS, a set-up never waits for the client, and it must finish: if it is cancelled,
        # uvloop closes the transport without notifying the protocol.
        if self._tls is not None:
            for task in self._set_up_tasks:
                task.cancel()
        await asyncio.gather(*self._set_up_tasks, return_exceptions=True)
        for listener in self._sockets:
            listener.close()

    def _spawn(self, set_up: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(set_up)
        self._set_up_tasks.add(task)
        task.add_done_callback(self._set_up_tasks.discard)

    async def _accept(
        self,
        listener: socket.socket,
        set_up: Callable[[socket.socket], Coroutine[None, None, None]],
    ) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                first = (await loop.sock_accept(listener))[0]
                count = await self._wait_for_space(first)
                self._spawn(set_up(first))
                for _ in range(count - 1):
                    self._spawn(set_up(listener.accept()[0]))
            except OSError as error:
                if error.errno in _NOT_LISTENING:
                    return
                # Any other error means that no client is waiting, or that a client disconnected
                # before it was accepted.
                if error.errno in _OUT_OF_RESOURCES:
                    _log.warning("cannot accept connections: %s", error)
                    await asyncio.sleep(_RESOURCES_RETRY_S)
            await asyncio.sleep(0)

    async def _wait_for_space(self, first: socket.socket) -> int:
        """Return how many connections may be set up now, including ``first``."""
        if self._limiter is None:
            return _ACCEPTED_TOGETHER
        try:
            await self._limiter.make_space()
        except asyncio.CancelledError:
            first.close()
            raise
        return min(_ACCEPTED_TOGETHER, self._limiter.space)

    async def _set_up[Connection: asyncio.BaseProtocol](
        self,
        new_connection: Callable[[], Connection],
        on_failed: Callable[[Connection], None],
        endpoint: socket.socket,
    ) -> None:
        """Set up an accepted connection, including the TLS handshake if TLS is enabled."""
        loop = asyncio.get_running_loop()
        connection, tls = new_connection(), self._tls
        peer, task = "", asyncio.current_task()
        assert task is not None
        try:
            endpoint.setblocking(False)
            peer = address_of(endpoint.getpeername())
            if self._limiter is not None:
                self._limiter.add(task, peer, task.cancel)
            if tls is None:
                await loop.connect_accepted_socket(lambda: connection, endpoint)
            else:
                await loop.connect_accepted_socket(
                    lambda: connection, endpoint, ssl=tls(), ssl_handshake_timeout=HANDSHAKE_S
                )
        except asyncio.CancelledError:
            endpoint.close()
            on_failed(connection)
            raise
        except OSError as error:
            endpoint.close()
            on_failed(connection)
            if isinstance(error, ssl.SSLError | TimeoutError):
                self._on_refused(peer, f"TLS: {failure_reason(error)}")
        finally:
            if self._limiter is not None:
                self._limiter.remove(task)


def failure_reason(error: OSError) -> str:
    """Describe why a handshake failed, using OpenSSL's message if there is one."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return error.verify_message
    if isinstance(error, ssl.SSLError) and error.reason:
        return error.reason.replace("_", " ").lower()
    return str(error) or "the handshake timed out"
