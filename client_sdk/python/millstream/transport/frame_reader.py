"""Takes the bytes of a connection apart into frames. Pure.

The payload of a DATA frame is handed on as it arrives, without its padding, so a frame may be
longer than the buffer; that of a run of equal frames is handed on at once. Every other frame
is short, and handed on whole.
"""

import struct
from typing import Protocol

from millstream.transport.frames import (
    DATA,
    END_STREAM,
    FIRST_FRAME_MAX,
    HEAD_BYTES,
    PADDED,
    STREAM_ID_MAX,
    ConnectionFault,
    ErrorCode,
    padding_fault,
)

_head = struct.Struct(">HBBBI").unpack_from


class FrameHandler(Protocol):
    """Receives the frames. Its methods may raise ConnectionFault."""

    def data_received(
        self, stream_id: int, data: memoryview, flow_bytes: int, end_stream: bool
    ) -> None:
        """Payload of DATA frames. It takes ``flow_bytes`` of the windows; ``end_stream`` comes with
        the last part. The view is valid during the call only."""

    def frame_received(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        """A whole frame of another kind."""


class FrameReader:
    """Reads what ``feed`` is given."""

    __slots__ = (
        "_data_bytes_max",
        "_data_end",
        "_data_left",
        "_data_padding",
        "_data_stream",
        "_other_bytes_max",
        "kept",
    )

    def __init__(self, data_bytes_max: int, other_bytes_max: int) -> None:
        """The longest DATA frame that is accepted, and the longest of any other kind."""
        self._data_bytes_max = data_bytes_max
        self._other_bytes_max = other_bytes_max
        # The beginning of a frame that is not complete: comes before what is fed next.
        self.kept = b""
        # Of a DATA frame whose payload is still arriving; its last bytes are padding.
        self._data_left = 0
        self._data_padding = 0
        self._data_stream = 0
        self._data_end = False

    def feed(self, view: memoryview, handler: FrameHandler, frames_max: int = -1) -> bytes:
        """Read ``kept`` and the bytes that arrived after it. After ``frames_max`` frames, return
        the rest, which the caller must feed next. Raises ConnectionFault."""
        have = len(view)
        at = 0
        if self._data_left:
            at = min(have, self._data_left)
            self._data_left -= at
            ends = self._data_end and not self._data_left
            padding = max(0, self._data_padding - self._data_left)
            handler.data_received(self._data_stream, view[: max(0, at - padding)], at, ends)
        while have - at >= HEAD_BYTES:
            if not frames_max:
                self.kept = b""
                return bytes(view[at:have])
            frames_max -= 1
            high, low, kind, flags, stream_id = _head(view, at)
            length = high << 8 | low
            stream_id &= STREAM_ID_MAX
            begin = at + HEAD_BYTES
            end = begin + length
            if length > (self._data_bytes_max if kind == DATA else self._other_bytes_max):
                raise ConnectionFault(
                    ErrorCode.FRAME_SIZE_ERROR, f"a frame of {length} bytes is too long"
                )
            if kind == DATA:
                data_begin, padding = begin, 0
                if flags & PADDED:
                    if begin == have and length:
                        break  # how much padding there is comes first
                    padding = view[begin] if length else 0
                    if padding >= length:
                        raise padding_fault()
                    data_begin += 1
                ends = bool(flags & END_STREAM)
                if end > have:
                    self._data_left, self._data_padding = end - have, padding
                    self._data_stream, self._data_end = stream_id, ends
                    if have > begin:
                        data = view[data_begin : min(have, end - padding)]
                        handler.data_received(stream_id, data, have - begin, False)
                    at = have
                    break
                if length == FIRST_FRAME_MAX and not flags:
                    data, end = _join_run(view, at)
                    handler.data_received(stream_id, data, len(data), False)
                else:
                    handler.data_received(stream_id, view[data_begin : end - padding], length, ends)
            elif end > have:
                break
            else:
                handler.frame_received(kind, flags, stream_id, bytes(view[begin:end]))
            at = end
        self.kept = bytes(view[at:have]) if at < have else b""
        return b""


def _join_run(view: memoryview, at: int) -> tuple[memoryview, int]:
    """The payloads of the whole frames from ``at`` on that have the same head, and where they end.

    Go's gRPC cuts every message into frames of 16 KiB, and to copy one costs less than to hand it
    through the layers above.
    """
    step = HEAD_BYTES + FIRST_FRAME_MAX
    first, last_at = _head(view, at), len(view) - step
    payloads = []
    while at <= last_at and _head(view, at) == first:
        payloads.append(view[at + HEAD_BYTES : at + step])
        at += step
    return memoryview(b"".join(payloads)), at
