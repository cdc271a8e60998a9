"""Thrift's compact protocol, as far as a Parquet footer uses it. No I/O.

Values are decoded without a schema, so fields that a later version of Parquet adds are preserved.

A field begins with one byte: the distance from the previous field's number, and the type. For
example, ``15 04 00`` is a struct whose field 1 is the 32-bit integer 2, in zigzag encoding.

pyarrow exposes no page header, and cannot change a position in a footer: ``append_row_groups``
keeps those of the other file. ``pages`` and ``footer`` need both, and state what that saves.
"""

from typing import Any, NamedTuple

from millstream.shared.varints import encode_varint, from_zigzag, read_varint, to_zigzag

# The numbers of the types.
_TRUE = 1
_FALSE = 2
_BYTE = 3
_I16 = 4
_I32 = 5
_I64 = 6
_DOUBLE = 7
_BINARY = 8
_LIST = 9
_STRUCT = 12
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
    struct = Struct(types={}, values={})
    number = 0
    while head := data[at]:
        at += 1
        step = head >> 4
        if step:
            number += step
        else:
            number, at = _decode(_I16, data, at)
        kind = head & _NIBBLE_MAX
        struct.types[number] = kind
        struct.values[number], at = _decode(kind, data, at)
    return struct, at + 1


def encode_struct(struct: Struct) -> bytes:
    """Reverse ``decode_struct``. An inner struct may already be encoded."""
    data = bytearray()
    previous = 0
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
        zigzag, at = read_varint(data, at, len(data))
        return from_zigzag(zigzag), at
    if kind == _STRUCT:
        return decode_struct(data, at)
    if kind == _LIST:
        size = data[at] >> 4
        found = List(data[at] & _NIBBLE_MAX, [])
        at = at + 1
        if size == _NIBBLE_MAX:
            size, at = read_varint(data, at, len(data))
        for _ in range(size):  # A boolean item takes a byte.
            item, at = _decode(max(_BYTE, found.item_type), data, at)
            found.items.append(item)
        return found, at
    if kind == _BINARY:
        size, at = read_varint(data, at, len(data))
    else:
        size = _FIXED_BYTES[kind]
    return data[at : at + size], at + size


def _encode(kind: int, value: Any) -> bytes:
    if _I16 <= kind <= _I64:
        return encode_varint(to_zigzag(value))
    if kind == _STRUCT:
        return value if isinstance(value, bytes) else encode_struct(value)
    if kind == _LIST:
        item_type, items = value
        head = bytes([min(len(items), _NIBBLE_MAX) << 4 | item_type])
        size = encode_varint(len(items)) if len(items) >= _NIBBLE_MAX else b""
        return b"".join([head, size, *[_encode(item_type, item) for item in items]])
    return (encode_varint(len(value)) if kind == _BINARY else b"") + bytes(value)
