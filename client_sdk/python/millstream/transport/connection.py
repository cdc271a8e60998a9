"""One HTTP/2 connection on asyncio: what both ends have in common."""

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
from millstream.transport.header_fields import HEADER_LIST_BYTES_MAX, FieldDecoder, Fields
from millstream.transport.outbox import Outbox
from millstream.transport.stream import Stream
from millstream.transport.windows import ConnectionWindow, HeldBytes

# Longest DATA frame that is accepted; it may be longer than what is read at a time. Frames of other
# kinds may have ``FIRST_FRAME_MAX`` bytes.
FRAME_BYTES_MAX = 1024 * 1024
# Read at a time, over all connections of a loop.
_READ_BYTES = 256 * 1024
# Of large messages, written in one turn of the loop: what comes after waits no longer than this.
_BULK_BYTES = 128 * 1024
# The transport is full with more than this, and takes more below a quarter of it.
_BUFFERED_BYTES_MAX = 128 * 1024
# The kernel reports a socket as writable only when less than this waits to be sent.
_UNSENT_BYTES_MAX = 64 * 1024
# Control frames that a peer makes us send without reading them.
_UNREAD_CONTROL_BYTES_MAX = 1024 * 1024
# A header block, as sent, and the frames that it comes in.
_BLOCK_BYTES_MAX = 2 * HEADER_LIST_BYTES_MAX
_ABANDONED_MAX = 1_000
# A peer that broke the protocol gets so long to read why.
_LAST_WORDS_S = 1.0
_KEEPALIVE_PING = b"keepaliv"
_buffers: WeakKeyDictionary[asyncio.AbstractEventLoop, memoryview] = WeakKeyDictionary()


def shared_buffer(loop: asyncio.AbstractEventLoop) -> memoryview:
    """Connections of a loop read one after the other, so one buffer serves all."""
    if loop not in _buffers:
        _buffers[loop] = memoryview(bytearray(_READ_BYTES))
    return _buffers[loop]


@dataclass(frozen=True, slots=True)
class Limits:
    """What one end accepts, and when it gives the other up."""

    message_bytes_max: int = 4 * 1024 * 1024
    # The methods, by path, that have another limit than ``message_bytes_max``.
    message_bytes_max_by_method: Mapping[str, int] = field(default_factory=dict)
    # What a stream's peer may send before it is read.
    stream_window: int = 1024 * 1024
    # What a connection may hold in memory before only its oldest message goes on.
    connection_bytes: int = 16 * 1024 * 1024
    # A silent peer is pinged after so long; 0: never. And how long its answer may take.
    keepalive_s: float = 0.0
    keepalive_timeout_s: float = 20.0


class Connection(asyncio.BufferedProtocol):
    """Frames in, frames out. ``ServerConnection`` and ``ClientConnection`` add what differs."""

    def __init__(self, limits: Limits, held: HeldBytes) -> None:
        self.limits = limits
        self.loop = asyncio.get_running_loop()
        self.streams: dict[int, Stream] = {}
        self.outbox = Outbox(self._wake)
        self.window = ConnectionWindow(limits.connection_bytes, held, self._send_window_update)
        # What new streams of the peer begin with.
        self.peer_stream_window = FIRST_WINDOW
        self.transport: asyncio.Transport | None = None
        # Why the connection ended; empty while it lasts.
        self.ended = ""
        self._reader = FrameReader(FRAME_BYTES_MAX, FIRST_FRAME_MAX)
        self._decoder = FieldDecoder()
        self._buffer = shared_buffer(self.loop)
        self._kept = 0
        # Streams that ended here before the peer knew, newest last.
        self._abandoned: dict[int, None] = {}
        # A header block that is not complete: stream, end of stream, pieces.
        self._block: tuple[int, bool, bytearray] | None = None
        self._settings_seen = False
        self._flushing = False
        self._floods = Floods(self.loop.time())
        self._received_s = self.loop.time()
        self._keepalive: asyncio.TimerHandle | None = None

    # asyncio's side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See ``asyncio.BaseProtocol``."""
        self.transport = transport = cast("asyncio.Transport", transport)
        transport.set_write_buffer_limits(high=_BUFFERED_BYTES_MAX, low=_BUFFERED_BYTES_MAX // 4)
        endpoint = transport.get_extra_info("socket")
        if endpoint is not None and endpoint.family in (socket.AF_INET, socket.AF_INET6):
            endpoint.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if hasattr(socket, "TCP_NOTSENT_LOWAT"):
                endpoint.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, _UNSENT_BYTES_MAX)
        self.outbox.control(self._greeting())
        self.window.give_back()
        if self.limits.keepalive_s:
            self._keepalive = self.loop.call_later(self.limits.keepalive_s, self._look_for_peer)

    def get_buffer(self, sizehint: int) -> memoryview:
        """See ``asyncio.BufferedProtocol``."""
        kept = self._reader.kept
        self._kept = len(kept)
        if not kept:
            return self._buffer
        self._buffer[: self._kept] = kept
        return self._buffer[self._kept :]

    def buffer_updated(self, nbytes: int) -> None:
        """See ``asyncio.BufferedProtocol``."""
        if self.ended:
            return
        self._received_s = self.loop.time()
        self._take(self._buffer[: self._kept + nbytes])

    def _take(self, view: memoryview) -> None:
        self._parse(view)

    def _parse(self, view: memoryview, frames_max: int = -1) -> bytes:
        """See ``FrameReader.feed``."""
        try:
            return self._reader.feed(view, self, frames_max)
        except ConnectionFault as fault:
            self.close(fault.code, str(fault))
            return b""

    def eof_received(self) -> bool:
        """See ``asyncio.BaseProtocol``."""
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        """See ``asyncio.BaseProtocol``."""
        self._end(f"the connection was lost: {exc}" if exc else "the connection was closed")

    def pause_writing(self) -> None:
        """See ``asyncio.BaseProtocol``."""
        self.outbox.full = True

    def resume_writing(self) -> None:
        """See ``asyncio.BaseProtocol``."""
        self.outbox.full = False
        self._wake()

    # Writing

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
        parts = self.outbox.take(_BULK_BYTES)
        if parts:
            data = b"".join(parts) if len(parts) > 1 else parts[0]
            self._floods.moved(len(data))
            transport.write(data)
        if self.outbox.pending:
            self._wake()

    def _send_window_update(self, stream_id: int, size: int) -> None:
        self.outbox.control(window_update(stream_id, size))

    def reset(self, stream_id: int, code: ErrorCode) -> None:
        """End a stream at once, for both sides."""
        self.abandon(stream_id)
        self.outbox.control(reset_stream(stream_id, code))

    def abandon(self, stream_id: int) -> None:
        """Frames of the stream may still be on their way: ignore them."""
        self._abandoned[stream_id] = None
        if len(self._abandoned) > _ABANDONED_MAX:
            del self._abandoned[next(iter(self._abandoned))]

    # Frames

    def data_received(
        self, stream_id: int, data: memoryview, flow_bytes: int, end_stream: bool
    ) -> None:
        """See ``FrameHandler``."""
        if self._block is not None:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "a header block is interrupted")
        if flow_bytes:
            self._floods.moved(flow_bytes)
        elif not end_stream:
            self._floods.idle_frame(self.loop.time(), "empty data")
        stream = self.streams.get(stream_id)
        if stream is None:
            self.window.received(flow_bytes)
            self.window.give_back()
            self._check_known(stream_id, "DATA")
            if stream_id not in self._abandoned:
                self.reset(stream_id, ErrorCode.STREAM_CLOSED)
            return
        try:
            stream.data_received(data, flow_bytes, end_stream)
        except StreamFault as fault:
            self._fail_stream(fault)

    def frame_received(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        """See ``FrameHandler``."""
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
                ErrorCode.ENHANCE_YOUR_CALM, f"the headers exceed {_BLOCK_BYTES_MAX} bytes"
            )
        if flags & END_HEADERS:
            self._block = None
            self._headers_received(stream_id, self._decoder.decode(bytes(block)), end_stream)

    # Ending

    def _fail_stream(self, fault: StreamFault) -> None:
        if fault.code is not ErrorCode.REFUSED_STREAM:
            # It costs us as much as a reset by the peer.
            self._floods.idle_frame(self.loop.time(), "broken streams", 20)
        self.reset(fault.stream_id, fault.code)
        stream = self.streams.pop(fault.stream_id, None)
        if stream is not None:
            stream.lost(fault.code, str(fault))
            self._stream_closed()

    def remove(self, stream: Stream) -> None:
        """A stream is over at both ends."""
        if self.streams.pop(stream.stream_id, None) is not None:
            self._stream_closed()

    def close(self, code: ErrorCode = ErrorCode.NO_ERROR, message: str = "") -> None:
        """End the connection; the peer is told why."""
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
                # To close while the peer sends would reset the connection before it has read why.
                with suppress(OSError):  # the peer is gone
                    transport.write_eof()
                self.loop.call_later(_LAST_WORDS_S, transport.abort)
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

    def _look_for_peer(self) -> None:
        """Ping a silent peer. Its time to answer counts from the ping, because this process may
        have been paused before."""
        wait_s = self._received_s + self.limits.keepalive_s - self.loop.time()
        if wait_s > 0:
            self._keepalive = self.loop.call_later(wait_s, self._look_for_peer)
            return
        self.outbox.control(frame(PING, 0, 0, _KEEPALIVE_PING))
        self._keepalive = self.loop.call_later(
            self.limits.keepalive_timeout_s, self._check_answer, self._received_s
        )

    def _check_answer(self, silent_since_s: float) -> None:
        """Give the peer up if nothing has arrived since the ping."""
        if self._received_s > silent_since_s:
            self._look_for_peer()
            return
        if self.transport is not None:
            self.transport.abort()
        self._end("the peer does not respond to keepalive pings")

    # What differs between the ends

    def _greeting(self) -> bytes:
        """What is sent first."""
        raise NotImplementedError

    def _ready(self) -> None:
        """The peer's settings have arrived."""

    def _setting_received(self, key: int, value: int) -> None:
        """Another setting."""

    def _headers_received(self, stream_id: int, fields: Fields, end_stream: bool) -> None:
        """A whole header block."""
        raise NotImplementedError

    def _check_known(self, stream_id: int, what: str) -> None:
        """A frame for a stream that may have ended; raises ConnectionFault if it never began."""

    def _pong_received(self, payload: bytes) -> None:
        """The answer to a ping."""

    def _goaway_received(self, last_stream_id: int, code: int, message: str) -> None:
        """The peer takes no more streams."""

    def _last_stream_id(self) -> int:
        """The newest stream of the peer that was served here."""
        return 0

    def _stream_closed(self) -> None:
        """There is one stream fewer."""

    def _lost(self, reason: str) -> None:
        """The connection is over."""
