"""Varints have their shortest form, and malformed ones are rejected."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.shared.varints import (
    decode_varint,
    encode_varint,
    from_zigzag,
    read_varint,
    to_zigzag,
)


@given(st.integers(0, 2**35 - 1))
def test_a_length_is_decoded_as_it_was_encoded(value: int) -> None:
    data = encode_varint(value)
    assert decode_varint(data + b"\xff", 0, len(data) + 1) == (value, len(data))
    with pytest.raises(ValueError, match="truncated"):
        decode_varint(data, 0, len(data) - 1)


@given(st.integers(-(2**63), 2**63 - 1))
def test_a_signed_number_is_read_as_it_was_encoded(number: int) -> None:
    data = b"\xff" + encode_varint(to_zigzag(number))
    zigzag, end = read_varint(data, 1, len(data))
    assert (from_zigzag(zigzag), end) == (number, len(data))
    with pytest.raises(ValueError, match="truncated"):
        read_varint(data, 1, len(data) - 1)


def test_zigzag_alternates_between_the_signs() -> None:
    assert [to_zigzag(number) for number in (0, -1, 1, -2)] == [0, 1, 2, 3]


def test_only_the_lenient_reader_accepts_padding() -> None:
    assert read_varint(b"\x81\x00", 0, 2) == (1, 2)
    with pytest.raises(ValueError, match="shortest form"):
        decode_varint(b"\x81\x00", 0, 2)


def test_varints_that_are_too_long_are_rejected() -> None:
    with pytest.raises(ValueError, match="too long"):
        read_varint(b"\x80" * 10 + b"\x01", 0, 11)
    with pytest.raises(ValueError, match="too long"):
        decode_varint(b"\x80" * 5 + b"\x01", 0, 6)
