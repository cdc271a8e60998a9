"""Finds the fields of an encoded Protobuf message without copying or decoding them.

Protobuf's parser decodes a whole message in one step and fails on the first bad value. With this
module, an export is decoded one log record at a time.
"""

from collections.abc import Iterator

_VARINT, _FIXED_64, _LENGTH_DELIMITED, _FIXED_32 = 0, 1, 2, 5


def delimited_tag(number: int) -> int:
    """The tag of a field that holds a message, a string or bytes."""
    return number << 3 | _LENGTH_DELIMITED


def fields(data: memoryview) -> Iterator[tuple[int, int, int]]:
    """Yield each field's tag and the start and end positions of its value. Raises ValueError."""
    at, size = 0, len(data)
    while at < size:
        tag = data[at]
        if tag < 0x80:
            at += 1
        else:
            tag, at = _varint(data, at)
        wire_type = tag & 7
        if wire_type == _LENGTH_DELIMITED:
            length, at = _varint(data, at)
            end = at + length
        elif wire_type == _VARINT:
            end = _varint(data, at)[1]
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


def _varint(data: memoryview, at: int) -> tuple[int, int]:
    """Return a varint and the position after it. Padded varints are accepted, because some encoders
    pad lengths."""
    value = shift = 0
    size = len(data)
    while at < size and shift < 64:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        at += 1
        if byte < 0x80:
            return value, at
        shift += 7
    raise ValueError("a number is truncated or too long")
