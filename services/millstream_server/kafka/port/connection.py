"""One connection: begins its requests one after another, and sends their responses in order.

A request begins when the previous request has its response or allows pipelining, and when the
node's time budget permits. While a whole request waits, little more is read, so TCP slows down a
client that sends too fast or reads too slowly.
"""

import asyncio
import fcntl
import socket
import termios
from array import array
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Protocol, cast

import structlog

from millstream.transport.connection import shared_buffer
from millstream_protocol.errors import ServiceError
from millstream_server.kafka.port.backlog import Backlog, ReconnectPauses
from millstream_server.kafka.port.exchange import DirectRoute, Exchange
from millstream_server.kafka.port.frames import Frames
from millstream_server.kafka.port.gate import Gate
from millstream_server.kafka.port.limits import Limits
from millstream_server.kafka.port.meter import Meter
from millstream_server.kafka.port.request_memory import RequestMemory
from millstream_server.kafka.port.routes import Routes
from millstream_server.kafka.port.session import Session
from millstream_server.kafka.protocol.encoding.api import REQUEST_HEAD
from millstream_server.kafka.protocol.encoding.wire import MalformedRequestError, Pieces
from millstream_server.kafka.protocol.messages import (
    consumer_group_heartbeat,
    heartbeat,
    join_group,
    produce,
    sasl_authenticate,
    sasl_handshake,
    share_group_heartbeat,
    sync_group,
)
from millstream_server.kafka.protocol.route import Call, ClientConnection
from millstream_server.runtime.network.tls_principals import PrincipalMapping
from millstream_server.runtime.rpc.callers import Caller, Login
from millstream_server.runtime.rpc.listener_policy import ListenerPolicy
from millstream_server.runtime.system.platform import set_socket_option
from millstream_server.runtime.system.soon import Soon
from millstream_server.runtime.transport.certificate_expiry import (
    EXPIRED,
    GRACE_S,
    CertificateExpiry,
)
from millstream_server.runtime.transport.peers import address_of, identity_of
from millstream_server.runtime.transport.pending_logins import CLOSED
from millstream_server.runtime.transport.read_scheduler import SMALL_READ_BYTES
from millstream_server.runtime.transport.time_budget import TimeBudget
from millstream_server.security.serving.guard import Guard

_log = structlog.get_logger()
# uvloop's TLS drops its buffer if a client closes while reading is paused, as a producer with
# acks=0 may do. So this much is read ahead over TLS, unless the client waits for responses.
_TLS_READ_AHEAD_BYTES = 1024 * 1024
# A group rebalances if these requests are late. Clients send them on a connection of their own.
_URGENT_KEYS = frozenset(
    module.API.key
    for module in (
        heartbeat,
        consumer_group_heartbeat,
        share_group_heartbeat,
        join_group,
        sync_group,
    )
)
# The time that a client gets to read its last responses, if it is still sending requests.
_LINGER_S = 1.0
# Pieces that are smaller on average are cheaper to join than to send one by one.
_PIECE_BYTES_MIN = 2048
# Up to this many bytes of responses wait for the end of the event loop iteration. They then share a
# write, and the system calls of all connections do not interrupt the work on the other responses.
_DEFERRED_BYTES_MAX = 4096
# A connection's requests count against the memory limits only if their total size is at least this.
# A smaller amount is negligible compared with the memory that the connection itself uses.
_COUNTED_BYTES_MIN = 1024
# An estimate of the CPU time for the requests that have arrived, assuming that they are small. On
# an overloaded node, a connection with a single request thus runs before those with a backlog.
_EXPECTED_S_PER_BYTE = 4e-7


class Port(Protocol):
    """The state that the connections of a port share."""

    listener: ListenerPolicy
    limits: Limits
    budget: TimeBudget
    soon: Soon
    request_memory: RequestMemory
    reconnect_pauses: ReconnectPauses
    routes: Routes
    guard: Guard | None
    # The sum of the connections' ``held_bytes``, which they keep up to date.
    held_bytes: int
    # Logs and counts why a client's connection is closed; takes its address and the reason.
    on_refused: Callable[[str, str], None]

    def admit(self, connection: "Connection") -> None:
        """Keep a new connection, or drop it."""

    def note_login(self, connection: "Connection") -> None:
        """Stop counting a connection among those that must still log in."""

    def forget(self, connection: "Connection") -> None:
        """Remove a connection that has closed."""

    def drop_largest(self) -> None:
        """Drop the connection that holds the most bytes."""


class Connection(asyncio.BufferedProtocol):
    """Implements ``ExchangeConnection``, and the ``Client`` of a ``Session``."""

    def __init__(self, port: Port) -> None:
        self._port = port
        self._loop = asyncio.get_running_loop()
        self.share = port.budget.new_share()
        self._urgent = False
        self._meter = Meter(port.guard.accounts, self.ask_for_turn) if port.guard else None
        guard = port.guard
        self._gate = Gate(guard.authorizer) if guard and guard.authorizer.is_on else None
        self._buffer = shared_buffer(self._loop)
        self._small_buffer = self._buffer[:SMALL_READ_BYTES]
        self._backlog = Backlog(self._loop.time())
        # Whether the client waits for the responses to its Produce requests; None before the first.
        self._acknowledged: bool | None = None
        # True while a request that takes several reads is arriving.
        self._growing = False
        self._frames = Frames(port.limits.request_bytes_max)
        self._handlers: dict[DirectRoute, Callable[[Any, Exchange], None]] = {}
        # The requests whose responses are not sent yet, oldest first.
        self._exchanges: deque[Exchange] = deque()
        # The request that the next request waits for.
        self._current: Exchange | None = None
        # The responses that have not been passed to the transport yet.
        self._unwritten: Pieces = []
        self._unwritten_bytes = 0
        self.held_bytes = 0
        self._unsent_bytes = 0
        self._active_s = self._loop.time()
        # True while a whole request has arrived and not begun.
        self._waiting = False
        self._reading = True
        self._writing = True
        # True while requests are being begun, or are about to be.
        self._has_turn = False
        # True until the reconnect pause of the client's host is over.
        self._held_back = False
        # True if the connection is being closed because of its backlog.
        self._fell_behind = False
        self._client_left = False
        self._closing = False
        self._closed = False
        self.on_closed: Callable[[ClientConnection], None] | None = None
        self._session: Session | None = None
        # The session, while it must see each request first: before a login and during one.
        self._screen: Session | None = None
        #: True until a client that cannot be served without SASL has logged in.
        self.must_log_in = False
        self._login_timer: asyncio.TimerHandle | None = None
        self._expiry: CertificateExpiry | None = None
        # False while only the messages of a login are served. They belong to no user's quota, and
        # raw SASL frames have no API key.
        self._is_metered = True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin to serve a new client."""
        self._transport = cast("asyncio.Transport", transport)
        self._address = transport.get_extra_info("peername") or ("", 0)
        guard = self._port.guard
        mapping = PrincipalMapping() if guard is None else guard.config.principal_mapping
        certificate = transport.get_extra_info("peercert")
        principal, problem = mapping.apply(identity_of(certificate))
        listener = self._port.listener
        self._caller = Caller(
            principal, address_of(self._address), certificate_problem=problem, listener=listener
        )
        self._has_tls = self._reads_far_ahead = transport.get_extra_info("ssl_object") is not None
        if (endpoint := transport.get_extra_info("socket")) is not None:
            set_socket_option(endpoint, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if pause_s := self._port.reconnect_pauses.left_s(self._address[0], self._loop.time()):
            self._held_back = True
            self._loop.call_later(pause_s, self._pause_ended)
        if guard is not None and listener.authentication_mode != "off":
            self._open_session(guard)
        self._port.admit(self)
        if certificate and self._session is not None and not self._closed:
            self._expiry = CertificateExpiry(
                certificate, lambda: self.refuse(EXPIRED), self._abort_after_writes
            )
            self._expiry.start()

    @property
    def peer(self) -> str:
        """The client's address."""
        return self._caller.address

    def _open_session(self, guard: Guard) -> None:
        self._session = self._screen = session = Session(guard.authenticator, self._caller, self)
        routes = self._port.routes.by_key
        limits = self._port.limits
        self._handlers[routes[sasl_handshake.API.key]] = session.handshake
        self._handlers[routes[sasl_authenticate.API.key]] = session.authenticate
        if self._port.listener.authentication_mode == "required" and not self._caller.principal:
            self.must_log_in = True
            self._reads_far_ahead = False
            self._is_metered = False
            self._frames.set_limits(limits.login_request_bytes_max, login=True)
            reason = f"the client did not log in within {limits.login_ms_max} ms"
            self._login_timer = self._loop.call_later(limits.login_ms_max / 1000, self.drop, reason)

    def begin_login(self, *, raw: bool) -> None:
        """Pass every frame to the session first. With ``raw``, frames have no request header."""
        self._screen = self._session
        self._is_metered = False
        if raw:
            self._frames.set_limits(self._port.limits.login_request_bytes_max, login=True, raw=True)

    def complete_login(self, login: Login | None) -> None:
        """Serve the next requests as this user, or anonymously."""
        port = self._port
        assert port.guard is not None
        self._screen = None
        self._is_metered = True
        self._frames.set_limits(port.limits.request_bytes_max)
        if self._login_timer is not None:
            self._login_timer.cancel()
            self._login_timer = None
            self.must_log_in = False
            self._reads_far_ahead = self._has_tls
            port.note_login(self)
        if login is not None and not self._closed:
            self._caller = self._caller.logged_in(login)
            port.guard.watch(self._caller, self._lose_access)

    def _lose_access(self, error: ServiceError) -> None:
        self.refuse(error.message)
        self._loop.call_later(GRACE_S, self._abort_after_writes)

    def _abort_after_writes(self) -> None:
        """Cancel the requests that delay the closing, unless one of them is a Produce. Its batch
        may be stored already, and a client without the response would send it again."""
        if any(exchange.api is produce.API for exchange in self._exchanges):
            self._loop.call_later(GRACE_S, self._abort_after_writes)
        elif self._exchanges or not self._writing:
            self.abort()

    def _pause_ended(self) -> None:
        self._held_back = False
        self.ask_for_turn()

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer into which the transport reads."""
        if self._closing or self._reads_far_ahead:
            return self._buffer
        missing_bytes = self._frames.next_bytes - self._frames.held_bytes
        return (
            self._buffer[: SMALL_READ_BYTES + missing_bytes]
            if missing_bytes > 0
            else self._small_buffer
        )

    def buffer_updated(self, nbytes: int) -> None:
        """Take the bytes that the transport has read."""
        if self._closing:
            return
        self._frames.feed(self._buffer[:nbytes].tobytes())
        if self._has_turn or self._port.budget.behind:
            self._take_stock()
        else:
            self.share.run(self._take_turn)

    def pause_writing(self) -> None:
        """Note that the transport's write buffer is full."""
        self._writing = False

    def resume_writing(self) -> None:
        """Continue once the write buffer has drained."""
        self._writing = True
        self.ask_for_turn()

    def connection_lost(self, exc: Exception | None) -> None:
        """End the connection. Requests that have arrived are still served: a
        producer with acks=0 closes as soon as it has sent."""
        if exc is None and self._waiting and not self._closing:
            self._client_left = True
            self.resume_writing()
        else:
            self._end()

    def _end(self) -> None:
        if self._closed:
            return
        self._closing = self._closed = True
        self._port.forget(self)
        if self._meter is not None:
            self._meter.close()
            self._meter = None
        if self._login_timer is not None:
            self._login_timer.cancel()
        if self._expiry is not None:
            self._expiry.cancel()
        if self._port.guard is not None:
            self._port.guard.unwatch(self._lose_access)
        while self._exchanges:
            if (abandon := self._exchanges.popleft().on_abandoned) is not None:
                abandon()
        self._current = None
        if self.on_closed is not None:
            self.on_closed(self)
        self._frames.clear()  # only the cycle collector frees the connection itself
        if self.must_log_in:
            self._transport = CLOSED

    # Requests

    def ask_for_turn(self) -> None:
        """Schedule the next requests. They do not begin immediately, because a response may be set
        in the middle of a replica's work."""
        if not self._has_turn:
            self._has_turn = True
            expected_s = _EXPECTED_S_PER_BYTE * self._frames.held_bytes
            self.share.run_soon(self._take_turn, expected_s)

    def _take_turn(self) -> None:
        self._has_turn = True
        frames = self._frames
        meter = self._meter
        while frames.has_request and self._free():
            if (
                meter
                and meter.accounts.active
                and self._is_metered
                and meter.mutes(frames.next_key(), self._caller)
            ):
                break
            self._begin(frames.take_request())
            if frames.has_request and self._port.budget.time_is_up():
                break
        self._has_turn = False
        self._take_stock()

    def _take_stock(self) -> None:
        """Arrange for the next request to begin, and decide whether to read more."""
        frames = self._frames
        self._active_s = self._loop.time()
        if frames.problem:
            if self._screen is not None and not (self._closing or self._exchanges):
                self._write_responses()
                head = frames.peek(REQUEST_HEAD.size)
                self._transport.write(self._screen.response_to_oversized(head, frames.problem))
            self.refuse(frames.problem)
        if self._closing:
            return
        self._waiting = waiting = frames.has_request
        if waiting:
            if not (self._urgent or self._screen) and frames.next_key() in _URGENT_KEYS:
                self._urgent, self.share = True, self._port.budget.new_share(urgent=True)
            if self._free():
                self.ask_for_turn()
            else:
                self._notify_next_waiting()
        begun_bytes = 0 if self._current is None else self._current.request_bytes
        self._growing = not waiting and frames.held_bytes >= SMALL_READ_BYTES
        if self.held_bytes or frames.held_bytes + begun_bytes >= _COUNTED_BYTES_MIN:
            self._count_held()
        if self._client_left:
            if not waiting:
                self._end()
        elif not self._closing:
            if not waiting:
                reading = not self._growing or self._port.request_memory.may_grow(self)
            elif self._reads_far_ahead:
                reading = frames.held_bytes < _TLS_READ_AHEAD_BYTES
            else:
                # Pausing costs system calls, and is useless if the client now waits for a response.
                reading = frames.held_bytes < SMALL_READ_BYTES and (
                    frames.held_bytes == frames.next_bytes or not self._port.budget.behind
                )
            if reading != self._reading:
                self._set_reading(reading)

    def _free(self) -> bool:
        return (
            self._current is None
            and self._writing
            and not (self._meter and self._meter.muted)
            and not (self._held_back or self._closing)
            and len(self._exchanges) < self._port.limits.unanswered_max
        )

    def _set_reading(self, reading: bool) -> None:
        if reading and not self._reading:
            self._transport.resume_reading()
        elif self._reading and not reading:
            self._transport.pause_reading()
        self._reading = reading

    def _notify_next_waiting(self) -> None:
        if self._current is not None and self._current.on_next_waiting is not None:
            self._current.on_next_waiting()

    def _passes(self, session: Session, data: memoryview) -> bool:
        """Return True if a frame is a request that the client may send at this point."""
        if not session.is_raw:
            return session.admits(int.from_bytes(data[:2]))
        call = Call(0, "", self._caller)
        self._current = exchange = Exchange(self, sasl_authenticate.API, 0, call, len(data))
        self._exchanges.append(exchange)
        session.authenticate(sasl_authenticate.SaslAuthenticateRequest(bytes(data)), exchange)
        return False

    def _begin(self, data: memoryview) -> None:
        if self._screen is not None and not self._passes(self._screen, data):
            return
        try:
            route, version, correlation_id, client_id, request = self._port.routes.read(data)
        except MalformedRequestError as error:
            self.refuse(str(error))
            return
        self._backlog.requests += 1
        self._backlog.bytes += len(data)
        if route.api is produce.API and self._acknowledged is not False:
            self._acknowledged = request.acks != 0
            self._reads_far_ahead = self._has_tls and not self._acknowledged
        call = Call(version, client_id, self._caller)
        if self._meter and self._meter.accounts.active and self._is_metered:
            try:
                call.caller = self._meter.begin(route.api.key, call.caller, client_id, len(data))
            except ServiceError as error:
                self.refuse(error.message)
                return
        self._current = exchange = Exchange(self, route.api, correlation_id, call, len(data))
        self._exchanges.append(exchange)
        handler = self._handlers.get(route)
        if handler is None:
            handler = self._handlers[route] = route.new_handler()
        if self._gate is None:
            exchange.run(handler, request, exchange)
        else:
            exchange.run(self._gate.begin, route, handler, request, exchange)

    def let_next_begin(self, exchange: Exchange) -> None:
        """Let the next request begin without waiting for this request's response."""
        if self._current is exchange:
            self._current = None
        if self._waiting and not self._has_turn:
            self.ask_for_turn()

    # Responses

    def answered(self) -> None:
        """Send the responses that are next in order.
        A response that is queued behind others blocks the next request, so large responses do not
        pile up."""
        exchanges = self._exchanges
        while exchanges and (response := exchanges[0].response) is not None:
            if exchanges.popleft() is self._current:
                self._current = None
            if self._waiting:
                self.ask_for_turn()
            if response:
                self._unwritten += response
                self._unwritten_bytes += int.from_bytes(response[0][:4])
        if self._unwritten_bytes > _DEFERRED_BYTES_MAX:
            self._write_and_count()
        else:
            self._port.soon.add(self._write_and_count)
        if self._closing and not exchanges and not self._closed:
            self._hang_up()

    def _write_responses(self) -> None:
        pieces, size = self._unwritten, self._unwritten_bytes
        self._unwritten, self._unwritten_bytes = [], 0
        transport = self._transport
        if not pieces or self._client_left or transport.is_closing():
            return
        if size < _PIECE_BYTES_MIN * len(pieces):
            transport.write(b"".join(pieces))
        else:
            transport.writelines(pieces)

    def _write_and_count(self) -> None:
        self._write_responses()
        self._active_s = self._loop.time()
        if self.held_bytes or not self._writing:
            self._count_held()

    def answer_and_continue(self, exchange: Exchange, response: object | None) -> None:
        """Set a response. If the time budget allows it, begin the next requests in this call."""
        continues = self._waiting and not (self._has_turn or self._port.budget.time_is_up())
        self._has_turn |= continues
        exchange.answer(response)
        if continues:
            self._take_turn()

    # Limits

    @property
    def short_of_memory(self) -> bool:
        """True if responses should be as small as they can be."""
        return 2 * self._port.held_bytes > self._port.limits.held_bytes_max

    def _count_held(self) -> None:
        if self._closed:
            return
        self._unsent_bytes = 0 if self._writing else self._transport.get_write_buffer_size()
        requests = self._frames.held_bytes
        if self._current is not None:
            requests += self._current.request_bytes
        if requests < _COUNTED_BYTES_MIN:
            requests = 0
        held = requests + self._unsent_bytes
        port = self._port
        port.request_memory.note(self, requests, growing=self._growing)
        if more := held - self.held_bytes:
            self.held_bytes = held
            port.held_bytes += more
            if port.held_bytes > port.limits.held_bytes_max:
                port.drop_largest()

    def check_progress(self, now_s: float) -> None:
        """Close the connection if it has been idle or stuck for too long."""
        limits = self._port.limits
        unsent_before = self._unsent_bytes
        self._count_held()
        if self._unsent_bytes < unsent_before:
            self._active_s = now_s
        quiet_ms = 1000 * (now_s - self._active_s)
        stalled = quiet_ms > limits.stall_ms_max
        if stalled and not self._writing:
            self.drop(f"the client has not read its responses for {limits.stall_ms_max} ms")
        elif stalled and self._reading and not self._waiting and self._frames.held_bytes:
            self.drop(f"the rest of a request did not arrive within {limits.stall_ms_max} ms")
        elif self._meter and self._meter.has_throttled():
            self._backlog.sample(0, now_s)  # the client is not idle, and the node is not behind
        elif quiet_ms > limits.idle_ms_max and self._reading and not self._exchanges:
            _log.info("idle connection closed", peer=self.peer)
            self.abort()
        elif self._acknowledged and not (self._closing or self._client_left):
            self._check_backlog(now_s)

    def _check_backlog(self, now_s: float) -> None:
        limit_ms = self._port.limits.backlog_ms_max
        queued_bytes = 0 if self._reading else self._frames.held_bytes
        if self._exchanges or self._waiting:
            queued_bytes += self._unread_bytes()
        if 1000 * self._backlog.sample(queued_bytes, now_s) > limit_ms:
            self._fell_behind = True
            self.refuse(
                f"the node has been behind with this producer's requests for {limit_ms} ms; the "
                "producer will send the unanswered ones again, in larger batches"
            )

    def _unread_bytes(self) -> int:
        """The number of bytes that are waiting in the socket."""
        size = array("i", [0])
        if (endpoint := self._transport.get_extra_info("socket")) is not None:
            with suppress(OSError, ValueError):  # the socket is closed
                fcntl.ioctl(endpoint.fileno(), termios.FIONREAD, size)
        return size[0]

    # Closing

    def shut_down(self) -> None:
        """Begin no more requests, and close once the requests in progress have their responses."""
        if self._client_left:
            self._end()
        elif not self._closing:
            self._closing = True
            if self._exchanges:
                self._notify_next_waiting()
            else:
                self._hang_up()

    def _hang_up(self) -> None:
        """Close after the responses. Closing a socket with unread input resets the connection, and
        a client that then misses a response would send a stored batch again."""
        self._write_responses()
        transport = self._transport
        if self._fell_behind:
            self._port.reconnect_pauses.begin(self._address[0], self._loop.time())
        if transport.is_closing() or not (self._waiting or self._unread_bytes()):
            transport.close()
            return
        self._set_reading(True)  # the input is discarded
        if transport.can_write_eof():
            with suppress(OSError):  # the client is gone
                transport.write_eof()
        self._loop.call_later(_LINGER_S, transport.close)

    def refuse(self, reason: str) -> None:
        """Log the reason, stop reading, and close after the pending responses."""
        if not self._closing:
            self._port.on_refused(self.peer, reason)
            self.shut_down()

    def drop(self, reason: str) -> None:
        """Log the reason, and close at once."""
        self.refuse(reason)
        self.abort()

    def abort(self) -> None:
        """Close at once."""
        if not self._closed:
            self._write_responses()
            self._transport.abort()
            self._end()
