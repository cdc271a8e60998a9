r"""Encodes a parsed OTLP/JSON message as Protobuf. This module does no I/O.

OTLP follows Protobuf's JSON mapping, except that trace and span ids are hexadecimal. Protobuf's own
converter would read them as Base64. It also rejects strings that the broker can store: bytes that
are not UTF-8 are passed on for the broker to repair, and half of a surrogate pair, which JavaScript
leaves when it truncates a string, is written as ``\uNNNN``.
"""

import base64
import struct
from collections.abc import Callable
from functools import cache, partial
from typing import Any

from google.protobuf.descriptor import FieldDescriptor as Field

from millstream.shared.varints import encode_varint
from millstream_server.runtime.text.field_names import quoted_name

_VARINT = 0
_FIXED_64 = 1
_LENGTH_DELIMITED = 2
_FIXED_32 = 5
_HEXADECIMAL = ("trace_id", "span_id", "parent_span_id")
# JavaScript's SDK repeats this field of a `ResourceLogs` in its resource.
_EXPECTED_UNKNOWN = "schemaUrl"
_DOUBLE = struct.Struct("<d")

_Encode = Callable[[Any], bytes]


class InvalidField(ValueError):
    """A field has a value that its type does not allow."""


class UnknownField(Exception):
    """A message has a field that its type does not define."""

    def __init__(self, descriptor: Any, name: str) -> None:
        known = ", ".join(field.json_name for field in descriptor.fields)
        super().__init__(
            f"the unknown field {quoted_name(name)} was ignored: "
            f"the fields of {descriptor.name} are {known}"
        )


def message_bytes(descriptor: Any, document: object, strict: bool) -> bytes:
    """Encode a message. Raises InvalidField or RecursionError. An unknown field raises UnknownField
    if ``strict`` is true, and is ignored otherwise."""
    if type(document) is not dict:
        raise InvalidField(f"each {descriptor.name} must be an object")
    fields = _fields_of(descriptor, strict)
    out = b""
    for name, value in document.items():
        if value is not None and name in fields:
            # JavaScript's SDK sends every whole number as an integer, however large it is.
            too_large = name == "intValue" and _exceeds_64_bits(value)
            encode, expected = fields["doubleValue" if too_large else name]
            try:
                out += encode(value)
            except InvalidField:
                raise
            except ValueError, TypeError, OverflowError:
                raise InvalidField(f"{name} must be {expected}") from None
        elif strict and value is not None and name != _EXPECTED_UNKNOWN:
            raise UnknownField(descriptor, name)
    return out


def delimited(number: int, value: bytes | bytearray) -> bytes:
    """Encode a field that holds a message."""
    return encode_varint(number << 3 | _LENGTH_DELIMITED) + _with_length(value)


def _exceeds_64_bits(value: object) -> bool:
    return isinstance(value, int | float) and not -(2**63) <= value < 2**63


@cache
def _fields_of(descriptor: Any, strict: bool) -> dict[str, tuple[_Encode, str]]:
    """Return the encoder of each field and a description of its type, under both of its names."""
    fields: dict[str, tuple[_Encode, str]] = {}
    for field in descriptor.fields:
        wire_type, encode, expected = _type_of(field, strict)
        tag = encode_varint(field.number << 3 | wire_type)
        if field.is_repeated:
            entry = partial(_repeated, tag, encode), "an array"
        else:
            entry = partial(_single, tag, encode), expected
        fields[field.name] = fields[field.json_name] = entry
    return fields


def _type_of(field: Any, strict: bool) -> tuple[int, _Encode, str]:
    if field.type == Field.TYPE_MESSAGE:
        return _LENGTH_DELIMITED, partial(_message, field.message_type, strict), "an object"
    if field.type == Field.TYPE_ENUM:
        return _VARINT, partial(_enum, field.enum_type), f"a {field.enum_type.name}"
    if field.name in _HEXADECIMAL:
        return _LENGTH_DELIMITED, _hexadecimal, "hexadecimal"
    return _SCALARS[field.type]


def _single(tag: bytes, encode: _Encode, value: object) -> bytes:
    return tag + encode(value)


def _repeated(tag: bytes, encode: _Encode, values: object) -> bytes:
    if type(values) is not list:
        raise TypeError
    return b"".join([tag + encode(value) for value in values])


def _with_length(value: bytes | bytearray) -> bytes:
    return encode_varint(len(value)) + value


def _message(descriptor: Any, strict: bool, value: object) -> bytes:
    return _with_length(b"" if value is None else message_bytes(descriptor, value, strict))


def _string(value: Any) -> bytes:
    try:
        return _with_length(str.encode(value, errors="surrogateescape"))
    except UnicodeEncodeError:
        return _with_length(str.encode(value, errors="backslashreplace"))


def _hexadecimal(value: Any) -> bytes:
    return _with_length(bytes.fromhex(value))


def _base64(value: Any) -> bytes:
    """Accept both alphabets, with or without padding."""
    padded = value + "=" * (-len(value) % 4)
    return _with_length(base64.b64decode(padded, b"-_", validate=True))


def _bool(value: object) -> bytes:
    if type(value) is not bool:
        raise TypeError
    return b"%c" % value


def _double(value: Any) -> bytes:
    if type(value) is bool:
        raise TypeError
    return _DOUBLE.pack(float(value))


def _integer(value: Any) -> int:
    """Accept a string, and a number such as 1e3."""
    if type(value) is bool or (type(value) is float and not value.is_integer()):
        raise TypeError
    return int(value)


def _fixed(size: int, value: object) -> bytes:
    return _integer(value).to_bytes(size, "little")


def _varint(size: int, signed: bool, value: object) -> bytes:
    number = _integer(value)
    number.to_bytes(size, signed=signed)  # raises OverflowError
    return encode_varint(number % 2**64)


def _enum(enum_type: Any, value: Any) -> bytes:
    """OTLP requires the number, but some senders write the name."""
    named = enum_type.values_by_name.get(value) if type(value) is str and value.isascii() else None
    return _varint(4, True, value if named is None else named.number)


_SCALARS: dict[int, tuple[int, _Encode, str]] = {
    Field.TYPE_STRING: (_LENGTH_DELIMITED, _string, "a string"),
    Field.TYPE_BYTES: (_LENGTH_DELIMITED, _base64, "Base64"),
    Field.TYPE_BOOL: (_VARINT, _bool, "true or false"),
    Field.TYPE_DOUBLE: (_FIXED_64, _double, "a number"),
    Field.TYPE_INT32: (_VARINT, partial(_varint, 4, True), "a 32-bit integer"),
    Field.TYPE_INT64: (_VARINT, partial(_varint, 8, True), "a 64-bit integer"),
    Field.TYPE_UINT32: (_VARINT, partial(_varint, 4, False), "an unsigned 32-bit integer"),
    Field.TYPE_FIXED32: (_FIXED_32, partial(_fixed, 4), "an unsigned 32-bit integer"),
    Field.TYPE_FIXED64: (_FIXED_64, partial(_fixed, 8), "an unsigned 64-bit integer"),
}
