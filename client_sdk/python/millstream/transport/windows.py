"""HTTP/2 flow control on the receiving side, which decides how much a peer may send.

*Held* bytes are those in memory: complete messages that have not been read yet, and the parts of
messages that are still arriving. The windows bound the held bytes, and still let every message
through:

- A stream's window is replenished as bytes arrive, but not while complete messages fill half of it.
  A slow reader therefore costs one window of memory, and a message may be larger than the window.
- While a connection or the whole process exceeds its limit, only the stream with the oldest
  incomplete message may continue. Memory therefore stays bounded, and incomplete messages never
  block each other.

This module does no I/O.
"""

from collections.abc import Callable

from millstream.transport.frames import FIRST_WINDOW, ConnectionFault, ErrorCode

# A window is replenished in steps of at least its size divided by this, to keep updates rare.
_PART = 4


class HeldBytes:
    """Counts the bytes that all connections of a process hold together."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self.bytes = 0
        # Streams with an incomplete message, in the order in which these messages began.
        self.growing: dict[StreamWindow, None] = {}
        # Connections whose window update is postponed until memory is available.
        self._waiting: dict[ConnectionWindow, None] = {}

    @property
    def too_many(self) -> bool:
        """True while the limit is exceeded, so that only the oldest incomplete message may
        continue."""
        return self.bytes > self._bytes_max

    def wait(self, connection: "ConnectionWindow") -> None:
        """Call the connection's ``replenish`` when memory may be available again."""
        self._waiting[connection] = None

    def add(self, size: int) -> None:
        """Add ``size``, which may be negative, to the held bytes."""
        before = self.bytes
        self.bytes += size
        if before > self._bytes_max >= self.bytes:
            self.changed()

    def changed(self) -> None:
        """Wake the waiting connections, because memory is available or another stream is now the
        oldest."""
        waiting, self._waiting = self._waiting, {}
        for connection in waiting:
            connection.replenish()


class ConnectionWindow:
    """The receive window of one connection, and the state that its streams share."""

    __slots__ = (
        "_size",
        "bytes",
        "growing",
        "held",
        "left",
        "low",
        "on_read",
        "unread",
        "update",
        "waiting",
    )

    def __init__(self, size: int, held: HeldBytes, update: Callable[[int, int], None]) -> None:
        """``size`` is how much the connection may hold. ``update(stream id, bytes)`` sends a window
        update; stream 0 is the connection."""
        self.held = held
        self.update = update
        self._size = size
        # The bytes that the peer may still send, and the level at which to replenish the window.
        self.left = FIRST_WINDOW
        self.low = size - size // _PART
        self.bytes = 0
        # The part of ``bytes`` that is in complete messages, and a callback for when it decreases.
        self.unread = 0
        self.on_read: Callable[[], None] | None = None
        # Streams with an incomplete message, oldest first.
        self.growing: dict[StreamWindow, None] = {}
        # Streams whose window update is postponed until memory is available.
        self.waiting: dict[StreamWindow, None] = {}

    def received(self, size: int) -> None:
        """Account for ``size`` received bytes that belong to no open stream. Raises ConnectionFault
        if they exceed the window."""
        self.left -= size
        if self.left < 0:
            raise ConnectionFault(
                ErrorCode.FLOW_CONTROL_ERROR,
                "the peer exceeded the flow-control window of the connection",
            )

    def add(self, size: int) -> None:
        """Add ``size``, which may be negative, to the held bytes."""
        self.bytes += size
        self.held.add(size)

    def may_grow(self, stream: "StreamWindow") -> bool:
        """True if the stream's peer may send more."""
        if self.held.too_many:
            return next(iter(self.held.growing), stream) is stream
        if self.bytes > self._size:
            return next(iter(self.growing), stream) is stream
        return True

    def wait(self, stream: "StreamWindow") -> None:
        """Call the stream's ``replenish`` when memory may be available again."""
        self.waiting[stream] = None
        self.held.wait(self)

    def replenish(self) -> None:
        """Replenish the windows of the connection and its waiting streams, as far as the memory
        limits allow."""
        if self.waiting:
            waiting, self.waiting = self.waiting, {}
            for stream in waiting:
                stream.replenish()
        wanted = self._size
        if self.held.too_many or self.bytes > self._size:
            self.held.wait(self)
            # Grant only enough for the one stream that may continue.
            wanted = FIRST_WINDOW if self.growing else 0
        if wanted - self.left >= max(1, wanted // _PART):
            self.update(0, wanted - self.left)
            self.left = wanted

    def close(self) -> None:
        """Release all bytes that the connection holds, because it has been closed."""
        for stream in self.growing:
            self.held.growing.pop(stream, None)
        self.growing.clear()
        self.waiting.clear()
        self.add(-self.bytes)
        self.held.changed()


class StreamWindow:
    """The receive window of one stream. Its methods are called for every message, so they do as
    little as possible when no window update is due."""

    __slots__ = (
        "_connection",
        "_owed",
        "_part",
        "_partial",
        "_size",
        "_unread",
        "stream_id",
    )

    def __init__(self, connection: ConnectionWindow, stream_id: int, size: int) -> None:
        self.stream_id = stream_id
        self._connection = connection
        self._size = size
        self._part = size // _PART
        # Received bytes that no window update has covered yet.
        self._owed = 0
        # The bytes of complete messages that have not been read, and of the incomplete message.
        self._unread = 0
        self._partial = 0

    def received(self, size: int) -> None:
        """Account for ``size`` received bytes. Raises ConnectionFault if they exceed the window of
        the stream or the connection."""
        self._owed += size
        connection = self._connection
        connection.left -= size
        if self._owed > self._size or connection.left < 0:
            scope = (
                f"of stream {self.stream_id}" if self._owed > self._size else "of the connection"
            )
            raise ConnectionFault(
                ErrorCode.FLOW_CONTROL_ERROR, f"the peer exceeded the flow-control window {scope}"
            )

    def passed(self, size: int) -> None:
        """Account for ``size`` received bytes that the application consumes at once. Raises the
        same error as ``received``."""
        connection = self._connection
        self._owed += size
        connection.left -= size
        if self._owed >= self._part or connection.left <= connection.low:
            self.received(0)
            self.hold(0, 0)

    def hold(self, complete: int, partial: int) -> None:
        """Record that the stream holds ``complete`` more bytes of complete messages, and
        ``partial`` bytes of an incomplete message in total."""
        connection = self._connection
        connection.add(complete + partial - self._partial)
        self._unread += complete
        connection.unread += complete
        if partial or self._partial:
            self._note_partial(complete, partial)
        if self._owed >= self._part:
            self.replenish()
        if connection.left <= connection.low:
            connection.replenish()

    def _note_partial(self, complete: int, partial: int) -> None:
        if self._partial and (complete or not partial):
            self._stop_growing()
        if partial and (complete or not self._partial):
            self._connection.growing[self] = None
            self._connection.held.growing[self] = None
        self._partial = partial

    def read(self, size: int) -> None:
        """Release the ``size`` bytes of a message that the application has read."""
        self._unread -= size
        connection = self._connection
        connection.add(-size)
        connection.unread -= size
        if connection.on_read is not None:
            connection.on_read()
        if self._owed >= self._part:
            self.replenish()
        if connection.left <= connection.low or connection.waiting:
            connection.replenish()

    def replenish(self) -> None:
        """Replenish the window, if an update is due and the memory limits allow it."""
        if self._owed < self._part or self._unread > self._size // 2:
            return
        if not self._connection.may_grow(self):
            self._connection.wait(self)
            return
        owed, self._owed = self._owed, 0
        self._connection.update(self.stream_id, owed)

    def close(self) -> None:
        """Release all bytes that the stream holds, because it has been closed."""
        self._connection.waiting.pop(self, None)
        self._stop_growing()
        self._connection.add(-(self._unread + self._partial))
        self._connection.unread -= self._unread
        if self._connection.on_read is not None:
            self._connection.on_read()
        self._unread = self._partial = self._owed = 0
        self._connection.replenish()

    def _stop_growing(self) -> None:
        connection = self._connection
        if self in connection.growing:
            del connection.growing[self]
            connection.held.growing.pop(self, None)
            connection.held.changed()
