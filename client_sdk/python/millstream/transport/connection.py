"""The parts of an HTTP/2 connection on asyncio that the client and the server share."""

import asyncio
import socket
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import cast
from weakref import WeakKeyDictionary

from millstream.transport.floods import Floods
from millstream.transport.frame_reader import FrameReader
from millstream.transport.frames import (
    ACK,
    CONTINUATION,
    END_HEADERS,
    END_STREAM,
    FIRST_FRAME_MAX,
    FIRST_WINDOW,
    GOAWAY,
    HEADERS,
    INITIAL_WINDOW_SIZE,
    MAX_FRAME_SIZE,
    PING,
    PRIORITY,
    PUSH_PROMISE,
    RST_STREAM,
    SETTINGS,
    WINDOW_UPDATE,
    WITH_PRIORITY,
    ConnectionFault,
    ErrorCode,
    StreamFault,
    frame,
    goaway,
    read_goaway,
    read_number,
    read_settings,
    reset_stream,
    window_update,
    without_padding,
)
from millstream.transport.header_fields import (
    FEWER_GROUPS,
    HEADER_LIST_BYTES_MAX,
    FieldDecoder,
    Fields,
)
from millstream.transport.messages import Decompress, gunzip
from millstream.transport.outbox import Outbox, Part
from millstream.transport.stream import Stream
from millstream.transport.windows import ConnectionWindow, HeldBytes

# The largest DATA frame that is accepted. It may be larger than the read buffer. Other frames are
# limited to ``FIRST_FRAME_MAX`` bytes.
FRAME_BYTES_MAX = 1024 * 1024
STREAM_WINDOW_BYTES = 1024 * 1024
# The size of the read buffer, which all connections of an event loop share. A message with one
# batch of the default size fits.
_READ_BYTES = 288 * 1024
# The most bytes of large messages that are written in one event loop iteration. This limits how
# long a small message waits behind them.
_BULK_BYTES = 288 * 1024
# Parts that are smaller on average are cheaper to join than to pass to the transport as a list.
_PART_BYTES_MIN = 16 * 1024
# Writing pauses when the transport has buffered more than this, and resumes below a quarter of it.
_BUFFERED_BYTES_MAX = 128 * 1024
# The kernel reports a socket as writable only when less than this waits to be sent.
_UNSENT_BYTES_MAX = 64 * 1024
# The limit on queued control frames for a peer that triggers them but does not read them.
_UNREAD_CONTROL_BYTES_MAX = 1024 * 1024
# The limit on an encoded header block, summed over its HEADERS and CONTINUATION frames.
_BLOCK_BYTES_MAX = 2 * HEADER_LIST_BYTES_MAX
_ABANDONED_MAX = 1_000
# How long a peer that violated the protocol has to read the GOAWAY frame with the reason.
_GOAWAY_LINGER_S = 1.0
_KEEPALIVE_PING = b"keepaliv"
_buffers: WeakKeyDictionary[asyncio.AbstractEventLoop, memoryview] = WeakKeyDictionary()


def shared_buffer(loop: asyncio.AbstractEventLoop) -> memoryview:
    """Return the event loop's read buffer. Its connections read one at a time, so they can share
    it."""
    if loop not in _buffers:
        _buffers[loop] = memoryview(bytearray(_READ_BYTES))
    return _buffers[loop]


@dataclass(frozen=True, slots=True)
class Limits:
    """The size limits, encodings and keepalive settings of one side of a connection."""

    message_bytes_max: int = 4 * 1024 * 1024
    # The methods, by path, that have another limit than ``message_bytes_max``.
    message_bytes_max_by_method: Mapping[str, int] = field(default_factory=dict)
    # The values of ``grpc-encoding`` that a server accepts, in addition to ``identity``.
    encodings: Mapping[bytes, Decompress] = field(
        default_factory=lambda: {b"gzip": gunzip, b"deflate": gunzip}
    )
    # How many bytes the peer may send on a stream before the application reads them.
    stream_window: int = STREAM_WINDOW_BYTES
    # How many bytes a connection may buffer. Beyond this, only its oldest incomplete message may
    # continue to arrive.
    connection_bytes: int = 16 * 1024 * 1024
    # A peer is pinged after it has been silent for ``keepalive_s`` (0 disables this), and must
    # respond within ``keepalive_timeout_s``.
    keepalive_s: float = 0.0
    keepalive_timeout_s: float = 20.0

    def request_bytes_max(self, path: str) -> int:
        """Return the size limit of a message or an HTTP body that is sent to this path."""
        return self.message_bytes_max_by_method.get(path.partition("?")[0], self.message_bytes_max)


class Connection(asyncio.BufferedProtocol):
    """Receives and sends frames. ``ServerConnection`` and ``ClientConnection`` add the behaviour of
    each side."""

    def __init__(self, limits: Limits, held: HeldBytes) -> None:
        self.limits = limits
        self.loop = asyncio.get_running_loop()
        self.streams: dict[int, Stream] = {}
        self.outbox = Outbox(self._wake, self._write)
        self.window = ConnectionWindow(limits.connection_bytes, held, self._send_window_update)
        # The initial send window of new streams, from the peer's settings.
        self.peer_stream_window = FIRST_WINDOW
        self.transport: asyncio.Transport | None = None
        # The reason why the connection was closed; empty while it is open.
        self.ended = ""
        self._reader = FrameReader(FRAME_BYTES_MAX, FIRST_FRAME_MAX)
        self.listeners = self._reader.listeners
        self._decoder = FieldDecoder()
        self._buffer = shared_buffer(self.loop)
        self._kept = 0
        # Streams that were closed locally while the peer may still send on them, newest last.
        self._abandoned: dict[int, None] = {}
        self._abandoned_max = _ABANDONED_MAX
        # An incomplete header block: its stream id, its END_STREAM flag and its bytes so far.
        self._block: tuple[int, bool, bytearray] | None = None
        self._settings_seen = False
        self._flushing = False
        self._bulk_bytes = _BULK_BYTES
        self._floods = Floods(self.loop.time())
        self._received_s = self.loop.time()
        self._keepalive: asyncio.TimerHandle | None = None

    # Callbacks from asyncio

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Adopt the transport, and set its write limits and socket options."""
        self.transport = transport = cast("asyncio.Transport", transport)
        self._reset_write_limits()
        endpoint = transport.get_extra_info("socket")
        if endpoint is not None and endpoint.family in (socket.AF_INET, socket.AF_INET6):
            _set_options(endpoint)
        self.outbox.control(self._greeting())
        self.window.replenish()
        if self.limits.keepalive_s:
            self._keepalive = self.loop.call_later(self.limits.keepalive_s, self._ping_if_silent)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the space for the next read, after any bytes kept from the last one."""
        kept = self._reader.kept
        if not kept:
            self._kept = 0
            return self._buffer
        self._kept = len(kept)
        self._buffer[: self._kept] = kept
        return self._buffer[self._kept :]

    def buffer_updated(self, nbytes: int) -> None:
        """Parse the bytes that were just read."""
        self._received_s = self.loop.time()
        self._parse(self._buffer[: self._kept + nbytes])

    def _parse(self, view: memoryview, frames_max: int = -1) -> bytes:
        """Pass input to ``FrameReader.feed``, and close the connection on a connection error."""
        if self.ended:
            return b""
        try:
            return self._reader.feed(view, self, frames_max)
        except ConnectionFault as fault:
            self.close(fault.code, str(fault))
            return b""

    def eof_received(self) -> bool:
        """Let asyncio close the transport, because HTTP/2 has no half-closed connections."""
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        """End the connection and its streams."""
        self._end(f"the connection was lost: {exc}" if exc else "the connection was closed")

    def pause_writing(self) -> None:
        """Stop sending, because the transport's buffer is full."""
        self.outbox.full = True

    def resume_writing(self) -> None:
        """Continue sending, because the transport's buffer has drained."""
        self.outbox.full = False
        self._wake()

    # Writing

    def _reset_write_limits(self) -> None:
        self._limit_writes(_BULK_BYTES, _BUFFERED_BYTES_MAX)

    def _limit_writes(self, bulk_bytes: int, buffered_bytes_max: int) -> None:
        """Set the size of one write, and how much the transport may buffer before writes pause."""
        self._bulk_bytes = bulk_bytes
        if self.transport is not None and not self.transport.is_closing():
            self.transport.set_write_buffer_limits(buffered_bytes_max, buffered_bytes_max // 4)

    def _wake(self) -> None:
        if not self._flushing and not self.outbox.full:
            self._flushing = True
            self.loop.call_soon(self._flush)
        elif self.outbox.control_bytes > _UNREAD_CONTROL_BYTES_MAX and self.outbox.full:
            self.close(ErrorCode.ENHANCE_YOUR_CALM, "the peer does not read its responses")

    def _flush(self) -> None:
        self._flushing = False
        transport = self.transport
        if transport is None or transport.is_closing() or self.outbox.full:
            return
        parts = self.outbox.take(self._bulk_bytes)
        size = sum(map(len, parts))
        if size > _PART_BYTES_MIN * len(parts):
            self._floods.moved(size)
            transport.writelines(parts)
        elif parts:
            self._write(b"".join(parts))
        if self.outbox.pending:
            self._wake()

    def _write(self, data: Part) -> None:
        transport = self.transport
        if transport is not None and not transport.is_closing():
            if self._floods.spent:
                self._floods.moved(len(data))
            transport.write(data)

    def _send_window_update(self, stream_id: int, size: int) -> None:
        # The peer can continue without this update while it has more than half of its window.
        can_wait = stream_id and 2 * size < self.limits.stream_window
        send = self.outbox.piggyback if can_wait else self.outbox.control
        send(window_update(stream_id, size))

    def reset(self, stream_id: int, code: ErrorCode) -> None:
        """Close a stream immediately by sending RST_STREAM."""
        self.abandon(stream_id)
        self.outbox.control(reset_stream(stream_id, code))

    def abandon(self, stream_id: int) -> None:
        """Ignore the frames of a stream that may still be in flight."""
        self._abandoned[stream_id] = None
        if len(self._abandoned) > self._abandoned_max:
            del self._abandoned[next(iter(self._abandoned))]

    # Frames

    def data_received(
        self, stream_id: int, data: memoryview, flow_bytes: int, end_stream: bool
    ) -> None:
        """Check the payload of a DATA frame, and pass it to its stream."""
        if self._block is not None:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "a header block is interrupted")
        if not flow_bytes:
            if not end_stream:
                self._floods.idle_frame(self.loop.time(), "empty data")
        elif self._floods.spent:
            self._floods.moved(flow_bytes)
        stream = self.streams.get(stream_id)
        if stream is None:
            self.window.received(flow_bytes)
            self.window.replenish()
            self._check_known(stream_id, "DATA")
            if stream_id not in self._abandoned:
                self.reset(stream_id, ErrorCode.STREAM_CLOSED)
            return
        try:
            stream.data_received(data, flow_bytes, end_stream)
        except StreamFault as fault:
            self._fail_stream(fault)

    def frame_received(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        """Check and handle a frame other than DATA."""
        if not self._settings_seen and (kind != SETTINGS or flags & ACK):
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "the first frame is not SETTINGS")
        if (self._block is not None) != (kind == CONTINUATION):
            raise ConnectionFault(
                ErrorCode.PROTOCOL_ERROR,
                "a header block is interrupted, or a CONTINUATION frame follows no HEADERS frame",
            )
        try:
            if kind == WINDOW_UPDATE:
                self._widen(stream_id, payload)
            elif kind == HEADERS:
                self._begin_block(flags, stream_id, payload)
            elif kind == CONTINUATION:
                self._continue_block(flags, stream_id, payload)
            elif kind == RST_STREAM:
                self._reset_received(stream_id, payload)
            elif kind == PRIORITY:
                self._check_priority(stream_id, payload)
            elif kind in (SETTINGS, PING, GOAWAY):
                self._connection_frame(kind, flags, stream_id, payload)
            elif kind == PUSH_PROMISE:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "PUSH_PROMISE was not allowed")
            # Frames of unknown kinds are ignored.
        except StreamFault as fault:
            self._fail_stream(fault)

    def _connection_frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if stream_id:
            raise ConnectionFault(
                ErrorCode.PROTOCOL_ERROR, "a connection-level frame has a stream id"
            )
        if kind == SETTINGS:
            self._take_settings(flags, payload)
        elif kind == PING:
            if len(payload) != 8:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "PING: the length is not 8")
            if flags & ACK:
                self._pong_received(payload)
                return
            self._floods.idle_frame(self.loop.time(), "PING")
            self.outbox.control(frame(PING, ACK, 0, payload))
        else:
            last, code, message = read_goaway(payload)
            self._goaway_received(last, code, message)

    def _take_settings(self, flags: int, payload: bytes) -> None:
        if flags & ACK:
            if payload:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "SETTINGS: an ACK has a payload")
            return
        self._floods.idle_frame(self.loop.time(), "SETTINGS")
        for key, value in read_settings(payload):
            if key == INITIAL_WINDOW_SIZE:
                change = value - self.peer_stream_window
                self.peer_stream_window = value
                try:
                    for stream in self.streams.values():
                        self.outbox.widen_stream(stream.outbox, change)
                except StreamFault as fault:  # RFC 9113, section 6.9.2
                    raise ConnectionFault(fault.code, str(fault)) from None
            elif key == MAX_FRAME_SIZE:
                self.outbox.frame_max = value
            else:
                self._setting_received(key, value)
        self.outbox.control(frame(SETTINGS, ACK, 0))
        if not self._settings_seen:
            self._settings_seen = True
            self._ready()

    def _widen(self, stream_id: int, payload: bytes) -> None:
        size = read_number(payload, "WINDOW_UPDATE") & 0x7FFF_FFFF
        self._floods.idle_frame(self.loop.time(), "WINDOW_UPDATE")
        stream = self.streams.get(stream_id)
        if not size:
            if not stream_id:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE of 0")
            raise StreamFault(stream_id, ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE of 0")
        if not stream_id:
            self.outbox.widen(size)
        elif stream is not None:
            self.outbox.widen_stream(stream.outbox, size)
        else:
            self._check_known(stream_id, "WINDOW_UPDATE")

    def _reset_received(self, stream_id: int, payload: bytes) -> None:
        code = read_number(payload, "RST_STREAM")
        self._check_known(stream_id, "RST_STREAM")
        self._floods.idle_frame(self.loop.time(), "RST_STREAM", 20)
        stream = self.streams.pop(stream_id, None)
        if stream is not None:
            stream.lost(code, "the peer reset the stream")
            self._stream_closed()

    def _check_priority(self, stream_id: int, payload: bytes) -> None:
        if not stream_id:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "PRIORITY on stream 0")
        self._floods.idle_frame(self.loop.time(), "PRIORITY")
        if len(payload) != 5:
            raise StreamFault(
                stream_id, ErrorCode.FRAME_SIZE_ERROR, "PRIORITY: the length is not 5"
            )
        if int.from_bytes(payload[:4], "big") & 0x7FFF_FFFF == stream_id:
            raise StreamFault(stream_id, ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")

    # Header blocks

    def _begin_block(self, flags: int, stream_id: int, payload: bytes) -> None:
        if not stream_id:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "HEADERS on stream 0")
        block = without_padding(flags, payload)
        if flags & WITH_PRIORITY:
            if len(block) < 5:
                raise ConnectionFault(
                    ErrorCode.FRAME_SIZE_ERROR, "HEADERS: the priority field is truncated"
                )
            if int.from_bytes(block[:4], "big") & 0x7FFF_FFFF == stream_id:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "a stream depends on itself")
            block = block[5:]
        end_stream = bool(flags & END_STREAM)
        if flags & END_HEADERS:
            self._headers_received(stream_id, self._decoder.decode(block), end_stream)
        else:
            self._block = (stream_id, end_stream, bytearray(block))
            self._reader.listeners = {}  # ``data_received`` must see a DATA frame that interrupts

    def _continue_block(self, flags: int, stream_id: int, payload: bytes) -> None:
        assert self._block is not None
        expected, end_stream, block = self._block
        if stream_id != expected:
            raise ConnectionFault(
                ErrorCode.PROTOCOL_ERROR, "a header block continues on another stream"
            )
        self._floods.idle_frame(self.loop.time(), "CONTINUATION", 40)
        block += payload
        if len(block) > _BLOCK_BYTES_MAX:
            raise ConnectionFault(
                ErrorCode.ENHANCE_YOUR_CALM,
                f"the headers exceed {_BLOCK_BYTES_MAX} bytes; {FEWER_GROUPS}",
            )
        if flags & END_HEADERS:
            self._block, self._reader.listeners = None, self.listeners
            self._headers_received(stream_id, self._decoder.decode(bytes(block)), end_stream)

    # Closing

    def _fail_stream(self, fault: StreamFault) -> None:
        if fault.code is not ErrorCode.REFUSED_STREAM:
            # A stream error costs this side as much as a reset by the peer.
            self._floods.idle_frame(self.loop.time(), "broken streams", 20)
        self.reset(fault.stream_id, fault.code)
        stream = self.streams.pop(fault.stream_id, None)
        if stream is not None:
            stream.lost(fault.code, str(fault))
            self._stream_closed()

    def remove(self, stream: Stream) -> None:
        """Remove a stream that both sides have ended."""
        if self.streams.pop(stream.stream_id, None) is not None:
            self._stream_closed()

    def close(self, code: ErrorCode = ErrorCode.NO_ERROR, message: str = "") -> None:
        """Close the connection, and send the reason to the peer in a GOAWAY frame."""
        if self.ended:
            return
        transport = self.transport
        if transport is not None and not transport.is_closing():
            if not self.outbox.full:
                transport.write(
                    b"".join((*self.outbox.take(0), goaway(self._last_stream_id(), code, message)))
                )
            if code is ErrorCode.NO_ERROR or not transport.can_write_eof():
                transport.close()
            else:
                # Closing the socket while the peer is sending would reset the connection before the
                # peer has read the reason.
                with suppress(OSError):  # the peer is gone
                    transport.write_eof()
                self.loop.call_later(_GOAWAY_LINGER_S, transport.abort)
        self._end(message or "the connection was closed locally")

    def _end(self, reason: str) -> None:
        if self.ended:
            return
        self.ended = reason
        if self._keepalive is not None:
            self._keepalive.cancel()
        streams, self.streams = self.streams, {}
        for stream in streams.values():
            stream.lost(None, reason)
        self.window.close()
        self._lost(reason)

    def _ping_if_silent(self) -> None:
        """Ping the peer if it has been silent. The timeout starts with the ping, because this
        process may have been paused before."""
        wait_s = self._received_s + self.limits.keepalive_s - self.loop.time()
        if wait_s > 0:
            self._keepalive = self.loop.call_later(wait_s, self._ping_if_silent)
            return
        self.outbox.control(frame(PING, 0, 0, _KEEPALIVE_PING))
        self._keepalive = self.loop.call_later(
            self.limits.keepalive_timeout_s, self._check_ping_response, self._received_s
        )

    def _check_ping_response(self, silent_since_s: float) -> None:
        """Abort the connection if nothing has arrived since the ping."""
        if self._received_s > silent_since_s:
            self._ping_if_silent()
            return
        if self.transport is not None:
            self.transport.abort()
        self._end("the peer does not respond to keepalive pings")

    # Hooks for the client side and the server side

    def _greeting(self) -> bytes:
        """Return the first bytes to send on the connection."""
        raise NotImplementedError

    def _ready(self) -> None:
        """Called when the peer's first settings have arrived."""

    def _setting_received(self, key: int, value: int) -> None:
        """Handle a setting that this class does not handle itself."""

    def _headers_received(self, stream_id: int, fields: Fields, end_stream: bool) -> None:
        """Handle a complete header block."""
        raise NotImplementedError

    def _check_known(self, stream_id: int, what: str) -> None:
        """Raise ConnectionFault if a frame refers to a stream that was never opened."""

    def _pong_received(self, payload: bytes) -> None:
        """Handle the acknowledgement of a ping."""

    def _goaway_received(self, last_stream_id: int, code: int, message: str) -> None:
        """Handle a GOAWAY frame, which means that the peer accepts no more streams."""

    def _last_stream_id(self) -> int:
        """Return the id of the peer's newest stream that this side has processed."""
        return 0

    def _stream_closed(self) -> None:
        """Called after a stream has been removed."""

    def _lost(self, reason: str) -> None:
        """Called after the connection has been closed."""


def _set_options(endpoint: socket.socket) -> None:
    # macOS rejects options once the peer has reset the connection. The next read reports the reset.
    with suppress(OSError):
        endpoint.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if hasattr(socket, "TCP_NOTSENT_LOWAT"):
            endpoint.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES_MAX)
