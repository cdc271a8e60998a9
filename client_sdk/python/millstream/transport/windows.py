"""How much a peer may send: HTTP/2's windows of the receiving side. Pure.

What is in memory is *held*: complete messages that were not read yet, and the pieces of those that
are still arriving. The windows keep it bounded, and still let every message through:

* A stream's window is given back as bytes arrive, but not while complete messages fill half of it.
  So a slow reader costs one window, and a message may be larger than the window.
* While a connection, or the whole process, holds more than it may, only the stream whose message
  began to arrive first goes on. So memory stays bounded, and half messages never block one another.
"""

from collections.abc import Callable

from millstream.transport.frames import FIRST_WINDOW, ConnectionFault, ErrorCode

# A window is given back in parts of this size, so that updates stay few.
_PART = 4


class HeldBytes:
    """What all connections of a process hold together."""

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self.bytes = 0
        # Streams with a message that is arriving, in the order in which these began.
        self.growing: dict[StreamWindow, None] = {}
        # Connections that would let their peer send more.
        self._waiting: dict[ConnectionWindow, None] = {}

    @property
    def too_many(self) -> bool:
        """True while only the oldest of the growing streams goes on."""
        return self.bytes > self._bytes_max

    def wait(self, connection: "ConnectionWindow") -> None:
        """Call the connection's ``give_back`` when there may be room again."""
        self._waiting[connection] = None

    def add(self, size: int) -> None:
        """So many bytes more are in memory, or fewer."""
        before = self.bytes
        self.bytes += size
        if before > self._bytes_max >= self.bytes:
            self.changed()

    def changed(self) -> None:
        """There is room again, or another stream is the oldest."""
        waiting, self._waiting = self._waiting, {}
        for connection in waiting:
            connection.give_back()


class ConnectionWindow:
    """The window of one connection, and what its streams have in common."""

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
        # What the peer may still send, and when to let it send more.
        self.left = FIRST_WINDOW
        self.low = size - size // _PART
        self.bytes = 0
        # The part of ``bytes`` that is in complete messages, and a callback for when it falls.
        self.unread = 0
        self.on_read: Callable[[], None] | None = None
        # Streams with a message that is arriving, oldest first.
        self.growing: dict[StreamWindow, None] = {}
        # Streams that would let their peer send more.
        self.waiting: dict[StreamWindow, None] = {}

    def received(self, size: int) -> None:
        """So many bytes arrived that belong to no stream. Raises ConnectionFault when the window
        was smaller."""
        self.left -= size
        if self.left < 0:
            raise ConnectionFault(
                ErrorCode.FLOW_CONTROL_ERROR,
                "the peer exceeded the flow-control window of the connection",
            )

    def add(self, size: int) -> None:
        """So many bytes more are in memory, or fewer."""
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
        """Call the stream's ``give_back`` when there may be room again."""
        self.waiting[stream] = None
        self.held.wait(self)

    def give_back(self) -> None:
        """Let the peer send what there is room for now."""
        if self.waiting:
            waiting, self.waiting = self.waiting, {}
            for stream in waiting:
                stream.give_back()
        wanted = self._size
        if self.held.too_many or self.bytes > self._size:
            self.held.wait(self)
            # Enough for the one stream that goes on.
            wanted = FIRST_WINDOW if self.growing else 0
        if wanted - self.left >= max(1, wanted // _PART):
            self.update(0, wanted - self.left)
            self.left = wanted

    def close(self) -> None:
        """The connection is over, and nothing of it is in memory any more."""
        for stream in self.growing:
            self.held.growing.pop(stream, None)
        self.growing.clear()
        self.waiting.clear()
        self.add(-self.bytes)
        self.held.changed()


class StreamWindow:
    """The window of one stream. Its methods are called for every message: they go the short way
    where nothing is to be given back."""

    __slots__ = (
        "_connection",
        "_left",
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
        self._size = self._left = size
        self._part = size // _PART
        # Bytes that arrived and were not given back.
        self._owed = 0
        # Bytes of complete messages that were not read, and of one that is arriving.
        self._unread = 0
        self._partial = 0

    def received(self, size: int) -> None:
        """So many bytes arrived. Raises ConnectionFault when a window was smaller."""
        self._left -= size
        self._owed += size
        connection = self._connection
        connection.left -= size
        if self._left < 0 or connection.left < 0:
            whose = f"of stream {self.stream_id}" if self._left < 0 else "of the connection"
            raise ConnectionFault(
                ErrorCode.FLOW_CONTROL_ERROR, f"the peer exceeded the flow-control window {whose}"
            )

    def hold(self, complete: int, partial: int) -> None:
        """What has arrived holds ``complete`` bytes of new messages, and ``partial`` bytes of one
        that is not complete."""
        connection = self._connection
        connection.add(complete + partial - self._partial)
        self._unread += complete
        connection.unread += complete
        if partial or self._partial:
            self._note_partial(complete, partial)
        if self._owed >= self._part:
            self.give_back()
        if connection.left <= connection.low:
            connection.give_back()

    def _note_partial(self, complete: int, partial: int) -> None:
        if self._partial and (complete or not partial):
            self._stop_growing()
        if partial and (complete or not self._partial):
            self._connection.growing[self] = None
            self._connection.held.growing[self] = None
        self._partial = partial

    def read(self, size: int) -> None:
        """A message of so many bytes was read."""
        self._unread -= size
        connection = self._connection
        connection.add(-size)
        connection.unread -= size
        if connection.on_read is not None:
            connection.on_read()
        if self._owed >= self._part:
            self.give_back()
        if connection.left <= connection.low or connection.waiting:
            connection.give_back()

    def give_back(self) -> None:
        """Let the peer send what there is room for now."""
        if self._owed < self._part or self._unread > self._size // 2:
            return
        if not self._connection.may_grow(self):
            self._connection.wait(self)
            return
        self._left += self._owed
        owed, self._owed = self._owed, 0
        self._connection.update(self.stream_id, owed)

    def close(self) -> None:
        """The stream is over, and nothing of it is in memory any more."""
        self._connection.waiting.pop(self, None)
        self._stop_growing()
        self._connection.add(-(self._unread + self._partial))
        self._connection.unread -= self._unread
        if self._connection.on_read is not None:
            self._connection.on_read()
        self._unread = self._partial = self._owed = 0
        self._connection.give_back()

    def _stop_growing(self) -> None:
        connection = self._connection
        if self in connection.growing:
            del connection.growing[self]
            connection.held.growing.pop(self, None)
            connection.held.changed()
