"""Framing of messages in a stream's bytes."""

import gzip
import zlib
from itertools import pairwise

import grpc
import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.transport.messages import (
    Compressed,
    FirstMessageReader,
    MessageFault,
    MessageReader,
    gunzip,
    prefix,
)

S = grpc.StatusCode


def framed(message: bytes) -> bytes:
    return prefix(len(message)) + message


@given(
    messages=st.lists(st.binary(max_size=200), max_size=20),
    cuts=st.lists(st.integers(0, 4000), max_size=30),
)
def test_pieces_of_any_size_give_the_same_messages(messages: list[bytes], cuts: list[int]) -> None:
    data = b"".join(map(framed, messages))
    places = sorted({0, len(data), *(cut % (len(data) + 1) for cut in cuts)})
    reader = MessageReader(200)
    found = []
    for a, b in pairwise(places):
        found += reader.feed(memoryview(data)[a:b])
    assert found == messages
    assert not reader.partial_bytes


def test_what_is_missing_is_counted() -> None:
    reader = MessageReader(100)
    assert reader.feed(memoryview(framed(b"0123456789")[:3])) == []
    assert reader.partial_bytes == 3
    assert reader.feed(memoryview(framed(b"0123456789")[3:9])) == []
    assert reader.partial_bytes == 9
    assert reader.feed(memoryview(framed(b"0123456789")[9:] + b"\0")) == [b"0123456789"]
    assert reader.partial_bytes == 1


def test_a_message_above_the_limit_is_refused_by_its_prefix() -> None:
    for rest in (b"", bytes(11)):
        with pytest.raises(MessageFault, match=r"larger than max \(11 vs. 10\)") as caught:
            MessageReader(10).feed(memoryview(prefix(11) + rest))
        assert caught.value.code is S.RESOURCE_EXHAUSTED


def test_messages_before_one_that_is_refused_are_kept() -> None:
    with pytest.raises(MessageFault) as caught:
        MessageReader(10).feed(memoryview(framed(b"a") + framed(b"b") + prefix(11)))
    assert caught.value.before == [b"a", b"b"]


@pytest.mark.parametrize("compress", [gzip.compress, zlib.compress])
def test_compressed_messages_are_decompressed_when_they_are_read(compress: object) -> None:
    """Otherwise a stream of tiny compressed messages could fill the memory."""
    assert callable(compress)
    packed = compress(b"x" * 1000)
    data = b"\x01" + len(packed).to_bytes(4, "big") + packed
    reader = MessageReader(1000, gunzip)
    (message,) = reader.feed(memoryview(data))
    assert message == packed
    assert isinstance(message, Compressed)
    assert reader.decompress(message) == b"x" * 1000
    with pytest.raises(MessageFault) as caught:
        MessageReader(999, gunzip).decompress(message)
    assert caught.value.code is S.RESOURCE_EXHAUSTED
    with pytest.raises(MessageFault, match="grpc-encoding is not set"):
        MessageReader(1000).feed(memoryview(data))


@pytest.mark.parametrize("data", [b"nonsense", zlib.compress(b"x" * 100)[:-9]])
def test_what_cannot_be_unpacked_is_refused(data: bytes) -> None:
    with pytest.raises(MessageFault) as caught:
        gunzip(data, 1000)
    assert caught.value.code is S.INTERNAL


def test_an_unknown_flag_is_refused() -> None:
    with pytest.raises(MessageFault, match="flag 2"):
        MessageReader(10).feed(memoryview(b"\x02\0\0\0\x01a"))


@given(first=st.binary(max_size=20), size=st.integers(1, 60), bytes_max=st.sampled_from([0, 20]))
def test_only_the_first_message_is_read(first: bytes, size: int, bytes_max: int) -> None:
    reader, data = FirstMessageReader(bytes_max, None), memoryview(framed(first) + b"\xff" * 30)
    for at in range(0, len(data), size):
        completes = at < len(framed(first)) <= at + size
        assert reader.feed(data[at : at + size]) == [first[:bytes_max]] * completes
        assert not reader.partial_bytes


def test_an_oversized_first_message_is_rejected_by_its_prefix() -> None:
    with pytest.raises(MessageFault, match="larger than max"):
        FirstMessageReader(20, None).feed(memoryview(prefix(21)))
