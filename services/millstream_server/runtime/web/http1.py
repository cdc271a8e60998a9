"""The server's end of an HTTP/1.1 connection: one request at a time."""

import asyncio
import math
import re
import socket
from collections.abc import Callable, Coroutine, Iterable, Mapping
from contextlib import suppress
from typing import Protocol, cast

import grpc
import h11
from msgspec.structs import replace

from millstream.transport.connection import Limits, shared_buffer
from millstream.transport.header_fields import (
    FEWER_GROUPS,
    HEADER_LIST_BYTES_MAX,
    Fields,
    list_bytes,
)
from millstream.transport.messages import BodyReader, MessageFault
from millstream.transport.tracebacks import without_tracebacks
from millstream.transport.windows import HeldBytes
from millstream_protocol.shortening import shortened
from millstream_server.runtime.system.platform import set_keepalive_times, set_socket_option
from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.exchange import (
    AcceptedConnection,
    HttpHandler,
    HttpRequest,
)
from millstream_server.runtime.transport.peers import address_of, identity_of
from millstream_server.runtime.transport.pending_logins import (
    CLOSED,
    STALLED,
    PendingLogin,
    PendingLogins,
)
from millstream_server.runtime.transport.read_scheduler import SMALL_READ_BYTES
from millstream_server.runtime.transport.time_budget import Share
from millstream_server.runtime.web.http1_requests import RequestHead, RequestMark, RequestParser
from millstream_server.runtime.web.http1_responses import CONTINUE, ResponseEncoder

# A generous estimate of the CPU time of a small request. With it, an overloaded node finishes the
# requests that it has begun before it begins those of all other connections.
_EXPECTED_S = 0.0005
_KEEPALIVE_PROBES = 3
_TIMER_RESOLUTION_S = 0.001
# Writes wait while this much is unsent. With TLS, the default is eight times as much.
_BUFFERED_BYTES_MAX = 64 * 1024
# h11 quotes malformed input, which is a part of the body if the sender has stated a wrong length.
_QUOTED_INPUT = re.compile(r""":? (?:bytearray\()?b["'].*""", re.DOTALL)
_HEADERS_TOO_LARGE = f"the request headers exceed {HEADER_LIST_BYTES_MAX} bytes; {FEWER_GROUPS}"


class Upgrade(Protocol):
    """The protocol that follows HTTP on a connection."""

    def receive(self, data: bytes) -> None:
        """Handle input."""

    def shut_down(self) -> None:
        """Close the connection in an orderly way."""


class Http1Connection(AcceptedConnection):
    """Also the ``HttpExchange`` of its current request."""

    def __init__(
        self,
        limits: Limits,
        held: HeldBytes,
        share: Share,
        idle_timeout_s: float,
        handler: HttpHandler,
        on_lost: Callable[[AcceptedConnection], None],
        on_refused: Callable[[str, str], None],
        pending_logins: PendingLogins | None,
    ) -> None:
        """The connection is closed after ``idle_timeout_s`` without a request. With
        ``pending_logins``, its requests are screened until one has valid credentials."""
        self._pending_logins = pending_logins
        self._pending_login: PendingLogin | None = None
        # True while a request is screened. Nothing is read or parsed meanwhile.
        self._screening = False
        self._limits = limits
        self._held = held
        self._share = share
        # True while input waits for a round of the time budget. No more is read meanwhile.
        self._deferred = False
        self._idle_timeout_s = idle_timeout_s
        self._handler = handler
        self._on_lost = on_lost
        self._on_refused = on_refused
        self._loop = asyncio.get_running_loop()
        self._buffer = shared_buffer(self._loop)
        self._parser = RequestParser()
        # The method and the version of the current request. They are empty once its response ends.
        self._method = self._version = b""
        self._response: ResponseEncoder | None = None
        self.on_abandoned: Callable[[], None] | None = None
        self._transport: asyncio.Transport
        self._peer = ""
        self._identity: Mapping[str, Iterable[bytes]] = {}
        # A request does not reset the timer, which is expensive. The timer checks when the
        # connection became idle (None during a request), and how much was unsent at that time.
        self._idle_timer: asyncio.TimerHandle
        self._idle_since_s: float | None = None
        self._unsent_bytes = 0
        self._tasks: set[asyncio.Task[None]] = set()
        self._writable = asyncio.Event()
        self._writable.set()
        # The body of the current request, and how much of it counts as held.
        self._body = BodyReader(limits.message_bytes_max)
        self._body_bytes = 0
        self._has_body = False
        # Wakes the handler, if it had to wait for the body.
        self._body_waiter: asyncio.Future[None] | None = None
        self._fault: MessageFault | None = None
        # True if no request is served after the current one.
        self._last = False
        self._shuts_down = False
        # True once input is dropped. It is still read, to detect that the client disconnects.
        self._discards_input = False
        self._upgrade: Upgrade | None = None

    # asyncio's side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the idle timeout, and count the connection if the server requires a login."""
        self._transport = cast("asyncio.Transport", transport)
        self._peer = address_of(transport.get_extra_info("peername"))
        self._identity = identity_of(transport.get_extra_info("peercert"))
        self._transport.set_write_buffer_limits(_BUFFERED_BYTES_MAX)
        self._begin_idling()
        self._idle_timer = self._loop.call_later(self._idle_timeout_s, self._check_idle)
        if self._pending_logins is not None:
            self._pending_login = self._pending_logins.add(self, self._transport)
        _set_options(transport.get_extra_info("socket"), self._limits)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer for the next read, which is small until the client has logged in."""
        return self._buffer if self._pending_login is None else self._buffer[:SMALL_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        """Parse the input, later if the node is overloaded, or pass it to an upgraded protocol."""
        if self._discards_input:
            if self._upgrade is not None:
                self._upgrade.receive(bytes(self._buffer[:nbytes]))
            return
        self._parser.feed(bytes(self._buffer[:nbytes]))
        if self._share.budget.behind:
            self._defer()
        else:
            self._share.run(self._parse)

    def pause_writing(self) -> None:
        """Make ``write`` wait, because the client does not read."""
        self._writable.clear()

    def resume_writing(self) -> None:
        """Let ``write`` continue."""
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        """Abandon the request in progress, and notify the server."""
        self._idle_timer.cancel()
        self._upgrade = None
        self._abandon()
        if self._pending_login is not None:
            self._pending_login.forget()
            self._transport = CLOSED
        self._on_lost(self)

    # Requests

    def _parse(self) -> None:
        while not (self._discards_input or self._screening):
            try:
                event = self._parser.next_event()
            except h11.RemoteProtocolError as error:
                problem = _QUOTED_INPUT.sub("", str(error))
                status = error.error_status_hint
                self._reject(status, _HEADERS_TOO_LARGE if status == 431 else problem)
                return
            if event is None:
                return
            if type(event) is RequestHead:
                self._begin(event)
            elif type(event) is bytes:
                self._hold(event)
            elif event is RequestMark.END_OF_BODY:
                self._end_body()
            else:
                # Browsers do not pipeline, and other clients retry (RFC 9112, section 9.3.2).
                self._discards_input = True
            # A request has few events, except for the parts of its body.
            if type(event) is bytes and self._share.budget.time_is_up():
                self._defer()
                return

    def _defer(self) -> None:
        if not self._deferred and not self._transport.is_closing():
            self._deferred = True
            self._transport.pause_reading()
            self._share.queue(self._parse_deferred)

    def _parse_deferred(self) -> None:
        self._deferred = False
        if not (self._transport.is_closing() or self._screening):
            self._transport.resume_reading()
            self._parse()

    def _begin(self, head: RequestHead) -> None:
        self._method, self._version, fields = head.method, head.version, head.fields
        names = dict(fields)
        if b"transfer-encoding" in names and b"content-length" in names:
            # A proxy might disagree about where the body ends (RFC 9112, section 6.1).
            self._reject(400, "the request has both content-length and transfer-encoding")
            return
        self._idle_since_s = None
        self._has_body = False
        # The connection ends after a request that is neither a call nor a preflight.
        self._last |= head.method not in (b"POST", b"OPTIONS")
        request = HttpRequest(head.method, head.target, fields, self._peer, self._identity)
        if self._pending_login is None:
            self._accept(request)
        elif list_bytes(fields) > HEADER_LIST_BYTES_MAX:
            self._reject(431, _HEADERS_TOO_LARGE)
        elif self._pending_login.is_stalled():
            self._on_refused(self._peer, STALLED)
            self.close()
        else:
            self._screening = True
            self._transport.pause_reading()
            self._start(self._screen(self._pending_login, request))

    async def _screen(self, pending_login: PendingLogin, request: HttpRequest) -> None:
        try:
            anonymous = await pending_login.screen(request.method, request.path, request.fields)
        except Exception:
            self.close()
            raise
        if anonymous is None:
            self._pending_login = None
        else:
            path, fields = anonymous.path, anonymous.fields
            request = replace(request, path=path, fields=fields, anonymous=anonymous)
        self._screening = False
        self._accept(request)
        self._parse_deferred()

    def _accept(self, request: HttpRequest) -> None:
        self._body.bytes_max = request.bytes_max(self._limits)
        self._start(self._serve(request))

    def _start(self, work: Coroutine[None, None, None]) -> None:
        task = start_client_task(self._share, work, self._loop, _EXPECTED_S)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, request: HttpRequest) -> None:
        if not self._writable.is_set():  # responses that are not read must not pile up
            await self._writable.wait()
        try:
            await self._handler(request, self)
        except Exception:
            self.close()  # no timeout applies while a request is served
            raise
        # After a usual request, the callback would cost an event loop iteration.
        task = asyncio.current_task(self._loop)
        assert task is not None
        task.remove_done_callback(self._tasks.discard)
        self._tasks.discard(task)

    def _hold(self, data: bytes) -> None:
        if not self._body.bytes_max:  # the body is discarded
            return
        try:
            if self._held.too_many:
                raise MessageFault(
                    grpc.StatusCode.UNAVAILABLE, "too many requests are arriving: try again"
                )
            self._body.feed(memoryview(data))
        except MessageFault as fault:
            self._fault, self._discards_input = without_tracebacks(fault), True
            self._drop_body()  # at once, or all other arriving requests would be rejected too
            self._end_body()
        else:
            self._body_bytes += len(data)
            self._held.add(len(data))

    def _end_body(self) -> None:
        self._has_body = True
        if self._body_waiter is not None:
            self._wake_body_waiter()

    def _wake_body_waiter(self) -> None:
        if self._body_waiter is not None and not self._body_waiter.done():
            self._body_waiter.set_result(None)

    def _drop_body(self) -> None:
        if self._body_bytes:
            self._held.add(-self._body_bytes)
            self._body_bytes = 0
            self._body.clear()

    def _reject(self, status: int, why: str) -> None:
        reason = shortened(f"HTTP/1.1: {why}")
        self._on_refused(self._peer, reason)
        self._abandon()
        if self._response is None:
            # Only this error can come from a correct client, whose user needs the advice.
            body = why.encode() if status == 431 else b""
            self.respond(status, [(b"content-length", b"%d" % len(body))])
            self.end(body)
        else:
            self.close()

    # ``HttpExchange``

    async def body(self, timeout_s: float) -> bytes:
        """Wait for the whole body, after sending 100 Continue if the client expects it. Raises
        MessageFault or TimeoutError."""
        if self._parser.expects_continue:
            if not self._body.bytes_max:
                return b""
            self._send(CONTINUE)
        if not self._has_body:
            await self._wait_for_body(timeout_s)
        if self._fault is not None:
            raise self._fault
        self._held.add(-self._body_bytes)
        self._body_bytes = 0
        return self._body.last()

    async def _wait_for_body(self, timeout_s: float) -> None:
        # Many clients write the head and the body separately, and `asyncio.timeout` is slow.
        self._body_waiter = self._loop.create_future()
        timer = self._loop.call_later(timeout_s, self._wake_body_waiter)
        try:
            await self._body_waiter
        finally:
            timer.cancel()
            self._body_waiter = None
        if not self._has_body:
            raise TimeoutError

    def respond(self, status: int, fields: Fields) -> None:
        """Send the status line and the headers."""
        closes = self._last or self._discards_input or not self._parser.allows_next
        self._response = ResponseEncoder(self._method, self._version, status, fields, closes=closes)
        self._send(self._response.begin())

    async def write(self, data: bytes | memoryview) -> None:
        """Send a part of the response, and wait while the client does not read."""
        assert self._response is not None
        self._send(self._response.part(data))
        await self._writable.wait()

    def end(self, data: bytes) -> None:
        """Send the last part of the response, and then serve the next request or close the
        connection."""
        assert self._response is not None
        self._send(self._response.end(data))
        if self._transport.is_closing():
            return
        self._method = self._version = b""
        self._drop_body()
        self._begin_idling()
        if self._discards_input or self._parser.is_in_body:
            # Closing while the client is sending would reset the connection before the client has
            # read the error.
            self._discards_input = True
            if self._transport.can_write_eof():
                with suppress(OSError):  # the client is gone
                    self._transport.write_eof()
        elif self._last or self._response.closes:
            self._close_when_sent()
        else:
            self._response = None
            self._parser.start_next()

    def _send(self, data: bytes) -> None:
        if data and not self._transport.is_closing():
            self._transport.write(data)

    # Other protocols

    def switch_protocols(self, upgrade: Upgrade) -> tuple[asyncio.Transport, asyncio.Event]:
        """Pass all further input to ``upgrade``, which responds and closes the connection. Returns
        the transport, and an event that is set while the transport accepts more data."""
        self._upgrade, self._discards_input = upgrade, True
        if self._shuts_down:
            self._loop.call_soon(upgrade.shut_down)
        return self._transport, self._writable

    # Closing

    def _begin_idling(self) -> None:
        self._idle_since_s = self._loop.time()
        self._unsent_bytes = self._transport.get_write_buffer_size()

    def _check_idle(self) -> None:
        idle_s = 0.0 if self._idle_since_s is None else self._loop.time() - self._idle_since_s
        if idle_s >= self._idle_timeout_s:
            if self._transport.get_write_buffer_size() >= self._unsent_bytes:
                self.close()
                return
            self._begin_idling()  # the client is still reading the last response
            idle_s = 0.0
        delay_s = max(self._idle_timeout_s - idle_s, _TIMER_RESOLUTION_S)
        self._idle_timer = self._loop.call_later(delay_s, self._check_idle)

    def tasks(self) -> Iterable[asyncio.Task[None]]:
        """Return the tasks of the running handlers."""
        return self._tasks

    def shut_down(self) -> None:
        """Close the connection after the request in progress."""
        self._last = self._shuts_down = True
        if self._upgrade is not None:
            self._upgrade.shut_down()
        elif not self._method:
            self._close_when_sent()

    def _close_when_sent(self) -> None:
        """Close once everything is sent."""
        self._discards_input = True
        if not self._transport.is_closing():
            self._transport.close()

    def close(self) -> None:
        """Abort the connection."""
        self._discards_input = True
        self._transport.abort()

    def _abandon(self) -> None:
        self._discards_input = True
        self._drop_body()
        if self.on_abandoned is not None:
            self.on_abandoned()
        for task in self._tasks:
            task.cancel()


def _set_options(endpoint: socket.socket, limits: Limits) -> None:
    set_socket_option(endpoint, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # HTTP/1.1 has no pings, and a host that vanished would keep a quiet stream open.
    set_socket_option(endpoint, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if limits.keepalive_s:
        interval_s = math.ceil(limits.keepalive_timeout_s / _KEEPALIVE_PROBES)
        set_keepalive_times(endpoint, math.ceil(limits.keepalive_s), interval_s, _KEEPALIVE_PROBES)
