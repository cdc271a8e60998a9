"""Frames come out the same however their bytes arrive."""

from contextlib import suppress
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.transport.frame_reader import FrameReader
from millstream.transport.frames import (
    DATA,
    END_STREAM,
    FIRST_FRAME_MAX,
    HEADERS,
    PADDED,
    PING,
    ConnectionFault,
    frame,
)


class Notes:
    """Puts the pieces of DATA frames together."""

    def __init__(self) -> None:
        self.frames: list[tuple[object, ...]] = []
        self.data: dict[int, bytearray] = {}
        self.flow_bytes = 0

    def data_received(
        self, stream_id: int, data: memoryview, flow_bytes: int, end_stream: bool
    ) -> None:
        self.data.setdefault(stream_id, bytearray()).extend(data)
        self.flow_bytes += flow_bytes
        if end_stream:
            self.frames.append(("end", stream_id))

    def frame_received(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        self.frames.append((kind, flags, stream_id, payload))


def read(pieces: list[bytes]) -> Notes:
    reader, notes = FrameReader(20_000, 1_000), Notes()
    for piece in pieces:
        reader.feed(memoryview(reader.kept + piece), notes)
    assert not reader.kept
    return notes


def padded(data: bytes, padding: int) -> bytes:
    return bytes([padding]) + data + bytes(padding)


FRAMES = st.lists(
    st.one_of(
        st.builds(
            lambda data, end, stream: frame(DATA, END_STREAM if end else 0, stream, data),
            st.binary(max_size=300),
            st.booleans(),
            st.integers(1, 5),
        ),
        st.builds(
            lambda data, padding, stream: frame(DATA, PADDED, stream, padded(data, padding)),
            st.binary(max_size=50),
            st.integers(0, 255),
            st.integers(1, 5),
        ),
        st.builds(
            lambda kind, flags, stream, payload: frame(kind, flags, stream, payload),
            st.sampled_from([HEADERS, PING, 77]),
            st.integers(0, 255),
            st.integers(0, 5),
            st.binary(max_size=100),
        ),
    ),
    max_size=20,
)


@given(frames=FRAMES, cuts=st.lists(st.integers(0, 4000), max_size=30))
def test_pieces_of_any_size_give_the_same_frames(frames: list[bytes], cuts: list[int]) -> None:
    data = b"".join(frames)
    places = sorted({0, len(data), *(cut % (len(data) + 1) for cut in cuts)})
    pieces = [data[a:b] for a, b in pairwise(places)]
    whole, parts = read([data]), read(pieces)
    assert parts.data == whole.data
    assert parts.frames == whole.frames
    assert parts.flow_bytes == whole.flow_bytes


@given(
    heads=st.lists(
        st.sampled_from([(0, 1), (0, 1), (0, 3), (END_STREAM, 1), (PADDED, 1)]), max_size=8
    ),
    step=st.integers(10_000, 140_000),
)
def test_runs_of_full_frames_keep_their_streams_and_ends(heads, step):
    data = b"".join(
        frame(DATA, flags, stream, bytes([number]) * FIRST_FRAME_MAX)
        for number, (flags, stream) in enumerate(heads)
    )
    in_runs, never_whole = (
        read([data[at : at + size] for at in range(0, len(data), size)]) for size in (step, 5_000)
    )
    assert vars(in_runs) == vars(never_whole)


@given(garbage=st.binary(max_size=500))
def test_garbage_is_refused_or_waited_for(garbage: bytes) -> None:
    reader, notes = FrameReader(10_000, 1_000), Notes()
    with suppress(ConnectionFault):
        reader.feed(memoryview(garbage), notes)


def test_frames_that_are_too_long_are_refused_before_they_arrive() -> None:
    for kind, size in ((DATA, 10_001), (HEADERS, 1_001)):
        reader = FrameReader(10_000, 1_000)
        with pytest.raises(ConnectionFault, match="too long"):
            reader.feed(memoryview(frame(kind, 0, 1, bytes(size))[:9]), Notes())


def test_a_padded_frame_is_handed_on_as_it_arrives() -> None:
    """One may be longer than all that is read at a time."""
    data = frame(DATA, PADDED | END_STREAM, 1, padded(b"x" * 5_000, 200))
    reader, notes = FrameReader(10_000, 1_000), Notes()
    for at in range(0, len(data), 100):
        reader.feed(memoryview(reader.kept + data[at : at + 100]), notes)
        assert not reader.kept
        assert len(notes.data[1]) == min(max(0, at + 90), 5_000)
    assert notes.frames == [("end", 1)]
    assert notes.flow_bytes == 5_201


def test_padding_longer_than_its_frame_is_refused() -> None:
    for payload in (b"\x05abc", b"\x01", b""):
        with pytest.raises(ConnectionFault, match="padding"):
            read([frame(DATA, PADDED, 1, payload)])
