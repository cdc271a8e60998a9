"""The parts of Kafka's encoding that the generated readers and writers share.

Older versions of a message have fixed-width lengths, and -1 for null. *Flexible* versions have
*compact* lengths: a varint of the length plus one, and 0 for null. Readers take a position in the
data, and return the position after the value that they read. That position may lie beyond the
data, so ``Api.read_request`` checks the last one.
"""

from collections.abc import Sequence
from struct import Struct

from millstream.shared.varints import encode_varint

# Encoded output. It is kept in pieces so that records are not copied.
Pieces = list[bytes | memoryview]
# The remaining and the total limit on a request's array elements and tagged fields. It is a list
# because all readers of the request decrease the first number.
Budget = list[int]

# An element may take one byte to send, but takes microseconds to decode and to serve. This limit
# applies to each array and, for most requests, also to all arrays together.
ELEMENTS_MAX = 25_000
NO_UUID = bytes(16)
# A longer string could not be encoded in every version.
STRING_BYTES_MAX = 0x7FFF
INT16 = Struct(">h")
INT32 = Struct(">i")


class MalformedRequestError(ValueError):
    """The bytes are not a valid, supported request. The message says why."""


def read_varint(data: memoryview, at: int) -> tuple[int, int]:
    """Read an unsigned varint of at most five bytes. Unlike the shared readers, it accepts Kafka's
    range, and raises IndexError at the end of the data like every reader here."""
    number = 0
    for shift in (0, 7, 14, 21, 28):
        byte = data[at]
        at += 1
        number |= (byte & 0x7F) << shift
        if byte < 0x80:
            return number, at
    raise MalformedRequestError("a varint is longer than five bytes")


def read_long_length(data: memoryview, at: int) -> tuple[int, int]:
    """Read a compact length of more than one byte."""
    if (high := data[at + 1]) < 0x80:
        return data[at] - 0x81 + (high << 7), at + 2
    number, at = read_varint(data, at)
    return number - 1, at


def count_error(count: int, budget: Budget) -> MalformedRequestError:
    """Return the error for an array whose number of elements is negative or exceeds a limit."""
    if count < 0:
        return MalformedRequestError(f"an array has {count} elements")
    limit = ELEMENTS_MAX if count > ELEMENTS_MAX else budget[1]
    return MalformedRequestError(f"it has more than {limit} elements")


def size_error(size: int) -> MalformedRequestError:
    """Return the error for a field of negative size, or for a string that is too long."""
    return MalformedRequestError(f"a {'field' if size < 0 else 'string'} has {size} bytes")


def skip_tagged_fields(data: memoryview, at: int, budget: Budget) -> int:
    """Skip tagged fields. So far, requests use them only for Kafka's own followers."""
    count, at = read_varint(data, at)
    budget[0] -= count
    if budget[0] < 0 or count > ELEMENTS_MAX:
        raise count_error(count, budget)
    for _ in range(count):
        _, at = read_varint(data, at)
        size, at = read_varint(data, at)
        at += size
    return at


class _CompactLengths(dict[int, bytes]):
    def __missing__(self, length: int) -> bytes:
        encoded = encode_varint(length + 1)
        if length < 1024:
            self[length] = encoded
        return encoded


#: Maps every length to its compact encoding, and caches the small ones.
COMPACT_LENGTHS = _CompactLengths()


def string(text: str) -> bytes:
    """Encode a string with a two-byte length."""
    if len(encoded := text.encode()) > STRING_BYTES_MAX:
        encoded = _shortened(encoded)
    return INT16.pack(len(encoded)) + encoded


def compact_string(text: str) -> bytes:
    """Encode a compact string, for a flexible version."""
    if len(encoded := text.encode()) > STRING_BYTES_MAX:
        encoded = _shortened(encoded)
    return COMPACT_LENGTHS[len(encoded)] + encoded


def _shortened(encoded: bytes) -> bytes:
    """Truncate a string, such as an error message that quotes a very long name."""
    return encoded[:STRING_BYTES_MAX].decode(errors="ignore").encode()


def tagged_fields(fields: Sequence[tuple[int, Pieces]]) -> bytes:
    """Encode the tagged fields that end a structure in a flexible version."""
    out: Pieces = [encode_varint(len(fields))]
    for tag, pieces in fields:
        out += (encode_varint(tag), encode_varint(sum(map(len, pieces))), *pieces)
    return b"".join(out)
