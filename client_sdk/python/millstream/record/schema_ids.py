"""Writes and reads the two ways in which a record names its schema in Confluent's wire format.

Either the key or value begins with a *prefix*: a zero byte and the schema's id in four big-endian
bytes. Or it has only its payload, and a header names its schema: with such a prefix, or with the
byte 1 and the schema's GUID in 16 bytes.

For Protobuf, the *message indexes* follow the id or the GUID. They are the path to a message in its
file, as zigzag varints after their count. A count of 0 stands for the path ``(0,)``.
"""

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from millstream.shared.varints import encode_varint, read_varint, to_zigzag

PREFIX_BYTES = 5
KEY_SCHEMA_HEADER = "__key_schema_id"
VALUE_SCHEMA_HEADER = "__value_schema_id"
#: The value of these headers: a prefix, or the byte 1 and a GUID. For Protobuf, the indexes of the
#: message follow.
SCHEMA_ID = re.compile(rb"(?:\x00.{4}|\x01.{16}).{0,16}", re.DOTALL)

_GUID_HEADER_BYTES = 17
# Protobuf's parsers reject messages that are nested more deeply.
_INDEXES_MAX = 100

#: A schema's id, or its GUID.
SchemaKey = int | bytes


class WireFormatError(ValueError):
    """A key or value does not name a schema, or names it in a malformed way."""


class Framed(NamedTuple):
    """A key or value, split into the name of its schema and the rest."""

    schema: SchemaKey
    #: The bytes after the prefix. For Avro and JSON Schema, they are the payload.
    rest: bytes
    #: The bytes after the id or GUID in the header, or None if a prefix names the schema.
    header_rest: bytes | None = None

    def protobuf_message(self) -> tuple[tuple[int, ...], bytes]:
        """Return the message indexes and the payload. Raises WireFormatError."""
        if self.header_rest is not None:
            return _read_indexes(self.header_rest)[0], self.rest
        indexes, end = _read_indexes(self.rest)
        return indexes, self.rest[end:]


def prefix(schema_id: int, message_indexes: Sequence[int] | None = None) -> bytes:
    """Return the bytes that precede a payload. Only Protobuf has message indexes."""
    return b"\x00" + schema_id.to_bytes(4, "big") + _write_indexes(message_indexes)


def has_prefix(data: bytes) -> bool:
    """Return True if a key or value begins like a prefix."""
    return len(data) >= PREFIX_BYTES and data[0] == 0


def guid_header(guid: bytes, message_indexes: Sequence[int] | None = None) -> bytes:
    """Return the value of a header that names a schema by its GUID."""
    return b"\x01" + guid + _write_indexes(message_indexes)


def unframe(
    data: bytes,
    headers: Iterable[tuple[str, bytes | None]] = (),
    header_name: str = VALUE_SCHEMA_HEADER,
) -> Framed:
    """Find the schema of a key or value. Raises WireFormatError.

    A header wins over a prefix, because a bare payload may begin with a zero byte. Of several
    headers, the last one counts, as in Confluent's Java deserializers.
    """
    header = None
    for name, value in headers:
        if name == header_name:
            header = value
    if header is None:
        if not has_prefix(data):
            raise WireFormatError(
                "it names no schema: it does not begin with a zero byte and a schema's id, and"
                f" the record has no header {header_name}"
            )
        # This runs for every record, and a named tuple's own constructor is slow.
        schema_id = int.from_bytes(data[1:PREFIX_BYTES], "big")
        return tuple.__new__(Framed, (schema_id, data[PREFIX_BYTES:], None))
    if len(header) >= _GUID_HEADER_BYTES and header[0] == 1:
        return Framed(header[1:_GUID_HEADER_BYTES], data, header[_GUID_HEADER_BYTES:])
    if has_prefix(header):
        return Framed(int.from_bytes(header[1:PREFIX_BYTES], "big"), data, header[PREFIX_BYTES:])
    raise WireFormatError(f"the header {header_name} has neither a schema's id nor a GUID")


def _write_indexes(indexes: Sequence[int] | None) -> bytes:
    if indexes is None:
        return b""
    if tuple(indexes) == (0,):
        return b"\x00"
    return b"".join([encode_varint(to_zigzag(number)) for number in (len(indexes), *indexes)])


def _read_indexes(data: bytes) -> tuple[tuple[int, ...], int]:
    """Return the message indexes at the start of ``data``, and the position after them."""
    count, at = _read_number(data, 0)
    if count == 0:
        return (0,), at
    if count > _INDEXES_MAX:
        raise WireFormatError(f"it has {count} Protobuf message indexes")
    indexes = []
    for _ in range(count):
        index, at = _read_number(data, at)
        indexes.append(index)
    return tuple(indexes), at


def _read_number(data: bytes, at: int) -> tuple[int, int]:
    try:
        zigzag, end = read_varint(data, at, min(len(data), at + 5))
    except ValueError:
        raise WireFormatError("its Protobuf message indexes are truncated or too long") from None
    if zigzag & 1:
        raise WireFormatError("one of its Protobuf message indexes is negative")
    return zigzag >> 1, end
