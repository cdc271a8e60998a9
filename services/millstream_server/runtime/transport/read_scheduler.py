"""Decides when a server reads from a client's HTTP/2 connection.

A server that is behind leaves requests in the socket. TCP then slows the client down, so that it
builds larger batches, and the server's memory does not grow with the load.
"""

import asyncio
from collections.abc import Callable

from millstream.transport.windows import ConnectionWindow
from millstream_server.runtime.transport.time_budget import Share

#: The most bytes in one read while the server is behind, unless a large message is arriving.
SMALL_READ_BYTES = 16 * 1024
# While all connections together buffer more than this, a connection with unread messages is not
# read.
_HELD_BYTES_MAX = 4 * 1024 * 1024
# Such a connection is still read this often, since pings and window updates arrive on it too.
_UNREAD_PAUSE_S = 1.0
# Input that is read this soon after a pause may have been in the socket since the pause began.
_AFTER_PAUSE_S = 0.05
# A generous estimate of the CPU time for handling input, assuming that it consists of small calls.
_EXPECTED_S_PER_BYTE = 4e-6
# The time budget is checked after this many frames.
_FRAMES_PER_STEP = 32


class ReadScheduler:
    """Parses the input of one connection within its share of the time budget."""

    def __init__(
        self,
        transport: asyncio.Transport,
        window: ConnectionWindow,
        share: Share,
        parse: Callable[[memoryview, int], bytes],
    ) -> None:
        """``parse`` handles at most the given number of frames, and returns the remaining bytes for
        its next call."""
        self.share = share
        self.transport = transport
        self._window = window
        self.parse = parse
        self.always_limits_reads = False
        self._held = False
        #: Input that waits for a round of the time budget.
        self.unparsed = b""
        self.paused = False
        self._loop = asyncio.get_running_loop()
        #: The earliest time at which the input that is being parsed may have reached the socket.
        self.sent_s = self._paused_s = self._resumed_s = self._loop.time()
        self._timer: asyncio.TimerHandle | None = None

    def limits_reads(self) -> bool:
        """Return True if the next read should take at most ``SMALL_READ_BYTES``."""
        window = self._window
        is_overloaded = self.share.budget.behind or window.held.bytes > _HELD_BYTES_MAX
        return self.always_limits_reads or (
            is_overloaded and window.bytes - window.unread < SMALL_READ_BYTES // 2
        )

    def received(self, data: memoryview) -> None:
        """Parse the input now, or stop reading until a round has parsed it."""
        budget = self.share.budget
        if self.unparsed or self._held:
            self.unparsed += data
            return
        now_s = self._loop.time()
        self.sent_s = self._paused_s if now_s - self._resumed_s < _AFTER_PAUSE_S else now_s
        if budget.enter():
            try:
                self._parse_some(data)
            finally:
                budget.leave()
        else:
            self._defer(bytes(data))

    def hold(self) -> None:
        """Stop reading and parsing until ``release``. Called from within ``parse``."""
        self._held = True
        self._pause()

    def release(self) -> None:
        """Continue with the input that has waited since ``hold``."""
        self._held = False
        if self.unparsed:
            self.share.run_soon(self._parse_deferred)
        else:
            self._resume()

    def close(self) -> None:
        """Drop the unparsed input, because the connection has been closed."""
        self.unparsed, self._held = b"", False
        self._resume()

    def _parse_some(self, data: memoryview) -> None:
        while rest := self.parse(data, _FRAMES_PER_STEP):
            if self._held:
                self.unparsed = rest
                return
            # Leave the rest unparsed, because calls that wait to start need much more memory than
            # their frames.
            if self.share.budget.behind or self.share.budget.time_is_up():
                self._defer(rest)
                return
            data = memoryview(rest)
        window = self._window
        if window.held.bytes > _HELD_BYTES_MAX and window.unread > SMALL_READ_BYTES:
            self._pause()
            window.on_read = self._message_read
            if self._timer is None:
                self._timer = self._loop.call_later(_UNREAD_PAUSE_S, self._resume)
        elif self.paused:
            self._resume()

    def _defer(self, data: bytes) -> None:
        self.unparsed = data
        self._pause()
        expected_s = _EXPECTED_S_PER_BYTE * len(data)
        self.share.queue(self._parse_deferred, new=True, expected_s=expected_s)

    def _parse_deferred(self) -> None:
        data, self.unparsed = self.unparsed, b""
        if data:
            self._parse_some(memoryview(data))

    def _message_read(self) -> None:
        if self._window.unread <= SMALL_READ_BYTES // 2:
            self._resume()

    def _pause(self) -> None:
        if not self.paused and not self.transport.is_closing():
            self.paused, self._paused_s = True, self._loop.time()
            self.transport.pause_reading()

    def _resume(self) -> None:
        self._window.on_read = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self.paused and not (self.unparsed or self._held):
            self.paused, self._resumed_s = False, self._loop.time()
            if not self.transport.is_closing():
                self.transport.resume_reading()
