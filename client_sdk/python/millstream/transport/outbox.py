"""Queues and orders the outgoing frames of a connection. This module does no I/O.

Control frames, headers and small messages are sent first. Large messages are then sent round-robin,
one frame per stream. The connection takes a limited number of bytes at a time, so a small message
never waits behind more than that.
"""

import struct
from collections import deque
from collections.abc import Callable

from millstream.transport.frames import (
    DATA,
    END_STREAM,
    FIRST_FRAME_MAX,
    FIRST_WINDOW,
    WINDOW_MAX,
    ConnectionFault,
    ErrorCode,
    StreamFault,
    head,
)
from millstream.transport.messages import PREFIX_BYTES, prefix

# Messages up to this size are sent first.
_SMALL_BYTES = 4 * 1024
# The largest frame that is sent, even if the peer accepts more, because other streams wait until a
# frame is complete. A message with one batch of the default size fits.
_FRAME_BYTES_MAX = 288 * 1024
# The header of a DATA frame without flags (length << 8, then stream id), and its message's prefix.
_small = struct.Struct(">IxIxI").pack
Part = bytes | memoryview


class StreamOutbox:
    """The outgoing data of one stream."""

    __slots__ = ("bytes", "last", "parts", "queued", "sent", "stream_id", "window")

    def __init__(self, stream_id: int, window: int, sent: Callable[[], None]) -> None:
        """``sent`` is called whenever queued data has been taken for sending."""
        self.stream_id = stream_id
        # The send window: how many more bytes the peer accepts on this stream.
        self.window = window
        # The unsent parts of messages, including their prefixes, and their total size.
        self.parts: deque[Part] = deque()
        self.bytes = 0
        # The frames that end the stream once all parts are sent: trailers or an empty DATA frame.
        self.last: bytes | None = None
        # True while the stream is queued for sending, or waits for the connection's window.
        self.queued = False
        self.sent = sent


class Outbox:
    """The outgoing frames of one connection."""

    def __init__(self, wake: Callable[[], None], write: Callable[[bytes], None]) -> None:
        """``wake`` is called when there is something to ``take``. ``write`` is called with a frame
        that is sent without being queued."""
        self._wake = wake
        self._write = write
        self.window = FIRST_WINDOW
        self.frame_max = FIRST_FRAME_MAX
        # The frames that are sent first, and their total size.
        self._first: list[bytes] = []
        self._first_bytes = 0
        # Streams that have data and an open window, in round-robin order.
        self._ready: deque[StreamOutbox] = deque()
        # Streams that only wait for the connection's window.
        self._blocked: dict[StreamOutbox, None] = {}
        # True while the connection cannot write. Small messages are then queued like large
        # messages.
        self.full = False

    @property
    def pending(self) -> bool:
        """True if there are frames or streams for ``take`` to process."""
        return bool(self._first or self._ready)

    def control(self, frames: bytes) -> None:
        """Send frames as soon as possible, regardless of the windows."""
        self._first.append(frames)
        self._first_bytes += len(frames)
        self._wake()

    def piggyback(self, frames: bytes) -> None:
        """Send frames that can wait together with the next write, which saves waking the peer. If
        other frames are waiting already, all are sent as soon as possible."""
        if self._first:
            self.control(frames)
        else:
            self._first.append(frames)
            self._first_bytes = len(frames)

    @property
    def control_bytes(self) -> int:
        """The total size of the frames that are sent first and have not been taken yet."""
        return self._first_bytes

    def message(self, stream: StreamOutbox, message: bytes, at_once: bool = False) -> bool:
        """Send a message, and return True if it did not have to join the stream's queue.

        With ``at_once``, a small message is written within this call if no frame has to precede
        it. Otherwise it shares a write with the frames that follow.
        """
        size = len(message) + PREFIX_BYTES
        if (
            size <= _SMALL_BYTES
            and size <= stream.window
            and size <= self.window
            and not (stream.parts or self.full)
        ):
            stream.window -= size
            self.window -= size
            frame = _small(size << 8, stream.stream_id, size - PREFIX_BYTES) + message
            if at_once and not self._first:
                self._write(frame)
            else:
                self.control(frame)
            return True
        if size <= _SMALL_BYTES:
            stream.parts.append(prefix(size - PREFIX_BYTES) + message)
        else:
            stream.parts.append(prefix(size - PREFIX_BYTES))
            stream.parts.append(memoryview(message))
        stream.bytes += size
        if stream.bytes == size:
            self._queue(stream)
        return False

    def data(self, stream: StreamOutbox, data: Part) -> None:
        """Send bytes as they are, without the prefix of a message."""
        if data:
            stream.parts.append(data)
            stream.bytes += len(data)
            self._queue(stream)

    def end(self, stream: StreamOutbox, trailers: bytes = b"") -> None:
        """End the stream after its queued data, with these trailers or with an empty DATA frame."""
        stream.last = trailers or head(0, DATA, END_STREAM, stream.stream_id)
        if not stream.parts:
            self._finish(stream)

    def drop(self, stream: StreamOutbox) -> None:
        """Discard the unsent data of a stream."""
        stream.parts.clear()
        stream.bytes = 0
        stream.last = None
        if stream.queued:
            stream.queued = False
            if stream in self._blocked:
                del self._blocked[stream]
            else:
                self._ready.remove(stream)

    # Windows

    def widen(self, size: int) -> None:
        """Increase the connection's send window by ``size`` bytes. Raises ConnectionFault."""
        self.window += size
        if self.window > WINDOW_MAX:
            raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "the connection's window overflows")
        if self.window > 0 and self._blocked:
            blocked, self._blocked = self._blocked, {}
            for stream in blocked:
                stream.queued = False
                self._queue(stream)

    def widen_stream(self, stream: StreamOutbox, size: int) -> None:
        """Increase a stream's send window by ``size`` bytes, which may be negative after a SETTINGS
        frame. Raises StreamFault."""
        before = stream.window
        stream.window += size
        if stream.window > WINDOW_MAX:
            raise StreamFault(
                stream.stream_id, ErrorCode.FLOW_CONTROL_ERROR, "the stream's window overflows"
            )
        if before <= 0 < stream.window and stream.parts:
            self._queue(stream)

    def _queue(self, stream: StreamOutbox) -> None:
        if stream.queued or stream.window <= 0:
            return  # in the second case ``widen_stream`` queues it
        stream.queued = True
        if self.window <= 0:
            self._blocked[stream] = None
            return
        self._ready.append(stream)
        self._wake()

    # Sending

    def take(self, bytes_max: int) -> list[Part]:
        """Return the next parts to write: all frames that are sent first, and about ``bytes_max``
        bytes of queued messages."""
        out: list[Part] = list(self._first)
        self._first.clear()
        self._first_bytes = 0
        while self._ready and bytes_max > 0:
            stream = self._ready.popleft()
            if self.window <= 0:
                self._blocked[stream] = None
                continue
            stream.queued = False
            if stream.window <= 0:  # a SETTINGS frame reduced the window
                continue
            bytes_max -= self._put_frame(stream, out)
            if stream.parts and not self._ready:
                bytes_max -= self._put_run(stream, out, bytes_max)
            if not stream.parts:
                self._finish(stream, out)
            elif stream.window > 0:
                stream.queued = True
                self._ready.append(stream)
            stream.sent()
        return out

    def _put_frame(self, stream: StreamOutbox, out: list[Part]) -> int:
        size = min(stream.bytes, stream.window, self.window, self.frame_max, _FRAME_BYTES_MAX)
        stream.bytes -= size
        stream.window -= size
        self.window -= size
        out.append(head(size, DATA, 0, stream.stream_id))
        left = size
        while left:
            part = stream.parts[0]
            if len(part) <= left:
                out.append(part)
                stream.parts.popleft()
                left -= len(part)
            else:
                view = memoryview(part)
                out.append(view[:left])
                stream.parts[0] = view[left:]
                left = 0
        return size

    def _put_run(self, stream: StreamOutbox, out: list[Part], bytes_max: int) -> int:
        """Add several full frames from one message. This is a fast path for when no other stream is
        queued."""
        view = memoryview(stream.parts[0])
        step = min(self.frame_max, _FRAME_BYTES_MAX)
        size = min(len(view) - 1, stream.window, self.window, max(0, bytes_max)) // step * step
        same_head = head(step, DATA, 0, stream.stream_id)
        for at in range(0, size, step):
            out += same_head, view[at : at + step]
        stream.parts[0] = view[size:]
        stream.bytes -= size
        stream.window -= size
        self.window -= size
        return size

    def _finish(self, stream: StreamOutbox, out: list[Part] | None = None) -> None:
        if stream.last is None:
            return
        last, stream.last = stream.last, None
        if out is None:
            self.control(last)
            stream.sent()
        else:
            out.append(last)
