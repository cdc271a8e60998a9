"""Fields of a footer are preserved even if Parquet does not have them yet."""

import pytest

from millstream_server.sealing.parquet.thrift import List, decode_struct, encode_struct


@pytest.mark.parametrize(
    ("data", "values"),
    [
        (b"\x11\x12\x13\xff", {1: b"", 2: b"", 3: b"\xff"}),
        (b"\x16" + b"\xff" * 9 + b"\x01", {1: -(2**63)}),
        (b"\x05\xc8\x01\x03\x08\x02\x02ab", {100: -2, 1: b"ab"}),
        (b"\x27" + bytes(8), {2: bytes(8)}),
        (b"\x19\x21\x01\x02", {1: List(1, [b"\x01", b"\x02"])}),
        (b"\x19\xf5\x0f" + b"\x02" * 15, {1: List(5, [1] * 15)}),
    ],
)
def test_a_struct_is_encoded_as_it_was_read(data, values):
    struct, end = decode_struct(data + b"\0rest")
    assert (struct.values, end) == (values, len(data) + 1)
    assert encode_struct(struct) == data + b"\0"
