"""The parts of Kafka's encoding that the generated readers and writers share.

Older versions of a message have fixed-width lengths, and -1 for null. *Flexible* versions have
*compact* lengths: a varint of the length plus one, and 0 for null. Readers take a position in the
data, and return the position after the value that they read.
"""

from collections.abc import Sequence
from struct import Struct

# Encoded output. It is kept in pieces so that records are not copied.
Pieces = list[bytes | memoryview]
# The remaining and the total limit on a request's array elements and tagged fields. It is a list
# because all readers of the request decrease the first number.
Room = list[int]

# An element may take one byte to send, but takes microseconds to decode and to serve. This limit
# applies to each array and, for most requests, also to all arrays together.
ELEMENTS_MAX = 25_000
NO_UUID = bytes(16)
_STRING_BYTES_MAX = 0x7FFF
INT16 = Struct(">h")
INT32 = Struct(">i")
_ONE_BYTE = [bytes((number,)) for number in range(0x80)]


class MalformedRequestError(ValueError):
    """The bytes are not a valid, supported request. The message says why."""


def read_varint(data: memoryview, at: int) -> tuple[int, int]:
    """Read an unsigned varint of at most five bytes."""
    number = 0
    for shift in (0, 7, 14, 21, 28):
        byte = data[at]
        at += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number, at
    raise MalformedRequestError("a varint is longer than five bytes")


def take_room(count: int, room: Room) -> None:
    """Charge an array's elements to the request's limit before they are read."""
    if count < 0:
        raise MalformedRequestError(f"an array has {count} elements")
    room[0] -= count
    if room[0] < 0 or count > ELEMENTS_MAX:
        limit = ELEMENTS_MAX if count > ELEMENTS_MAX else room[1]
        raise MalformedRequestError(f"it has more than {limit} elements")


def read_bytes(data: memoryview, at: int, size: int) -> memoryview:
    """Return ``size`` bytes without copying them."""
    if size < 0 or at + size > len(data):
        raise MalformedRequestError(f"a field has {size} bytes, and {len(data) - at} are left")
    return data[at : at + size]


def read_string(data: memoryview, at: int, size: int) -> str:
    """Read a string of ``size`` bytes. It must be short enough to be encoded in every version."""
    if size > _STRING_BYTES_MAX:
        raise MalformedRequestError(f"a string has {size} bytes")
    return str(read_bytes(data, at, size), "utf-8")


def skip_tagged_fields(data: memoryview, at: int, room: Room) -> int:
    """Skip tagged fields. So far, requests use them only for Kafka's own followers."""
    count, at = read_varint(data, at)
    take_room(count, room)
    for _ in range(count):
        _, at = read_varint(data, at)
        size, at = read_varint(data, at)
        at += len(read_bytes(data, at, size))
    return at


def varint(number: int) -> bytes:
    """Encode an unsigned varint."""
    if number < 0x80:
        return _ONE_BYTE[number]
    return bytes((number & 0x7F | 0x80,)) + varint(number >> 7)


def string(text: str | None) -> bytes:
    """Encode a string with a two-byte length."""
    if text is None:
        return b"\xff\xff"
    encoded = _encoded(text)
    return INT16.pack(len(encoded)) + encoded


def compact_string(text: str | None) -> bytes:
    """Encode a compact string, for a flexible version."""
    if text is None:
        return b"\0"
    encoded = _encoded(text)
    return varint(len(encoded) + 1) + encoded


def _encoded(text: str) -> bytes:
    encoded = text.encode()
    if len(encoded) > _STRING_BYTES_MAX:  # an error message that quotes a very long name
        return encoded[:_STRING_BYTES_MAX].decode(errors="ignore").encode()
    return encoded


def tagged_fields(fields: Sequence[tuple[int, Pieces]]) -> bytes:
    """Encode the tagged fields that end a structure in a flexible version."""
    out: Pieces = [varint(len(fields))]
    for tag, pieces in fields:
        out += (varint(tag), varint(sum(map(len, pieces))), *pieces)
    return b"".join(out)
