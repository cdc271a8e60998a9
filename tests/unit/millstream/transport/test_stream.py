"""What a stream does with messages that cannot be accepted, and what it holds in memory."""

import gzip

import grpc
import pytest

from millstream.transport.messages import MessageFault, MessageReader, gunzip, prefix
from millstream.transport.outbox import Outbox
from millstream.transport.stream import Stream
from millstream.transport.windows import ConnectionWindow, HeldBytes

S = grpc.StatusCode


class Owner:
    """See ``StreamOwner``."""

    def __init__(self) -> None:
        self.refused: list[grpc.StatusCode] = []

    def stream_lost(self, code: int | None, reason: str) -> None:
        raise AssertionError(reason)

    def message_refused(self, fault: MessageFault) -> None:
        self.refused.append(fault.code)

    def data_ended(self) -> None:
        pass


@pytest.fixture
def held() -> HeldBytes:
    return HeldBytes(1_000_000)


@pytest.fixture
def owner() -> Owner:
    return Owner()


@pytest.fixture
def stream(held: HeldBytes, owner: Owner) -> Stream:
    outbox = Outbox(lambda: None, pytest.fail)
    window = ConnectionWindow(65_535, held, lambda stream_id, size: None)
    reader = MessageReader(10_000, gunzip)
    return Stream(1, owner, outbox, 65_535, window, 65_535, reader, lambda stream: None, {})


def receive(stream: Stream, data: bytes, *, end: bool = False) -> None:
    stream.data_received(memoryview(data), len(data), end)


@pytest.mark.parametrize(
    ("rest", "end", "code"),
    [(prefix(10_001), False, S.RESOURCE_EXHAUSTED), (prefix(9) + b"x", True, S.INTERNAL)],
)
async def test_messages_before_one_that_is_refused_are_read(
    stream: Stream, owner: Owner, rest: bytes, end: bool, code: grpc.StatusCode
) -> None:
    receive(stream, prefix(1) + b"a" + rest, end=end)
    assert owner.refused == [code]
    assert stream.peer_ended is end
    assert await stream.receive() == b"a"


async def test_what_waits_to_be_read_is_as_large_as_it_was_sent(
    stream: Stream, held: HeldBytes
) -> None:
    packed = gzip.compress(bytes(10_000))
    data = b"\x01" + len(packed).to_bytes(4, "big") + packed
    receive(stream, data * 100)
    assert held.bytes == len(data) * 100
    assert await stream.receive() == bytes(10_000)
    assert held.bytes == len(data) * 99


async def test_a_message_that_cannot_be_unpacked_fails_its_reader(
    stream: Stream, held: HeldBytes
) -> None:
    receive(stream, b"\x01\0\0\0\x08nonsense")
    with pytest.raises(MessageFault, match="gzip"):
        await stream.receive()
    assert not held.bytes
