"""The client side of an HTTP/2 connection."""

import asyncio
import os
import socket
from collections.abc import Callable
from typing import Protocol

from millstream.transport.connection import FRAME_BYTES_MAX, Connection, Limits
from millstream.transport.dead_hosts import start_probes, tcp_state
from millstream.transport.frames import (
    ENABLE_PUSH,
    INITIAL_WINDOW_SIZE,
    MAX_CONCURRENT_STREAMS,
    MAX_FRAME_SIZE,
    MAX_HEADER_LIST_SIZE,
    PREFACE,
    STREAM_ID_MAX,
    ConnectionFault,
    ErrorCode,
    header_frames,
    settings_frame,
)
from millstream.transport.header_fields import HEADER_LIST_BYTES_MAX, Fields
from millstream.transport.messages import MessageReader
from millstream.transport.stream import Stream, StreamOwner
from millstream.transport.windows import HeldBytes

_HOST_CHECK_PAUSE_S_MIN = 1.0


class StreamUser(StreamOwner, Protocol):
    """The interface that a connection needs from a call."""

    def headers_received(self, fields: Fields, end_stream: bool) -> None:
        """Handle the headers or trailers of the response."""


class ClientConnection(Connection):
    """Opens a stream for each call, and drains when the server sends GOAWAY."""

    def __init__(
        self,
        limits: Limits,
        held: HeldBytes,
        on_ready: Callable[[], None],
        on_stream_available: Callable[[], None],
        on_lost: Callable[[str], None],
    ) -> None:
        """``on_ready`` is called when the server's settings have arrived, ``on_stream_available``
        when another stream may be available, and ``on_lost`` when no more streams can be opened on
        this connection."""
        super().__init__(limits, held)
        self._on_ready = on_ready
        self._on_stream_available = on_stream_available
        self._on_lost = on_lost
        self._next_id = 1
        self._streams_max = STREAM_ID_MAX
        # True once no more streams can be opened.
        self.draining = False
        self._host_timeout_s = limits.keepalive_s / 2
        self._host_check: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Set up the new socket, and begin to check that the server's host is still there."""
        super().connection_made(transport)
        endpoint = transport.get_extra_info("socket")
        if endpoint is not None and self._host_timeout_s:
            start_probes(endpoint, self._host_timeout_s)
            self._check_host(endpoint)

    def _check_host(self, endpoint: socket.socket) -> None:
        """Abort the connection if the server's host has vanished, or else check again later."""
        transport = self.transport
        if transport is None or transport.is_closing() or (state := tcp_state(endpoint)) is None:
            return
        if state.is_dead(self._host_timeout_s):
            transport.abort()
            self._end(f"the peer's host has acknowledged nothing for {state.silent_s:.0f} s")
            return
        pause_s = max(self._host_timeout_s - state.silent_s, _HOST_CHECK_PAUSE_S_MIN)
        self._host_check = self.loop.call_later(pause_s, self._check_host, endpoint)

    def _greeting(self) -> bytes:
        return PREFACE + settings_frame(
            {
                ENABLE_PUSH: 0,
                INITIAL_WINDOW_SIZE: self.limits.stream_window,
                MAX_FRAME_SIZE: FRAME_BYTES_MAX,
                MAX_HEADER_LIST_SIZE: HEADER_LIST_BYTES_MAX,
            }
        )

    def _ready(self) -> None:
        self._on_ready()

    @property
    def can_open_stream(self) -> bool:
        """True if another stream can be opened now."""
        return len(self.streams) < self._streams_max and not self.draining and not self.ended

    def open(self, user: StreamUser, block: bytes) -> Stream:
        """Open a stream with these encoded headers."""
        stream_id = self._next_id
        self._next_id += 2
        stream = self.streams[stream_id] = Stream(
            stream_id,
            user,
            self.outbox,
            self.peer_stream_window,
            self.window,
            self.limits.stream_window,
            MessageReader(self.limits.message_bytes_max),
            self.remove,
            self.listeners,
        )
        self.outbox.control(
            header_frames(stream_id, block, self.outbox.frame_max, end_stream=False)
        )
        if self._next_id > STREAM_ID_MAX:
            self._drain("all stream ids are used")
        return stream

    def abort_stream(self, stream: Stream, code: ErrorCode) -> None:
        """Reset a stream that the server has not ended yet."""
        if self.streams.pop(stream.stream_id, None) is not None:
            self.reset(stream.stream_id, code)
            stream.close()
            self._stream_closed()

    def leave_to_parent(self) -> None:
        """Release the socket in a forked child. The child's descriptor would otherwise keep the
        connection open after the parent has closed it."""
        endpoint = None if self.transport is None else self.transport.get_extra_info("socket")
        if endpoint is not None and endpoint.fileno() >= 0:
            # The descriptor number must stay in use, because asyncio closes it later.
            null_descriptor = os.open(os.devnull, os.O_RDWR)
            os.dup2(null_descriptor, endpoint.fileno(), inheritable=False)
            os.close(null_descriptor)

    def _headers_received(self, stream_id: int, fields: Fields, end_stream: bool) -> None:
        stream = self.streams.get(stream_id)
        if stream is None:
            self._check_known(stream_id, "HEADERS")
            return  # the call was cancelled
        owner = stream.owner
        if end_stream:
            stream.end_received()
        owner.headers_received(fields, end_stream)  # type: ignore[union-attr]

    def _check_known(self, stream_id: int, what: str) -> None:
        if not stream_id & 1 or stream_id >= self._next_id:
            raise ConnectionFault(
                ErrorCode.PROTOCOL_ERROR, f"{what} for stream {stream_id}, which was never opened"
            )

    def _setting_received(self, key: int, value: int) -> None:
        if key == MAX_CONCURRENT_STREAMS:
            self._streams_max = value
            self._on_stream_available()

    def _goaway_received(self, last_stream_id: int, code: int, message: str) -> None:
        reason = message or "the server accepts no more calls"
        for stream_id in [open_id for open_id in self.streams if open_id > last_stream_id]:
            self.streams.pop(stream_id).lost(ErrorCode.REFUSED_STREAM, reason)
        self._drain(reason)

    def _drain(self, reason: str) -> None:
        """Stop opening streams, and close the connection once the open streams have ended."""
        if not self.draining:
            self.draining = True
            self._on_lost(reason)
        self._stream_closed()

    def _stream_closed(self) -> None:
        if self.draining and not self.streams:
            self.loop.call_soon(self.close)
        else:
            self._on_stream_available()

    def _lost(self, reason: str) -> None:
        if self._host_check is not None:
            self._host_check.cancel()
        if not self.draining:
            self.draining = True
            self._on_lost(reason)
