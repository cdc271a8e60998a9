"""Thrift's compact protocol, as far as a Parquet footer uses it. No I/O.

Values are decoded without a schema, so fields that a later version of Parquet adds are preserved.
"""

from typing import Any, NamedTuple

from millstream.record.wire import encode_varint

_TRUE, _FALSE, _BYTE, _I16, _I32, _I64, _DOUBLE, _BINARY, _LIST, _STRUCT = *range(1, 10), 12
# A boolean field has its value in its type.
_FIXED_BYTES = {_TRUE: 0, _FALSE: 0, _BYTE: 1, _DOUBLE: 8}
_NIBBLE_MAX = 15


class Struct(NamedTuple):
    """The type and the value of each field, by its number."""

    types: dict[int, int]
    values: dict[int, Any]


class List(NamedTuple):
    """Values of one type."""

    item_type: int
    items: list[Any]


def decode_struct(data: bytes, at: int = 0) -> tuple[Struct, int]:
    """Return the struct at a position of valid data, and its end."""
    types, values = struct = Struct({}, {})
    number = 0
    while head := data[at]:
        number, at = (number + (head >> 4), at + 1) if head >> 4 else _decode(_I16, data, at + 1)
        types[number] = kind = head & _NIBBLE_MAX
        values[number], at = _decode(kind, data, at)
    return struct, at + 1


def encode_struct(struct: Struct) -> bytes:
    """Reverse ``decode_struct``."""
    data, previous = bytearray(), 0
    for number, kind in struct.types.items():
        if 0 < number - previous <= _NIBBLE_MAX:
            data.append((number - previous) << 4 | kind)
        else:
            data += bytes([kind]) + _encode(_I16, number)
        data += _encode(kind, struct.values[number])
        previous = number
    return bytes(data) + b"\0"


def _decode(kind: int, data: bytes, at: int) -> tuple[Any, int]:
    if _I16 <= kind <= _I64:
        zigzag, at = _varint(data, at)
        return zigzag >> 1 ^ -(zigzag & 1), at
    if kind == _STRUCT:
        return decode_struct(data, at)
    if kind == _LIST:
        size, found, at = data[at] >> 4, List(data[at] & _NIBBLE_MAX, []), at + 1
        if size == _NIBBLE_MAX:
            size, at = _varint(data, at)
        for _ in range(size):  # A boolean item takes a byte.
            item, at = _decode(max(_BYTE, found.item_type), data, at)
            found.items.append(item)
        return found, at
    size, at = _varint(data, at) if kind == _BINARY else (_FIXED_BYTES[kind], at)
    return data[at : at + size], at + size


def _varint(data: bytes, at: int) -> tuple[int, int]:
    """Unlike the lengths in a batch, these numbers have up to 64 bits."""
    number = shift = 0
    while (byte := data[at]) & 0x80:
        number, shift, at = number | (byte & 0x7F) << shift, shift + 7, at + 1
    return number | byte << shift, at + 1


def _encode(kind: int, value: Any) -> bytes:
    if _I16 <= kind <= _I64:
        return encode_varint(value << 1 ^ value >> 63)
    if kind == _STRUCT:
        return encode_struct(value)
    if kind == _LIST:
        item_type, items = value
        head = bytes([min(len(items), _NIBBLE_MAX) << 4 | item_type])
        size = encode_varint(len(items)) if len(items) >= _NIBBLE_MAX else b""
        return b"".join([head, size, *[_encode(item_type, item) for item in items]])
    return (encode_varint(len(value)) if kind == _BINARY else b"") + bytes(value)
