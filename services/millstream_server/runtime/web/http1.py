"""The server's end of an HTTP/1.1 connection: one request at a time, parsed by h11."""

import asyncio
import math
import socket
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache
from http.client import responses
from typing import cast

import grpc
import h11

from millstream.transport.connection import Limits, shared_buffer
from millstream.transport.header_fields import HEADER_LIST_BYTES_MAX, Fields, list_bytes
from millstream.transport.messages import BodyReader, MessageFault
from millstream.transport.tracebacks import without_tracebacks
from millstream.transport.windows import HeldBytes
from millstream_protocol.shortening import shortened
from millstream_server.runtime.system.platform import set_keepalive_times, set_socket_option
from millstream_server.runtime.transport.client_tasks import start_client_task
from millstream_server.runtime.transport.exchange import Accepted, HttpHandler, Request
from millstream_server.runtime.transport.peers import address_of, identity_of
from millstream_server.runtime.transport.pending_logins import (
    CLOSED,
    STALLED,
    PendingLogin,
    PendingLogins,
)
from millstream_server.runtime.transport.read_scheduler import SMALL_READ_BYTES
from millstream_server.runtime.transport.time_budget import Share

_KEEPALIVE_PROBES = 3
# Writes wait while this much is unsent. With TLS, the default is eight times as much.
_BUFFERED_BYTES_MAX = 64 * 1024
_END_OF_MESSAGE = h11.EndOfMessage()


class Http1Connection(Accepted):
    """Also the ``Exchange`` of its current request."""

    def __init__(
        self,
        limits: Limits,
        held: HeldBytes,
        share: Share,
        idle_timeout_s: float,
        handler: HttpHandler,
        on_lost: Callable[[Accepted], None],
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
        self._http = h11.Connection(h11.SERVER, HEADER_LIST_BYTES_MAX)
        self._transport: asyncio.Transport
        self._peer = ""
        self._idle: asyncio.TimerHandle
        self._tasks: set[asyncio.Task[None]] = set()
        self._writable = asyncio.Event()
        self._writable.set()
        # The body of the current request, and how much of it counts as held.
        self._body = BodyReader(limits.message_bytes_max)
        self._body_bytes = 0
        self._arrived = asyncio.Event()
        self._fault: MessageFault | None = None
        # True if no request is served after the current one.
        self._last = False
        # True once input is dropped. It is still read, to detect that the client disconnects.
        self._discards_input = False

    # asyncio's side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See ``asyncio.BaseProtocol``."""
        self._transport = cast("asyncio.Transport", transport)
        self._peer = address_of(transport.get_extra_info("peername"))
        self._transport.set_write_buffer_limits(_BUFFERED_BYTES_MAX)
        self._begin_idling()
        if self._pending_logins is not None:
            self._pending_login = self._pending_logins.add(self, self._transport)
        _set_options(transport.get_extra_info("socket"), self._limits)

    def get_buffer(self, sizehint: int) -> memoryview:
        """See ``asyncio.BufferedProtocol``."""
        return self._buffer if self._pending_login is None else self._buffer[:SMALL_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        """See ``asyncio.BufferedProtocol``."""
        if self._discards_input:
            return
        self._http.receive_data(bytes(self._buffer[:nbytes]))
        if self._share.budget.behind:
            self._defer()
        else:
            self._share.run(self._parse)

    def pause_writing(self) -> None:
        """See ``asyncio.BaseProtocol``."""
        self._writable.clear()

    def resume_writing(self) -> None:
        """See ``asyncio.BaseProtocol``."""
        self._writable.set()

    def connection_lost(self, exc: Exception | None) -> None:
        """See ``asyncio.BaseProtocol``."""
        self._idle.cancel()
        self._abandon()
        if self._pending_login is not None:
            self._pending_login.forget()
            self._transport = CLOSED
        self._on_lost(self)

    # Requests

    def _parse(self) -> None:
        while not (self._discards_input or self._screening):
            try:
                event = self._http.next_event()
            except h11.RemoteProtocolError as error:
                self._reject(error.error_status_hint, str(error))
                return
            if type(event) is h11.Request:
                self._begin(event)
            elif type(event) is h11.Data:
                self._hold(event.data)
            elif type(event) is h11.EndOfMessage:
                self._arrived.set()
            elif event is h11.PAUSED:
                # Browsers do not pipeline, and other clients retry (RFC 9112, section 9.3.2).
                self._discards_input = True
            else:
                return
            if self._share.budget.time_is_up():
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

    def _begin(self, head: h11.Request) -> None:
        fields = list(head.headers)
        if {b"content-length", b"transfer-encoding"} <= dict(fields).keys():
            # A proxy might disagree about where the body ends (RFC 9112, section 6.1).
            self._reject(400, "the request has both content-length and transfer-encoding")
            return
        self._idle.cancel()
        self._arrived.clear()
        # The connection ends after a request that is neither a call nor a preflight.
        self._last |= head.method not in (b"POST", b"OPTIONS")
        identity = identity_of(self._transport.get_extra_info("peercert"))
        request = Request(head.method, head.target, fields, self._peer, identity)
        if self._pending_login is None:
            self._accept(request)
        elif list_bytes(fields) > HEADER_LIST_BYTES_MAX:
            self._reject(431, f"the request headers exceed {HEADER_LIST_BYTES_MAX} bytes")
        elif self._pending_login.is_stalled():
            self._on_refused(self._peer, STALLED)
            self.close()
        else:
            self._screening = True
            self._transport.pause_reading()
            self._start(self._screen(self._pending_login, request))

    async def _screen(self, pending_login: PendingLogin, request: Request) -> None:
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

    def _accept(self, request: Request) -> None:
        self._body = BodyReader(request.bytes_max(self._limits))
        self._start(self._serve(request))

    def _start(self, work: Coroutine[None, None, None]) -> None:
        task = start_client_task(self._share, work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, request: Request) -> None:
        await self._writable.wait()  # responses that are not read must not pile up
        try:
            await self._handler(request, self)
        except Exception:
            self.close()  # no timer runs while a request is served
            raise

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
            self._arrived.set()
        else:
            self._body_bytes += len(data)
            self._held.add(len(data))

    def _drop_body(self) -> None:
        self._held.add(-self._body_bytes)
        self._body_bytes = 0
        self._body.clear()

    def _reject(self, status: int, why: str) -> None:
        reason = shortened(f"HTTP/1.1: {why}")
        self._on_refused(self._peer, reason)
        self._abandon()
        if self._http.our_state in (h11.IDLE, h11.SEND_RESPONSE):
            self.respond(status, [(b"content-length", b"0")])
            self.end(b"")
        else:
            self.close()

    # ``Exchange``

    async def body(self) -> bytes:
        """See ``Exchange``."""
        if self._http.they_are_waiting_for_100_continue:
            if not self._body.bytes_max:
                return b""
            self._send(h11.InformationalResponse(status_code=100, headers=[], reason="Continue"))
        await self._arrived.wait()
        if self._fault is not None:
            raise self._fault
        body = self._body.last()
        self._drop_body()
        return body

    def respond(self, status: int, fields: Fields) -> None:
        """See ``Exchange``."""
        if self._last or self._discards_input or self._http.their_state is not h11.DONE:
            fields = [*fields, (b"connection", b"close")]
        self._send(_response_head(status, tuple(fields)))

    async def write(self, data: bytes | memoryview) -> None:
        """See ``Exchange``."""
        self._send(h11.Data(bytes(data)))
        await self._writable.wait()

    def end(self, data: bytes) -> None:
        """See ``Exchange``."""
        if data:
            self._send(h11.Data(data))
        self._send(_END_OF_MESSAGE)
        if self._transport.is_closing():
            return
        self._drop_body()
        self._idle.cancel()
        self._begin_idling()
        if self._discards_input or self._http.their_state is h11.SEND_BODY:
            # Closing while the client is sending would reset the connection before the client has
            # read the error.
            self._discards_input = True
            if self._transport.can_write_eof():
                with suppress(OSError):  # the client is gone
                    self._transport.write_eof()
        elif self._last or self._http.our_state is not h11.DONE:
            self._close_when_sent()
        else:
            self._http.start_next_cycle()

    def _send(self, event: h11.Event) -> None:
        if not self._transport.is_closing() and (data := self._http.send(event)):
            self._transport.write(data)

    # Closing

    def _begin_idling(self) -> None:
        unsent = self._transport.get_write_buffer_size()
        self._idle = self._loop.call_later(self._idle_timeout_s, self._idled, unsent)

    def _idled(self, unsent_before: int) -> None:
        if self._transport.get_write_buffer_size() < unsent_before:
            self._begin_idling()  # the client is still reading the last response
        else:
            self.close()

    def tasks(self) -> Iterable[asyncio.Task[None]]:
        """See ``Accepted``."""
        return self._tasks

    def shut_down(self) -> None:
        """See ``Accepted``."""
        self._last = True
        if self._http.our_state not in (h11.SEND_RESPONSE, h11.SEND_BODY):
            self._close_when_sent()

    def _close_when_sent(self) -> None:
        """Close once everything is sent."""
        self._discards_input = True
        if not self._transport.is_closing():
            self._transport.close()

    def close(self) -> None:
        """See ``Accepted``."""
        self._discards_input = True
        self._transport.abort()

    def _abandon(self) -> None:
        self._discards_input = True
        self._drop_body()
        for task in self._tasks:
            task.cancel()


@lru_cache(maxsize=16)  # Most responses have the same headers, which h11 is slow to validate.
def _response_head(status: int, fields: tuple[tuple[bytes, bytes], ...]) -> h11.Response:
    return h11.Response(status_code=status, headers=list(fields), reason=responses.get(status, ""))


def _set_options(endpoint: socket.socket, limits: Limits) -> None:
    set_socket_option(endpoint, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    # HTTP/1.1 has no pings, and a host that vanished would keep a quiet stream open.
    set_socket_option(endpoint, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    if limits.keepalive_s:
        interval_s = math.ceil(limits.keepalive_timeout_s / _KEEPALIVE_PROBES)
        set_keepalive_times(endpoint, math.ceil(limits.keepalive_s), interval_s, _KEEPALIVE_PROBES)
