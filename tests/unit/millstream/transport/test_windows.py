"""Receiving windows: memory is bounded, and every message comes through."""

from random import Random

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from millstream.transport.frames import FIRST_WINDOW, ConnectionFault
from millstream.transport.windows import ConnectionWindow, HeldBytes, StreamWindow

STREAM = 20_000
CONNECTION = 100_000
PROCESS = 150_000


class Sender:
    """A peer that sends messages on one stream as fast as the windows let it."""

    def __init__(self, connection: "Peer", stream_id: int, sizes: list[int]) -> None:
        self.connection = connection
        self.window = StreamWindow(connection.window, stream_id, STREAM)
        self.allowed = STREAM
        self.sizes = sizes
        self.sent_of_first = 0
        self.unread: list[int] = []

    def send(self, size_max: int) -> None:
        """Send a piece of the next message, if there is a window for it."""
        if not self.sizes:
            return
        size = min(size_max, self.allowed, self.connection.allowed)
        size = min(size, self.sizes[0] - self.sent_of_first)
        if size <= 0:
            return
        self.allowed -= size
        self.connection.allowed -= size
        self.window.received(size)
        self.sent_of_first += size
        if self.sent_of_first == self.sizes[0]:
            self.unread.append(self.sizes.pop(0))
            self.sent_of_first = 0
            self.window.hold(self.unread[-1], 0)
        else:
            self.window.hold(0, self.sent_of_first)

    def read(self) -> None:
        if self.unread:
            self.window.read(self.unread.pop(0))


class Peer:
    """One connection with some streams."""

    def __init__(self, held: HeldBytes, sizes: list[list[int]]) -> None:
        self.allowed = FIRST_WINDOW
        self.window = ConnectionWindow(CONNECTION, held, self.update)
        self.window.replenish()
        self.senders = [Sender(self, number, list(one)) for number, one in enumerate(sizes, 1)]

    def update(self, stream_id: int, size: int) -> None:
        assert size > 0
        if stream_id:
            self.senders[stream_id - 1].allowed += size
        else:
            self.allowed += size


@example(sizes=[[[50_101], [50_101]], [[50_001]]], seed=0)
@given(
    sizes=st.lists(
        st.lists(st.lists(st.integers(1, 90_000), max_size=4), min_size=1, max_size=6),
        min_size=1,
        max_size=3,
    ),
    seed=st.integers(0, 1 << 16),
)
def test_all_messages_arrive_within_bounded_memory(sizes: list[list[list[int]]], seed: int) -> None:
    random = Random(seed)
    held = HeldBytes(PROCESS)
    peers = [Peer(held, sent) for sent in sizes]
    senders = [sender for peer in peers for sender in peer.senders]
    largest = max((size for sender in senders for size in sender.sizes), default=0)
    idle = 0
    while any(sender.sizes or sender.unread for sender in senders):
        before = [(len(peer.sizes), peer.sent_of_first, len(peer.unread)) for peer in senders]
        for sender in random.sample(senders, len(senders)):
            sender.send(random.choice([100, 5_000, 100_000]))
            if random.random() < 0.5:
                sender.read()
        # What every stream may hold, and one message that goes on.
        assert held.bytes <= PROCESS + len(senders) * STREAM + largest + FIRST_WINDOW
        idle = (
            0
            if before
            != [(len(peer.sizes), peer.sent_of_first, len(peer.unread)) for peer in senders]
            else idle + 1
        )
        assert idle < 100, "the messages block one another"
    assert held.bytes == 0
    assert not held.growing


def test_a_slow_reader_costs_one_window() -> None:
    peer = Peer(HeldBytes(PROCESS), [[1_000] * 1_000])
    (sender,) = peer.senders
    for _ in range(1_000):
        sender.send(1_000)
    assert STREAM // 2 < sum(sender.unread) <= STREAM * 3 // 2


def test_a_closed_stream_gives_its_memory_back() -> None:
    held = HeldBytes(PROCESS)
    peer = Peer(held, [[50_000], [300, 300]])
    for sender in peer.senders:
        sender.send(15_000)
    assert held.bytes == 15_300
    peer.senders[0].window.close()
    assert held.bytes == 300
    peer.window.close()
    assert held.bytes == 0
    assert not held.growing


def test_a_peer_that_ignores_a_window_is_refused() -> None:
    peer = Peer(HeldBytes(PROCESS), [[1]])
    with pytest.raises(ConnectionFault, match="window of stream 1"):
        peer.senders[0].window.received(STREAM + 1)
    with pytest.raises(ConnectionFault, match="window of the connection"):
        Peer(HeldBytes(PROCESS), [[1]]).window.received(CONNECTION + 1)
