"""Header blocks and what gRPC puts into them."""

from contextlib import suppress

import grpc
import pytest
from hpack import Decoder, Encoder
from hypothesis import given
from hypothesis import strategies as st

from millstream.transport.frames import ConnectionFault, ErrorCode
from millstream.transport.header_fields import (
    FieldDecoder,
    encode_fields,
    metadata_fields,
    metadata_of,
    read_status,
    read_timeout,
    status_fields,
    timeout_field,
)

S = grpc.StatusCode
FIELDS = st.lists(
    st.tuples(st.binary(min_size=1, max_size=40), st.binary(max_size=400)), max_size=8
)


@given(fields=FIELDS)
def test_blocks_are_read_by_others_and_here(fields: list[tuple[bytes, bytes]]) -> None:
    block = encode_fields(fields)
    assert [tuple(field) for field in Decoder(1 << 20).decode(block, raw=True)] == fields
    assert FieldDecoder().decode(block) == fields


def test_blocks_of_encoders_with_a_table_are_read() -> None:
    encoder, decoder = Encoder(), FieldDecoder()
    fields = [(b":path", b"/a/b"), (b"custom", b"value"), (b"other", b"\xff")]
    for _ in range(3):
        assert decoder.decode(encoder.encode(fields)) == fields


@given(block=st.binary(max_size=200))
def test_garbage_ends_the_connection_or_is_a_block(block: bytes) -> None:
    with suppress(ConnectionFault):
        FieldDecoder().decode(block)


def test_a_block_that_unpacks_to_very_much_ends_the_connection() -> None:
    """One entry of the table, named again and again (CVE-2016-6581)."""
    bomb = Encoder().encode([(b"a", b"x" * 4000)], huffman=False) + b"\xbe" * 50_000
    with pytest.raises(ConnectionFault) as caught:
        FieldDecoder().decode(bomb)
    assert caught.value.code is ErrorCode.ENHANCE_YOUR_CALM


TEXT = st.text(st.characters(min_codepoint=0x20, max_codepoint=0x7E), max_size=50)


@given(
    metadata=st.lists(
        st.one_of(
            st.tuples(st.sampled_from(["a", "x-b", "c.d_1"]), TEXT),
            st.tuples(st.sampled_from(["a-bin", "b-bin"]), st.binary(max_size=50)),
        ),
        max_size=8,
    )
)
def test_metadata_survives(metadata: list[tuple[str, str | bytes]]) -> None:
    assert metadata_of(metadata_fields(metadata)) == tuple(metadata)


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("", "x"),
        ("a b", "x"),
        (":path", "x"),
        ("te", "x"),
        ("grpc-status", "0"),
        ("a", "ä"),
        ("a", "\n"),
    ],
)
def test_metadata_that_cannot_be_sent_is_refused(key: str, value: str) -> None:
    with pytest.raises(ValueError, match="metadata"):
        metadata_fields([(key, value)])


@given(
    code=st.sampled_from(list(S)),
    details=st.text(st.characters(exclude_categories=("Cs",)), max_size=60),
)
def test_status_survives(code: grpc.StatusCode, details: str) -> None:
    fields = status_fields(code, details, [])
    assert all(0x20 <= byte <= 0x7E for _, value in fields for byte in value)
    assert read_status(fields) == (code, details)


def test_answers_that_are_not_from_grpc() -> None:
    assert read_status([(b":status", b"503")])[0] is S.UNAVAILABLE
    assert read_status([(b":status", b"404")])[0] is S.UNIMPLEMENTED
    assert read_status([(b":status", b"200")])[0] is S.UNKNOWN
    assert read_status([(b":status", b"abc")])[0] is S.UNKNOWN
    for number in (b"99", b"", b"-1", b"9" * 5_000):  # Python refuses to read the last one
        assert read_status([(b"grpc-status", number)])[0] is S.UNKNOWN
        assert read_status([(b":status", number)])[0] is S.UNKNOWN


@given(seconds=st.floats(0, 1e9))
def test_timeouts_are_never_shorter_on_the_wire(seconds: float) -> None:
    read = read_timeout(timeout_field(seconds))
    assert read is not None
    assert seconds * (1 - 1e-12) <= read <= seconds * 1.001 + 1e-9 or seconds > 3e5


def test_timeouts_that_are_none() -> None:
    for text in (b"", b"1", b"123456789S", b"-1S", b"1s"):
        assert read_timeout(text) is None
