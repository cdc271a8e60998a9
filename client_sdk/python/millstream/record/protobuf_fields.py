"""Finds the fields of an encoded Protobuf message without copying or decoding them.

Protobuf's parser decodes a whole message in one step and fails on the first bad value. With this
module, a large message is decoded one part at a time.
"""

from collections.abc import Iterator

from millstream.shared.varints import read_varint

_VARINT, _FIXED_64, _LENGTH_DELIMITED, _FIXED_32 = 0, 1, 2, 5


def delimited_tag(number: int) -> int:
    """The tag of a field that holds a message, a string or bytes."""
    return number << 3 | _LENGTH_DELIMITED


def fields(
    data: bytes | memoryview, at: int = 0, size: int | None = None
) -> Iterator[tuple[int, int, int]]:
    """Yield the tag of each field in ``data[at:size]``, and the start and end positions of its
    value in ``data``. Raises ValueError."""
    if size is None:
        size = len(data)
    while at < size:
        tag = data[at]
        if tag < 0x80:
            at += 1
        else:
            tag, at = read_varint(data, at, size)
        wire_type = tag & 7
        if wire_type == _LENGTH_DELIMITED:
            if at < size and (length := data[at]) < 0x80:
                at += 1
            elif at + 1 < size and (high := data[at + 1]) < 0x80:
                length, at = length - 0x80 + (high << 7), at + 2
            else:
                length, at = read_varint(data, at, size)
            end = at + length
        elif wire_type == _VARINT:
            end = read_varint(data, at, size)[1]
        elif wire_type in (_FIXED_64, _FIXED_32):
            end = at + (8 if wire_type == _FIXED_64 else 4)
        else:
            raise ValueError(f"a field has the wire type {wire_type}")
        if tag >> 3 == 0:
            raise ValueError("a field has the number 0")
        if end > size:
            raise ValueError("a field is truncated")
        yield tag, at, end
        at = end
