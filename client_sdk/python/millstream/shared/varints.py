"""Varints, the integers of Protobuf, Avro, Thrift and Kafka. This module is pure.

Each byte holds seven bits, lowest first, and its high bit is set if another byte follows. A signed
number is first mapped to an unsigned one by the zigzag encoding: 0, -1, 1, -2 become 0, 1, 2, 3.
"""

import struct

VARINT_BYTES_MAX = 10

_one_byte = struct.Struct("B").pack
_two_bytes = struct.Struct("BB").pack


def encode_varint(value: int) -> bytes:
    """Encode a non-negative integer in its shortest form."""
    if value < 0x80:
        return _one_byte(value)
    if value < 0x4000:
        return _two_bytes(value & 0x7F | 0x80, value >> 7)
    out = bytearray()
    while value > 0x7F:
        out.append((value & 0x7F) | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def read_varint(data: bytes | memoryview, at: int, end: int) -> tuple[int, int]:
    """Read a varint of at most 10 bytes from ``data[at:end]``, and return its value and the
    position after it. Padded varints are accepted, because some encoders pad lengths.

    Raises ValueError if it is truncated or too long.
    """
    if at < end and data[at] < 0x80:
        return data[at], at + 1
    value = shift = 0
    while at < end and shift < 7 * VARINT_BYTES_MAX:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        at += 1
        if byte < 0x80:
            return value, at
        shift += 7
    raise ValueError("a number is truncated or too long")


def decode_varint(data: bytes | memoryview, at: int, end: int) -> tuple[int, int]:
    """Like ``read_varint``, for the lengths in a batch, which has exactly one valid encoding.

    Raises ValueError if the varint is truncated, longer than 5 bytes or not in its shortest form.
    """
    if at + 1 < end:  # most lengths have one or two bytes
        first = data[at]
        if first < 0x80:
            return first, at + 1
        if 0 < (second := data[at + 1]) < 0x80:
            return first & 0x7F | second << 7, at + 2
    value = shift = 0
    for index in range(at, min(end, at + 5)):
        byte = data[index]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            if byte == 0 and shift:
                raise ValueError("varint is not in its shortest form")
            return value, index + 1
        shift += 7
    raise ValueError("varint is truncated or too long")


def to_zigzag(number: int) -> int:
    """Map a signed integer of at most 64 bits to the unsigned integer that encodes it."""
    return number << 1 ^ number >> 63


def from_zigzag(zigzag: int) -> int:
    """Return the signed integer that ``to_zigzag`` maps to this one."""
    return zigzag >> 1 ^ -(zigzag & 1)
