"""One HTTP/2 stream that carries gRPC messages in both directions. Used only on the event loop."""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

from millstream.transport.frame_reader import LISTENED_BYTES_MAX, Listeners, listener_key
from millstream.transport.frames import ErrorCode, StreamFault
from millstream.transport.messages import PREFIX_BYTES, Compressed, MessageFault, MessageReader
from millstream.transport.outbox import Outbox, StreamOutbox
from millstream.transport.serial_thread import SerialThread
from millstream.transport.tracebacks import without_tracebacks
from millstream.transport.windows import ConnectionWindow, StreamWindow

# ``send`` returns without waiting while less than this many bytes are queued.
_AHEAD_BYTES = 64 * 1024
# A server decompresses larger messages one at a time.
_CONCURRENT_DECOMPRESSED_BYTES_MAX = 1024 * 1024

#: Handles a parsed message, and returns True to stop the reading.
Handle = Callable[[Any], bool | None]


class StreamOwner(Protocol):
    """The call that a stream carries."""

    def stream_lost(self, code: int | None, reason: str) -> None:
        """The peer reset the stream with this code, or the connection was closed and the code is
        None."""

    def message_refused(self, fault: MessageFault) -> None:
        """The peer sent a message that cannot be accepted."""

    def data_ended(self) -> None:
        """The peer ended the stream with DATA, not with headers."""


class Stream:
    """Receives and sends messages within the flow-control windows of both sides."""

    __slots__ = (
        "_closed",
        "_decompression_thread",
        "_ending",
        "_inbox",
        "_key",
        "_listeners",
        "_on_closed",
        "_on_drained",
        "_outbox",
        "_reader",
        "_reading",
        "_refused",
        "_window",
        "_writing",
        "outbox",
        "owner",
        "peer_ended",
        "stream_id",
    )

    def __init__(
        self,
        stream_id: int,
        owner: StreamOwner,
        outbox: Outbox,
        peer_window: int,
        window: ConnectionWindow,
        window_size: int,
        reader: MessageReader,
        on_closed: Callable[["Stream"], None],
        listeners: Listeners,
        decompression_thread: SerialThread | None = None,
    ) -> None:
        """``on_closed`` is called when both sides have ended the stream. The streams of a server
        share a ``decompression_thread``, so that more senders do not need more memory."""
        self._decompression_thread = decompression_thread
        self.stream_id = stream_id
        # None once the stream is closed.
        self.owner: StreamOwner | None = owner
        self.outbox = StreamOutbox(stream_id, peer_window, self._sent)
        # True once the peer has ended its side of the stream.
        self.peer_ended = False
        self._outbox = outbox
        self._window = StreamWindow(window, stream_id, window_size)
        self._reader = reader
        self._on_closed = on_closed
        self._inbox: deque[bytes] = deque()
        # The futures of a task that waits to receive a message, and of a task that waits to send.
        self._reading: asyncio.Future[bool] | None = None
        self._writing: asyncio.Future[bool] | None = None
        self._listeners = listeners
        self._key = listener_key(stream_id)
        self._on_drained: Callable[[], None] | None = None
        # True after a message that could not be accepted.
        self._refused = False
        self._ending = False
        self._closed = False

    # From the connection

    def data_received(self, data: memoryview, flow_bytes: int, end_stream: bool) -> None:
        """Handle a part of the stream's data. Raises ConnectionFault or StreamFault."""
        self._listeners.pop(self._key, None)  # later messages must not overtake this data
        self._window.received(flow_bytes)
        if self.peer_ended:
            raise StreamFault(
                self.stream_id, ErrorCode.STREAM_CLOSED, "DATA after the end of the stream"
            )
        owner = self.owner
        if self._refused or owner is None:
            if end_stream:
                self.end_received()
            return
        fault: MessageFault | None = None
        try:
            messages = self._reader.feed(data) if data else []
            partial = self._reader.partial_bytes
        except MessageFault as refused:
            fault, messages, partial = refused, refused.before, 0
        if end_stream and partial:
            partial = 0
            try:
                messages.append(self._reader.last())
            except MessageFault as refused:
                fault = refused
        complete = 0
        for message in messages:
            complete += len(message) + PREFIX_BYTES
            self._inbox.append(message)
        self._window.hold(complete, partial)
        if fault is not None:
            # The rest of the stream is dropped, and its window stays as it is.
            self._refused = True
            if end_stream:
                self.end_received()
            owner.message_refused(without_tracebacks(fault))
            return
        if end_stream:
            self.end_received()
            owner.data_ended()
        elif complete:
            _wake(self._reading)

    def end_received(self) -> None:
        """Record that the peer has ended its side of the stream."""
        self.peer_ended = True
        self._listeners.pop(self._key, None)
        _wake(self._reading)
        if self._ending and not self.outbox.parts and self.outbox.last is None:
            self._finished()

    def lost(self, code: int | None, reason: str) -> None:
        """Close the stream after a reset or a lost connection, and notify its owner."""
        if (owner := self.owner) is not None:
            self.close()
            owner.stream_lost(code, reason)

    # From the call

    async def wait(self) -> None:
        """Wait until a message is available or the stream has ended."""
        while not (self._inbox or self.peer_ended or self._closed):
            self._reading = asyncio.get_running_loop().create_future()
            try:
                await self._reading
            finally:
                self._reading = None

    async def pass_on(self, parse: Callable[[bytes], Any], handle: Handle) -> bool:
        """Handle each message within the callback that receives it, which saves waking a task.

        Returns True as soon as ``handle`` does, and raises the exceptions of both functions.
        Returns False if the caller must continue with ``receive``: at the end of the stream, and
        for messages that are large or compressed, or that arrive together with other frames.
        """
        if self._inbox or self.peer_ended or self._closed:
            return False
        reading: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        passed = self._window.passed

        def listen(message: bytes) -> None:
            passed(len(message) + PREFIX_BYTES)
            if reading.done():  # the task has been woken or cancelled, but has not run yet
                self._inbox.append(message)
                self._window.hold(len(message) + PREFIX_BYTES, 0)
                return
            try:
                if handle(parse(message)) and not reading.done():
                    reading.set_result(True)
            except Exception as error:  # noqa: BLE001 - raised in the task that reads
                _fail(reading, error)

        reader = self._reader
        if not (self._refused or reader.partial_bytes) and reader.bytes_max >= LISTENED_BYTES_MAX:
            self._listeners[self._key] = listen
        self._reading = reading
        try:
            return await reading
        finally:
            self._reading = None
            self._listeners.pop(self._key, None)

    async def receive(self) -> bytes | None:
        """Return the next message, or None at the end of the stream. Raises MessageFault if the
        message cannot be decompressed."""
        if not self._inbox:
            await self.wait()
            if not self._inbox:
                return None
        message = self._inbox[0]
        if type(message) is Compressed:
            # The message stays in the inbox meanwhile, so that flow control still counts it.
            try:
                message = await self._decompressed(message)
            except MessageFault:
                self._remove_first()
                raise
        self._remove_first()
        return message

    def _remove_first(self) -> None:
        size = len(self._inbox.popleft())
        if not self._closed:
            self._window.read(size + PREFIX_BYTES)

    async def _decompressed(self, message: Compressed) -> bytes:
        reader = self._reader
        if (small := reader.decompress_if_small(message)) is not None:
            return small
        if self._decompression_thread is None:
            return await asyncio.to_thread(reader.decompress, message)
        data = await asyncio.to_thread(
            reader.decompress_up_to, message, _CONCURRENT_DECOMPRESSED_BYTES_MAX
        )
        return (
            await self._decompression_thread.run(lambda: reader.decompress(message))
            if data is None
            else data
        )

    async def send(self, message: bytes) -> None:
        """Send a message, and wait while too much data is queued. A message that is sent after the
        stream has been closed is dropped."""
        if self._closed:
            return
        self._outbox.message(self.outbox, message)
        if self._outbox.control_bytes > _AHEAD_BYTES:
            await asyncio.sleep(0)  # let the event loop write the queued frames
        if self.outbox.bytes > _AHEAD_BYTES:
            await self.drain()

    def send_now(self, message: bytes) -> bool:
        """Send a message without waiting. Returns False if too much data is queued, or if the
        stream has been closed. The caller must then send no more until ``when_drained``."""
        if self._closed:
            return False
        return self._outbox.message(self.outbox, message, True) or self.outbox.bytes <= _AHEAD_BYTES

    def when_drained(self, callback: Callable[[], None]) -> None:
        """Call ``callback`` once, when more may be sent after ``send_now`` has returned False. It
        is not called for a closed stream."""
        if not self._closed:
            self._on_drained = callback

    async def drain(self) -> None:
        """Wait while too much data is queued for sending."""
        while self.outbox.bytes > _AHEAD_BYTES and not self._closed:
            self._writing = asyncio.get_running_loop().create_future()
            try:
                await self._writing
            finally:
                self._writing = None

    def finish(self, trailers: bytes = b"") -> None:
        """End this side of the stream with these trailers, after the queued data has been sent."""
        if not self._closed and not self._ending:
            self._ending = True
            self._outbox.end(self.outbox, trailers)

    def _sent(self) -> None:
        """Called by the outbox when queued data has been taken for sending."""
        if self.outbox.bytes <= _AHEAD_BYTES:
            _wake(self._writing)
            if self._on_drained is not None:
                asyncio.get_running_loop().call_soon(self._on_drained)
                self._on_drained = None
        if self._ending and not self.outbox.parts and self.outbox.last is None:
            self._finished()

    def _finished(self) -> None:
        if not self._closed and self.peer_ended:
            self._release()
            self._on_closed(self)

    def close(self) -> None:
        """Stop sending and receiving. Complete messages can still be read."""
        if not self._closed:
            self._release()

    def _release(self) -> None:
        self._closed = True
        self._listeners.pop(self._key, None)
        self._outbox.drop(self.outbox)
        self._window.close()
        _wake(self._reading)
        _wake(self._writing)
        # Reference cycles would pile up with every call, until a collection pauses the event loop.
        self.owner, self._on_drained, self.outbox.sent = None, None, _ignore


def _ignore() -> None:
    """The ``sent`` callback of a closed stream, which does nothing."""


def _wake(future: asyncio.Future[bool] | None) -> None:
    if future is not None and not future.done():
        future.set_result(False)


def _fail(future: asyncio.Future[bool], error: Exception) -> None:
    """Raise an error in the task that waits, or report it if the handler has ended the stream."""
    if future.done():
        report = {"message": "the handler of a message failed", "exception": error}
        future.get_loop().call_exception_handler(report)
    else:
        future.set_exception(error)
