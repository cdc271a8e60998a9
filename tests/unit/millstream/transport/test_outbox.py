"""What a connection sends, and in which order."""

from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.transport.frame_reader import FrameReader
from millstream.transport.frames import (
    DATA,
    END_STREAM,
    FIRST_WINDOW,
    PING,
    WINDOW_MAX,
    ConnectionFault,
    StreamFault,
    frame,
)
from millstream.transport.messages import MessageReader
from millstream.transport.outbox import Outbox, StreamOutbox


class Receiver:
    """Reads what is written, and keeps to the windows that it gave."""

    def __init__(self) -> None:
        self.reader = FrameReader(1 << 20, 1 << 14)
        self.messages: dict[int, list[bytes]] = {}
        self.readers: dict[int, MessageReader] = {}
        self.received: dict[int, int] = {}
        self.order: list[int] = []
        self.ended: set[int] = set()

    def write(self, outbox: Outbox, bytes_max: int) -> int:
        data = b"".join(outbox.take(bytes_max))
        self.reader.feed(memoryview(data), self)
        return len(data)

    def data_received(self, stream_id: int, data: memoryview, flow: int, end: bool) -> None:
        assert stream_id not in self.ended
        self.received[0] = self.received.get(0, 0) + flow
        self.received[stream_id] = self.received.get(stream_id, 0) + flow
        reader = self.readers.setdefault(stream_id, MessageReader(1 << 24))
        self.messages.setdefault(stream_id, []).extend(reader.feed(data) if data else ())
        self.order.append(stream_id)
        if end:
            self.ended.add(stream_id)

    def frame_received(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        self.order.append(-kind)


@given(
    messages=st.lists(st.lists(st.integers(0, 200_000), max_size=5), min_size=1, max_size=5),
    seed=st.integers(0, 1 << 16),
)
def test_every_stream_arrives_whole_and_in_order(messages: list[list[int]], seed: int) -> None:
    random = Random(seed)
    outbox, receiver = Outbox(lambda: None, pytest.fail), Receiver()
    streams = [
        StreamOutbox(number * 2 + 1, 50_000, lambda: None) for number in range(len(messages))
    ]
    granted = {0: FIRST_WINDOW, **{stream.stream_id: 50_000 for stream in streams}}
    left = [[bytes([number]) * size for size in one] for number, one in enumerate(messages)]
    expected = {
        stream.stream_id: list(one) for stream, one in zip(streams, left, strict=True) if one
    }
    for _ in range(10_000):
        number = random.randrange(len(streams))
        stream = streams[number]
        if left[number]:
            outbox.message(stream, left[number].pop(0))
            if not left[number]:
                outbox.end(stream)
        receiver.write(outbox, random.choice([0, 1_000, 128 * 1024]))
        size = random.randrange(1, 60_000)
        if random.random() < 0.5:
            granted[0] += size
            outbox.widen(size)
        else:
            granted[stream.stream_id] += size
            outbox.widen_stream(stream, size)
        for stream_id, received in receiver.received.items():
            assert received <= granted[stream_id]
        if len(receiver.ended) == len(expected):
            break
    assert {key: one for key, one in receiver.messages.items() if one} == expected


def test_small_messages_and_control_frames_go_before_bulk() -> None:
    outbox, receiver = Outbox(lambda: None, pytest.fail), Receiver()
    outbox.widen(1 << 24)
    bulk, small = (StreamOutbox(number, 1 << 24, lambda: None) for number in (1, 3))
    outbox.message(bulk, bytes(1 << 20))
    assert receiver.write(outbox, 128 * 1024) < 200 * 1024
    outbox.message(small, b"small")
    outbox.control(frame(PING, 0, 0, bytes(8)))
    receiver.write(outbox, 128 * 1024)
    assert receiver.order.index(3) < len(receiver.order) - 1
    assert receiver.messages[3] == [b"small"]
    first_turn = receiver.order.index(3)
    assert receiver.order[first_turn : first_turn + 2] == [3, -PING]


def test_large_messages_share_the_connection() -> None:
    outbox, receiver = Outbox(lambda: None, pytest.fail), Receiver()
    outbox.widen(1 << 24)
    outbox.frame_max = 1 << 16
    for number in (1, 3, 5):
        outbox.message(StreamOutbox(number, 1 << 24, lambda: None), bytes(1 << 18))
    while outbox.pending:
        receiver.write(outbox, 1)
    assert receiver.order[:6] == [1, 3, 5, 1, 3, 5]


def test_a_stream_that_is_dropped_sends_nothing_more() -> None:
    outbox, receiver = Outbox(lambda: None, pytest.fail), Receiver()
    first, second = (StreamOutbox(number, 1 << 24, lambda: None) for number in (1, 3))
    outbox.message(first, bytes(40_000))
    outbox.message(second, bytes(20_000))
    outbox.drop(first)
    outbox.end(second)
    while outbox.pending:
        receiver.write(outbox, 1 << 20)
    assert set(receiver.received) == {0, 3}
    assert receiver.ended == {3}


def test_settings_may_take_a_window_back() -> None:
    outbox, receiver = Outbox(lambda: None, pytest.fail), Receiver()
    stream = StreamOutbox(1, 10_000, lambda: None)
    outbox.message(stream, bytes(8_000))
    outbox.widen_stream(stream, -9_000)
    while outbox.pending:
        receiver.write(outbox, 1 << 20)
    assert receiver.received[1] == 1_000
    outbox.widen_stream(stream, 10_000)
    while outbox.pending:
        receiver.write(outbox, 1 << 20)
    assert len(receiver.messages[1]) == 1


def test_windows_that_overflow_are_refused() -> None:
    outbox = Outbox(lambda: None, pytest.fail)
    with pytest.raises(ConnectionFault, match="overflows"):
        outbox.widen(WINDOW_MAX)
    stream = StreamOutbox(1, 10, lambda: None)
    with pytest.raises(StreamFault, match="overflows"):
        outbox.widen_stream(stream, WINDOW_MAX)


def test_an_empty_stream_ends_by_a_frame_of_its_own() -> None:
    outbox = Outbox(lambda: None, pytest.fail)
    outbox.end(StreamOutbox(5, 10, lambda: None))
    assert outbox.take(0) == [frame(DATA, END_STREAM, 5)]


def test_a_frame_that_can_wait_leaves_with_the_next_write() -> None:
    wakes, written = [], []
    outbox = Outbox(lambda: wakes.append(None), written.append)
    outbox.piggyback(b"update")
    assert not wakes
    assert outbox.message(StreamOutbox(1, FIRST_WINDOW, lambda: None), b"report", at_once=True)
    assert (len(wakes), written) == (1, [])
    update, report = outbox.take(0)
    assert update == b"update"
    assert report.endswith(b"report")


def test_a_second_frame_that_can_wait_sends_both() -> None:
    wakes = []
    outbox = Outbox(lambda: wakes.append(None), lambda _: None)
    outbox.piggyback(b"first")
    outbox.piggyback(b"second")
    assert wakes
    assert outbox.take(0) == [b"first", b"second"]
