"""One TCP or TLS connection of a syslog sender.

It stops reading while its messages wait to be stored, which slows the sender down. Messages that
were read are stored even if the sender has disconnected.

While its socket has a backlog, the connection reads by itself, in its turn of the time budget. The
event loop would read from all such sockets at once. An overloaded node would then have to choose
between large reads, which wait in its memory, and small reads, which cost more for each message.
"""

import asyncio
import os
import select
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import cast

from millstream.transport.connection import shared_buffer
from millstream_protocol.errors import ServiceError
from millstream_server.logs.ingestion.syslog.framing import (
    MESSAGE_BYTES_MAX,
    NotSyslogError,
    SyslogFramer,
)
from millstream_server.logs.ingestion.syslog.intake import (
    ReceivedMessages,
    SyslogIntake,
    stays_quiet,
)
from millstream_server.logs.ingestion.syslog.tls_session import TlsSession
from millstream_server.runtime.network.addresses import client_host
from millstream_server.runtime.rpc.refused_peers import OnRefused
from millstream_server.runtime.system.platform import set_keepalive_times, set_socket_option
from millstream_server.runtime.transport.certificate_expiry import EXPIRED, CertificateExpiry
from millstream_server.runtime.transport.client_tasks import yield_time_slice
from millstream_server.runtime.transport.connection_limiter import ConnectionLimiter
from millstream_server.runtime.transport.listener import HANDSHAKE_S, TlsContext, failure_reason
from millstream_server.runtime.transport.peers import address_of
from millstream_server.runtime.transport.time_budget import TimeBudget

_READ_BYTES = 64 * 1024
# The event loop of an overloaded node reads less, because that input has to wait for a turn.
_OVERLOADED_READ_BYTES = 16 * 1024
# A generous estimate of the CPU time for storing input, assuming short messages.
_EXPECTED_S_PER_BYTE = 1.5e-7
_KEEPALIVE_IDLE_S = 60
_KEEPALIVE_INTERVAL_S = 10
_KEEPALIVE_PROBES = 6


class SyslogConnection(asyncio.BufferedProtocol):
    """Calls ``on_made`` when it is established. The port then runs ``serve``, or calls ``drop``."""

    def __init__(
        self,
        intake: SyslogIntake,
        budget: TimeBudget,
        tls: TlsContext | None,
        handshakes: ConnectionLimiter,
        on_made: Callable[["SyslogConnection"], None],
        on_refused: OnRefused,
    ) -> None:
        self._tls = None if tls is None else TlsSession(tls())
        self._handshakes = handshakes
        self._handshake: asyncio.TimerHandle | None = None
        self._has_announced_close = False
        self._intake = intake
        self._budget = budget
        self._on_made = on_made
        self._on_refused = on_refused
        self._loop = asyncio.get_running_loop()
        self._buffer = shared_buffer(self._loop)
        self._framer = SyslogFramer()
        self._joiner = intake.new_joiner()
        self._is_quiet = False
        self._transport: asyncio.Transport
        self._peer = ""
        self._expiry: CertificateExpiry | None = None
        self._arrived = asyncio.Event()
        self._arrival_ms = 0
        self._idle_since_s: float | None = None
        self._is_paused = False
        self._has_ended = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Enable keepalive. With TLS, the connection is established only after the handshake."""
        self._transport = cast("asyncio.Transport", transport)
        self._peer = address_of(transport.get_extra_info("peername"))
        # The node never writes, so only keepalive detects that a host has vanished.
        endpoint = transport.get_extra_info("socket")
        set_socket_option(endpoint, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        set_keepalive_times(endpoint, _KEEPALIVE_IDLE_S, _KEEPALIVE_INTERVAL_S, _KEEPALIVE_PROBES)
        if self._tls is not None:
            late = "TLS: the handshake timed out"
            self._handshake = self._loop.call_later(HANDSHAKE_S, self.drop, late)
            self._handshakes.add(self, self._peer, self.close)
        else:
            self._on_made(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer for the next read, which is smaller while the node is overloaded."""
        return self._buffer[: self._read_bytes]

    @property
    def _read_bytes(self) -> int:
        return _OVERLOADED_READ_BYTES if self._budget.behind else _READ_BYTES

    def buffer_updated(self, nbytes: int) -> None:
        """Pass the input to the framer, and pause reading if too much of it waits to be stored."""
        if self._has_ended:
            return
        if self._tls is None:
            self._framer.feed(self._buffer[:nbytes])
        else:
            self._decrypt(self._tls, self._buffer[:nbytes])
        self._arrival_ms = self._intake.now_ms()
        self._idle_since_s = None
        self._is_quiet = self._has_ended
        self._arrived.set()
        if self._framer.buffered_bytes >= self._read_bytes and not self._has_ended:
            self._is_paused = True
            self._transport.pause_reading()

    def _decrypt(self, tls: TlsSession, data: memoryview) -> None:
        problem = ""
        try:
            for plaintext in tls.decrypt(data):
                self._framer.feed(plaintext)
        except ssl.SSLError as error:
            problem = f"TLS: {failure_reason(error)}"
        output = tls.take_output()
        if output and not self._has_announced_close:
            self._transport.write(output)
        if self._handshake is not None and tls.is_established:
            self._end_handshake()
            if tls.certificate:
                self._expiry = CertificateExpiry(
                    tls.certificate, self.announce_close, lambda: self.drop(EXPIRED)
                )
                self._expiry.start()
            if not self._has_ended:
                self._on_made(self)
        if problem:
            self.drop(problem)
        elif tls.has_ended:
            self.close()

    def _end_handshake(self) -> None:
        if self._handshake is not None:
            self._handshake.cancel()
            self._handshake = None
            self._handshakes.remove(self)

    def pause_writing(self) -> None:
        """Drop the connection, because the node writes only TLS messages and never buffers them."""
        self.drop("TLS: the sender does not read the responses to its handshakes")

    def connection_lost(self, exc: Exception | None) -> None:
        """Note the end of the input. ``serve`` still stores the messages that were read."""
        self._has_ended = True
        self._is_quiet = True
        self._end_handshake()
        self._framer.end()
        self._arrived.set()
        if self._expiry is not None:
            self._expiry.cancel()

    @property
    def idle_s(self) -> float:
        """How long the connection has waited for input."""
        return 0.0 if self._idle_since_s is None else self._loop.time() - self._idle_since_s

    def has_unread_input(self) -> bool:
        """Return True if the socket holds input that a busy event loop has not noticed yet."""
        if self._transport.is_closing():
            return False
        poll = select.poll()
        poll.register(self._descriptor(), select.POLLIN)
        return bool(poll.poll(0))

    def announce_close(self) -> None:
        """Close the unused direction. A sender such as rsyslog checks for this before it
        writes, and then keeps its messages for a new connection."""
        self._has_announced_close = True
        if not self._transport.is_closing():
            with suppress(OSError):  # the sender is gone
                self._transport.write_eof()

    def close(self) -> None:
        """Close the connection. ``serve`` still stores the messages that were read."""
        if not self._has_ended:
            self.connection_lost(None)
            self._transport.abort()

    def drop(self, reason: str) -> None:
        """Report why the connection is closed, and close it."""
        if not self._has_ended:
            self._on_refused(self._peer, f"syslog: {reason}")
        self.close()

    async def serve(self) -> None:
        """Store the messages, until the connection is closed and none is left."""
        caller = self._intake.caller_at(self._peer)
        try:
            caller.account.connect(self._peer)
            while True:
                await self._wait_for_turn()
                if self._is_paused:
                    self._read_backlog()
                while await self._intake.store_batch(
                    caller, self._take, self._joiner, is_quiet=self._is_quiet
                ):
                    pass
                if self._has_ended:
                    return
                if not self._is_paused:
                    await self._wait_for_input()
        except (NotSyslogError, ServiceError) as error:
            self._on_refused(self._peer, f"syslog: {error}")
        finally:
            self.close()
            self._intake.disconnected(self._peer)

    async def _wait_for_turn(self) -> None:
        """Let the clients that need less time go first, if the node is overloaded."""
        if self._budget.behind or self._budget.time_is_up():
            size = _READ_BYTES if self._is_paused else self._framer.buffered_bytes
            await yield_time_slice(expected_s=_EXPECTED_S_PER_BYTE * size)

    def _read_backlog(self) -> None:
        """Read from the paused socket. If it has no input, let the event loop watch it again, which
        also detects that the sender has disconnected."""
        if self._transport.is_closing():
            self._is_paused = False
            return
        try:
            size = os.readv(self._descriptor(), [self._buffer[:_READ_BYTES]])
        except OSError:
            size = 0
        if size:
            self.buffer_updated(size)
        else:
            self._is_paused = False
            self._transport.resume_reading()

    def _descriptor(self) -> int:
        return cast("int", self._transport.get_extra_info("socket").fileno())

    async def _wait_for_input(self) -> None:
        self._arrived.clear()
        self._idle_since_s = self._loop.time()
        if await stays_quiet(self._arrived, self._joiner):
            self._is_quiet = not self.has_unread_input()

    def _take(self, count_max: int, bytes_max: int) -> ReceivedMessages:
        framer = self._framer
        before = framer.oversized
        texts = framer.take_many(count_max, bytes_max)
        if framer.oversized > before:
            reason = f"a message exceeds {MESSAGE_BYTES_MAX} bytes"
            count = framer.oversized - before
            self._intake.reports.note_drop("too_large", client_host(self._peer), count, reason)
        return texts, [self._arrival_ms] * len(texts)
