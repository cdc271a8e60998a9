"""What a connection has to send, and in which order. Pure.

Control frames, headers and small messages go first; large messages share the rest, a frame of each
stream in turn. The owner asks for a limited number of bytes at a time, so that what is small never
waits behind more than that.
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

# Messages up to this size go first.
_SMALL_BYTES = 4 * 1024
# Longest frame that is sent, whatever the peer takes: others wait for its end.
_FRAME_BYTES_MAX = 64 * 1024
# The head of a frame and the prefix of its message.
_small = struct.Struct(">HBBBIxI").pack
Part = bytes | memoryview


class StreamOutbox:
    """What one stream has to send."""

    __slots__ = ("bytes", "last", "parts", "queued", "sent", "stream_id", "window")

    def __init__(self, stream_id: int, window: int, sent: Callable[[], None]) -> None:
        """``sent`` is called whenever something that had to wait is on its way."""
        self.stream_id = stream_id
        # What the peer still takes.
        self.window = window
        # Messages with their prefixes, as far as they were not sent, and their bytes.
        self.parts: deque[Part] = deque()
        self.bytes = 0
        # What ends the stream here, once all parts are sent: trailers; empty for an empty frame.
        self.last: bytes | None = None
        # True while it is in line, or waits for the connection's window.
        self.queued = False
        self.sent = sent


class Outbox:
    """What one connection has to send."""

    def __init__(self, wake: Callable[[], None]) -> None:
        """``wake`` is called when there is something to ``take``."""
        self._wake = wake
        self.window = FIRST_WINDOW
        self.frame_max = FIRST_FRAME_MAX
        # Ready to go: frames and their bytes.
        self._first: list[bytes] = []
        self._first_bytes = 0
        # Streams with something to send and a window for it, in turn.
        self._ready: deque[StreamOutbox] = deque()
        # Streams that only wait for the connection's window.
        self._blocked: dict[StreamOutbox, None] = {}
        # True while the owner cannot write: then nothing overtakes what waits in line.
        self.full = False

    @property
    def pending(self) -> bool:
        """True if ``take`` would give something."""
        return bool(self._first or self._ready)

    def control(self, frames: bytes) -> None:
        """Send frames other than DATA as soon as possible."""
        self._first.append(frames)
        self._first_bytes += len(frames)
        self._wake()

    @property
    def control_bytes(self) -> int:
        """Bytes that are ready to go and not taken."""
        return self._first_bytes

    def message(self, stream: StreamOutbox, message: bytes) -> None:
        """Send a message."""
        size = len(message) + PREFIX_BYTES
        if (
            size <= _SMALL_BYTES
            and not stream.parts
            and not self.full
            and size <= stream.window
            and size <= self.window
        ):
            stream.window -= size
            self.window -= size
            self._first.append(
                _small(size >> 8, size & 0xFF, DATA, 0, stream.stream_id, size - PREFIX_BYTES)
                + message
            )
            self._first_bytes += size
            self._wake()
            return
        if size <= _SMALL_BYTES:
            stream.parts.append(prefix(size - PREFIX_BYTES) + message)
        else:
            stream.parts.append(prefix(size - PREFIX_BYTES))
            stream.parts.append(memoryview(message))
        stream.bytes += size
        if stream.bytes == size:
            self._queue(stream)

    def data(self, stream: StreamOutbox, data: bytes) -> None:
        """Send bytes as they are, without the prefix of a message."""
        if data:
            stream.parts.append(data)
            stream.bytes += len(data)
            self._queue(stream)

    def end(self, stream: StreamOutbox, trailers: bytes = b"") -> None:
        """End the stream after what it has to send: by these frames, or by an empty DATA frame."""
        stream.last = trailers or head(0, DATA, END_STREAM, stream.stream_id)
        if not stream.parts:
            self._finish(stream)

    def drop(self, stream: StreamOutbox) -> None:
        """Send nothing more of a stream."""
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
        """The peer takes so many bytes more on the connection. Raises ConnectionFault."""
        self.window += size
        if self.window > WINDOW_MAX:
            raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "the connection's window overflows")
        if self.window > 0 and self._blocked:
            blocked, self._blocked = self._blocked, {}
            for stream in blocked:
                stream.queued = False
                self._queue(stream)

    def widen_stream(self, stream: StreamOutbox, size: int) -> None:
        """The peer takes so many bytes more of a stream; fewer after new settings. Raises
        StreamFault."""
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
        """The next parts to write: what goes first, and up to ``bytes_max`` bytes of the rest."""
        out: list[Part] = list(self._first)
        self._first.clear()
        self._first_bytes = 0
        while self._ready and bytes_max > 0:
            stream = self._ready.popleft()
            if self.window <= 0:
                self._blocked[stream] = None
                continue
            stream.queued = False
            if stream.window <= 0:  # new settings took it back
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
        """Full frames from within one message: the short way, while no other stream is in line."""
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
