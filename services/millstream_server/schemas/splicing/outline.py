"""A key or value as JSON, with the place of each scalar in that text and in the stored bytes.

A library's round trip would not keep the other fields: it may choose another branch of a union,
and it drops duplicates. Each format therefore has a reader that only notes positions. Take an Avro
array whose block declares its size::

    01  08  06 a n n  00          ["ann"]
        |   '- the string's length
        '- the block's size

A longer string changes its own length and the size around it, and no other byte. Unlike a decoded
line, an outline shows all bytes that could hide a secret: bytes are not in Base64, and a Protobuf
field appears as often as it is stored.
"""

import re
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec

from millstream.shared import varints

# The work for a value is proportional to its size. A null needs no byte, and a name none either.
_STEPS_BASE = 256
_STEPS_PER_BYTE = 8
_STEPS_MAX = 1_000_000
_TEXT_BYTES_BASE = 4096
_TEXT_BYTES_PER_BYTE = 256
_TEXT_BYTES_MAX = 128 * 1024 * 1024
# As in Protobuf's parsers.
_DEPTH_MAX = 100
_NEEDS_ESCAPE = re.compile(rb'[\x00-\x1f"\\]')
_decode_string = msgspec.json.Decoder(str).decode


class MalformedError(ValueError):
    """A value does not agree with its schema. The message quotes no data."""


class TooLargeError(Exception):
    """A value has too many parts or levels to be read, so it may hide any text."""


class Region(NamedTuple):
    """Some stored bytes, which follow their length."""

    length_start: int
    start: int
    end: int
    #: The index of the region around this one.
    parent: int | None


class Scalar(NamedTuple):
    """A token of the text that is data, unlike a name from the schema."""

    start: int
    end: int
    #: The index of its region if the schema allows any string here, and otherwise None.
    region: int | None = None
    #: The stored bytes, if their format is unknown.
    opaque: bytes = b""


class Outline:
    """A reader fills this in. Its methods raise TooLargeError."""

    def __init__(self, data: bytes, encode_length: Callable[[int], bytes] | None) -> None:
        """``encode_length`` is None for JSON, whose regions are its string tokens."""
        self.data = data
        self.text = bytearray()
        #: In the order of the text.
        self.scalars: list[Scalar] = []
        self._regions: list[Region] = []
        self._encode_length = encode_length
        self._steps_left = min(_STEPS_BASE + _STEPS_PER_BYTE * len(data), _STEPS_MAX)
        self._text_max = min(_TEXT_BYTES_BASE + _TEXT_BYTES_PER_BYTE * len(data), _TEXT_BYTES_MAX)

    def step(self, depth: int) -> None:
        """Account for one part of the value."""
        self._steps_left -= 1
        if self._steps_left < 0 or depth > _DEPTH_MAX or len(self.text) > self._text_max:
            raise TooLargeError

    def add_region(self, region: Region) -> int:
        """Return the index of a region, which must be added before those within it."""
        self._regions.append(region)
        return len(self._regions) - 1

    def separate(self) -> None:
        """Begin an item or a member."""
        if self.text[-1] not in b"[{":
            self.text += b","

    def add_name(self, name: str) -> None:
        """Begin a member whose name is from the schema."""
        self.separate()
        self.text += msgspec.json.encode(name) + b":"

    def add_token(self, token: bytes, region: int | None = None, opaque: bytes = b"") -> None:
        """Add a scalar that is already JSON."""
        start = len(self.text)
        self.text += token
        self.scalars.append(Scalar(start, len(self.text), region, opaque))

    def add_constant(self, value: str | float | msgspec.Raw) -> None:
        """Add a scalar that cannot be replaced."""
        self.add_token(msgspec.json.encode(value))

    def add_bytes(self, content: bytes) -> None:
        """Add bytes of an unknown format."""
        escaped = _NEEDS_ESCAPE.sub(lambda found: b"\\u%04x" % ord(found[0]), content)
        self.add_token(b'"' + escaped + b'"', opaque=content)

    def add_string(self, region: Region, *, is_replaceable: bool) -> None:
        """Add a stored string. Without valid UTF-8, it is just bytes."""
        content = self.data[region.start : region.end]
        try:
            token = msgspec.json.encode(content.decode())
        except UnicodeDecodeError:
            self.add_bytes(content)
        else:
            self.add_token(token, self.add_region(region) if is_replaceable else None)

    def spliced(self, tokens: Mapping[int, bytes]) -> bytes:
        """Return the data with other strings, given as JSON by the indexes of their regions. Raises
        MalformedError if a token is not a valid string."""
        edits = []
        growth = [0] * len(self._regions)
        for index in reversed(range(len(self._regions))):
            length_start, start, end, parent = self._regions[index]
            if index in tokens:
                content = self._stored_form(tokens[index])
                edits.append((start, end, content))
                growth[index] = len(content) - (end - start)
            if growth[index] and self._encode_length:
                length = self._encode_length(end - start + growth[index])
                edits.append((length_start, start, length))
                if parent is not None:
                    growth[parent] += growth[index] + len(length) - (start - length_start)
        pieces: list[bytes] = []
        position = 0
        for start, end, content in sorted(edits):
            pieces += (self.data[position:start], content)
            position = end
        return b"".join([*pieces, self.data[position:]])

    def _stored_form(self, token: bytes) -> bytes:
        try:
            string = _decode_string(token)
        except msgspec.DecodeError, UnicodeDecodeError:
            raise MalformedError("a replacement is not a valid string") from None
        return string.encode() if self._encode_length else token


def read_varint(data: bytes, start: int, limit: int) -> tuple[int, int]:
    """Return the unsigned number at a position, and its end. Raises MalformedError."""
    if start < limit and data[start] < 0x80:  # This saves a call for most fields.
        return data[start], start + 1
    try:
        return varints.read_varint(data, start, limit)
    except ValueError as error:
        raise MalformedError(str(error)) from None
