"""A gRPC channel on asyncio, which replaces ``grpc.aio.insecure_channel``.

As in grpcio, a call on an idle channel starts a connection attempt, and while the channel is in
TRANSIENT_FAILURE, calls without ``wait_for_ready`` fail immediately with UNAVAILABLE. The host name
is resolved at every attempt, so the channel finds a server that restarts with another address.
Proxy environment variables are ignored.
"""

import asyncio
import random
import socket
import ssl
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Any

import grpc

from millstream._threads import for_this_thread
from millstream.transport.client_call import ClientCall
from millstream.transport.client_connection import ClientConnection
from millstream.transport.connection import STREAM_WINDOW_BYTES, Limits
from millstream.transport.header_fields import Metadata, encode_fields, metadata_fields
from millstream.transport.resolver import connect, resolve, split_address
from millstream.transport.windows import HeldBytes

_S = grpc.ChannelConnectivity
Options = Sequence[tuple[str, Any]]
#: Passes a new call to the given function, now or later, or fails the call.
Authorize = Callable[[ClientCall, Callable[[ClientCall], None]], None]
_USER_AGENT = "millstream-transport"
_NO_SETTINGS_HINT = (
    "the peer sent no HTTP/2 settings, so the TLS settings of client and server may differ, or the "
    "address may be the Kafka port or the admin port instead of the gRPC port"
)
# A client decides how many streams it opens, so its connections have no smaller limit of their
# own. With such a limit, a few streams that are not read would stop all the others.
_HELD_BYTES_MAX = 1024 * 1024 * 1024
#: The option that names a channel's memory pool. Each pool of a process has its own limit, so
#: streams that are not read can stop only the channels of the same pool.
MEMORY_POOL = "millstream.memory_pool"
_pools: defaultdict[str, HeldBytes] = defaultdict(lambda: HeldBytes(_HELD_BYTES_MAX))


class Channel(grpc.aio.Channel):
    """Implements ``grpc.aio.Channel``. Use it only from the event loop that created it."""

    def __init__(
        self,
        address: str,
        options: Options = (),
        *,
        tls: ssl.SSLContext | None = None,
        server_name: str | None = None,
        metadata: Metadata = (),
        authorize: Authorize | None = None,
    ) -> None:
        """``options`` have gRPC's names. With ``tls``, the server's certificate must have
        ``server_name``, by default the host of the address. ``metadata`` is sent with every
        call, and ``authorize`` adds credentials to every call."""
        settings = dict(options)
        self._authorize = authorize
        self._address = address
        self._host, self._port = split_address(address)
        self._tls = tls
        self._server_name = server_name or self._host
        self._send_bytes_max = settings.get("grpc.max_send_message_length", 0)
        self._idle_s = settings.get("grpc.client_idle_timeout_ms", 0) / 1000
        # Runs while the channel has no calls.
        self._idle_timer: asyncio.TimerHandle | None = None
        agents = (settings.get("grpc.primary_user_agent"), _USER_AGENT)
        self._user_agent = " ".join(agent for agent in agents if agent).encode()
        self._fields = metadata_fields(tuple(metadata))
        self._held = _pools[settings.get(MEMORY_POOL, "")]
        self._limits = Limits(
            message_bytes_max=settings.get("grpc.max_receive_message_length", 4 * 1024 * 1024),
            stream_window=settings.get("grpc.http2.lookahead_bytes", STREAM_WINDOW_BYTES),
            connection_bytes=_HELD_BYTES_MAX,
            keepalive_s=settings.get("grpc.keepalive_time_ms", 0) / 1000,
            keepalive_timeout_s=settings.get("grpc.keepalive_timeout_ms", 20_000) / 1000,
        )
        self._backoff_first_s = settings.get("grpc.initial_reconnect_backoff_ms", 1_000) / 1000
        self._backoff_max_s = settings.get("grpc.max_reconnect_backoff_ms", 120_000) / 1000
        self._connect_s = settings.get("grpc.min_reconnect_backoff_ms", 20_000) / 1000
        self._backoff_s = self._backoff_first_s
        # Why the last attempt to connect failed.
        self._failure = ""
        self._state = _S.IDLE
        self._changed = asyncio.Event()
        self._connection: ClientConnection | None = None
        self._connecting: asyncio.Task[None] | None = None
        # Calls that wait for a connection, or for the server to accept another stream.
        self._waiting: dict[ClientCall, None] = {}
        self._calls: dict[ClientCall, None] = {}
        self._authority = address.encode()

    # Calls

    def _multicallable(
        self,
        method: str,
        request_serializer: Any,
        response_deserializer: Any,
        *,
        streams_requests: bool,
    ) -> Callable[..., ClientCall]:
        plain = encode_fields(
            [
                (b":method", b"POST"),
                (b":scheme", b"https" if self._tls else b"http"),
                (b":path", method.encode()),
                (b":authority", self._authority),
                (b"te", b"trailers"),
                (b"content-type", b"application/grpc"),
                (b"user-agent", self._user_agent),
                *self._fields,
            ]
        )

        def begin(
            request: Any = None,
            *,
            timeout: float | None = None,
            metadata: Metadata | None = None,
            wait_for_ready: bool | None = None,
            credentials: Any = None,
            compression: Any = None,
        ) -> ClientCall:
            del credentials, compression  # Millstream does not use them
            block = plain + encode_fields(metadata_fields(tuple(metadata))) if metadata else plain
            return ClientCall(
                self,
                block,
                request,
                request_serializer,
                response_deserializer,
                streams_requests=streams_requests,
                timeout_s=timeout,
                wait_for_ready=bool(wait_for_ready),
                send_bytes_max=self._send_bytes_max,
            )

        return begin

    def unary_unary(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> Any:
        """Return the callable for a method with one request and one response."""
        return self._multicallable(
            method,
            request_serializer,
            response_deserializer,
            streams_requests=False,
        )

    def unary_stream(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> Any:
        """Return the callable for a method with one request and a stream of responses."""
        return self._multicallable(
            method,
            request_serializer,
            response_deserializer,
            streams_requests=False,
        )

    def stream_unary(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> Any:
        """Return the callable for a method with a stream of requests and one response."""
        return self._multicallable(
            method,
            request_serializer,
            response_deserializer,
            streams_requests=True,
        )

    def stream_stream(
        self,
        method: str,
        request_serializer: Any = None,
        response_deserializer: Any = None,
        _registered_method: bool | None = False,
    ) -> Any:
        """Return the callable for a method that streams in both directions."""
        return self._multicallable(
            method,
            request_serializer,
            response_deserializer,
            streams_requests=True,
        )

    def begin(self, call: ClientCall) -> None:
        """Register a new call, and start it as soon as it has credentials and a connection."""
        self._calls[call] = None
        if self._idle_timer is not None:
            self._idle_timer.cancel()
            self._idle_timer = None
        if self._authorize is None or self._state is _S.SHUTDOWN:
            self._dispatch(call)
        else:
            self._authorize(call, self._dispatch)

    def _dispatch(self, call: ClientCall) -> None:
        # Failures are deferred until the caller has the call object. Otherwise its first write
        # would find the call finished.
        if self._state is _S.SHUTDOWN:
            soon = asyncio.get_running_loop().call_soon
            soon(call.fail, grpc.StatusCode.CANCELLED, "Channel closed!")
        elif self._state is _S.TRANSIENT_FAILURE and not call.wait_for_ready:
            asyncio.get_running_loop().call_soon(self._refuse, call)
        elif self._connection is not None and self._connection.can_open_stream:
            call.connected(self._connection)
        else:
            self._waiting[call] = None
            if self._state is _S.IDLE:
                self._connect()

    def ended(self, call: ClientCall) -> None:
        """Forget a finished call. After the last one, start the idle timer."""
        self._calls.pop(call, None)
        self._waiting.pop(call, None)
        if not self._calls and self._idle_s and self._idle_timer is None:
            loop = asyncio.get_running_loop()
            self._idle_timer = loop.call_later(self._idle_s, self._close_idle)

    def _close_idle(self) -> None:
        """Close the connection after the idle timeout. The next call reconnects."""
        self._idle_timer = None
        if self._connection is not None:
            self._connection.close()

    def _refuse(self, call: ClientCall) -> None:
        call.fail(
            grpc.StatusCode.UNAVAILABLE,
            f"failed to connect to all addresses; last error: {self._failure}",
        )

    # The connection

    def _become(self, state: grpc.ChannelConnectivity) -> None:
        if state is not self._state:
            self._state = state
            changed, self._changed = self._changed, asyncio.Event()
            changed.set()

    def _connect(self) -> None:
        self._become(_S.CONNECTING)
        self._connecting = asyncio.get_running_loop().create_task(self._keep_connecting())

    async def _keep_connecting(self) -> None:
        while True:
            began_s = asyncio.get_running_loop().time()
            try:
                async with asyncio.timeout(max(self._connect_s, self._backoff_s)):
                    self._connection = await self._open()
            except TimeoutError:
                self._failure = f"{self._address}: the connection attempt timed out"
            except OSError as error:
                self._failure = f"{self._address}: {error}"
            else:
                self._backoff_s = self._backoff_first_s
                self._become(_S.READY)
                self._serve_waiting()
                return
            self._become(_S.TRANSIENT_FAILURE)
            for call in [call for call in self._waiting if not call.wait_for_ready]:
                self._refuse(call)
            pause_s = self._backoff_s * random.uniform(0.8, 1.2)
            self._backoff_s = min(self._backoff_s * 1.6, self._backoff_max_s)
            passed_s = asyncio.get_running_loop().time() - began_s
            await asyncio.sleep(max(0.0, pause_s - passed_s))
            self._become(_S.CONNECTING)

    async def _open(self) -> ClientConnection:
        """Connect to the first address of the host that responds. Raises OSError."""
        failure = OSError("the host name resolves to no address")
        for family, socket_address in await resolve(self._host, self._port):
            try:
                return await self._open_to(family, socket_address)
            except OSError as error:
                failure = error
        raise failure

    async def _open_to(self, family: int, socket_address: Any) -> ClientConnection:
        loop = asyncio.get_running_loop()
        ready: asyncio.Future[None] = loop.create_future()
        # Mark the exception as retrieved, because the connection may be lost before the future is
        # awaited.
        ready.add_done_callback(lambda done: done.cancelled() or done.exception())

        def on_ready() -> None:
            if not ready.done():
                ready.set_result(None)

        def on_lost(reason: str) -> None:
            if not ready.done():
                ready.set_exception(ConnectionError(f"{reason}; {_NO_SETTINGS_HINT}"))
            elif connection is self._connection:
                self._disconnected()

        connection = ClientConnection(
            self._limits, self._held, on_ready, self._serve_waiting, on_lost
        )
        endpoint: socket.socket = for_this_thread(socket, "socket")(family, socket.SOCK_STREAM)
        try:
            endpoint.setblocking(False)
            await connect(endpoint, socket_address)
            await loop.create_connection(
                lambda: connection,
                sock=endpoint,
                ssl=self._tls,
                server_hostname=self._server_name if self._tls else None,
            )
        except BaseException:
            endpoint.close()
            # After a cancellation, uvloop closes the transport without notifying the protocol.
            connection.transport = None
            connection.close()
            raise
        try:
            await ready
            if connection.draining:
                raise ConnectionError(connection.ended or "the server accepts no more calls")
        except BaseException:
            connection.close()
            raise
        return connection

    def _disconnected(self) -> None:
        self._connection = None
        if self._state is _S.READY:
            self._become(_S.IDLE)
            if self._waiting:
                self._connect()

    def _serve_waiting(self) -> None:
        connection = self._connection
        while self._waiting and connection is not None and connection.can_open_stream:
            call = next(iter(self._waiting))
            del self._waiting[call]
            call.connected(connection)

    # States

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Return the connectivity. With ``try_to_connect``, an idle channel connects."""
        if try_to_connect and self._state is _S.IDLE:
            self._connect()
        return self._state

    async def wait_for_state_change(self, last_observed_state: grpc.ChannelConnectivity) -> None:
        """Wait until the connectivity differs from ``last_observed_state``."""
        while self._state is last_observed_state:
            await self._changed.wait()

    async def channel_ready(self) -> None:
        """Connect, and wait until the channel is ready."""
        state = self.get_state(try_to_connect=True)
        while state is not _S.READY:
            await self.wait_for_state_change(state)
            state = self.get_state(try_to_connect=True)

    # Closing

    async def close(self, grace: float | None = None) -> None:
        """Close the channel. Calls that outlast ``grace`` seconds are cancelled."""
        if grace and self._calls:
            ended = asyncio.Event()
            for call in self._calls:
                call.add_done_callback(lambda _: None if self._calls else ended.set())
            try:
                async with asyncio.timeout(grace):
                    await ended.wait()
            except TimeoutError:
                pass
        self._become(_S.SHUTDOWN)
        if self._idle_timer is not None:
            self._idle_timer.cancel()
        self._idle_s = 0
        for call in list(self._calls):
            call.cancel()
        if self._connecting is not None:
            self._connecting.cancel()
            await asyncio.gather(self._connecting, return_exceptions=True)
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def leave_to_parent(self) -> None:
        """Detach a forked child from the connection, which the parent continues to use."""
        if self._connection is not None:
            self._connection.leave_to_parent()

    async def __aenter__(self) -> "Channel":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()
