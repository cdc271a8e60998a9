"""Finds the strings and integers in MessagePack, CBOR, Protobuf and pickles, without a schema.

Data has one of these formats only if it is exactly one valid item or message, or a sequence of
maps. Its size may precede it. No I/O.
"""

import re
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from millstream.shared.varints import read_varint
from millstream_server.logs.masking.expressions import Span

_PACKED_STRINGS = (*range(0xA0, 0xC0), 0xD9, 0xDA, 0xDB)
# The size of the length that follows each of these types, and the bytes between it and the content.
_PACKED_LENGTHS = {
    first + step: (1 << step, skipped)
    for first, skipped in ((0xC4, 0), (0xC7, 1), (0xD9, 0))
    for step in range(3)
}
# The size of the content of the other types from 0xC0 on, such as nil, numbers and times.
_PACKED_SIZES = {0xC0: 0, 0xC2: 0, 0xC3: 0} | dict(
    zip(range(0xCA, 0xD9), (4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 3, 5, 9, 17), strict=True)
)
_PACKED_LONGS = (0xCF, 0xD3)
_CBOR_UNSIGNED = 0
_CBOR_BYTES, _CBOR_TEXT, _CBOR_ARRAY, _CBOR_MAP, _CBOR_TAG = range(2, 7)
_CBOR_INDEFINITE = 31
_CBOR_BREAK = 0xFF
_VARINT, _DELIMITED = 0, 2
_FIXED_SIZES = {1: 8, 5: 4}
# A line of text can be valid Protobuf by chance. A message therefore needs this much evidence in
# its tags, lengths and numbers. A tab or a line break counts 1, and any other control byte 2.
_EVIDENCE = bytes(1 if byte in b"\t\n\r" else 2 * (byte < 0x20) for byte in range(256))
_EVIDENCE_MIN = 3
_PACKED_MAPS = frozenset((*range(0x80, 0x90), 0xDE, 0xDF))
_CBOR_MAPS = range(0xA0, 0xC0)
# A protocol's number, or the first container or class of protocol 0, which has no control bytes.
_PICKLE_START = re.compile(rb"\x80[\2-\5]|\(+[dl]p\d\n|c[\w.]++\n\w++\np\d\n")
# The operations of a pickle, by the size of their argument or of its length, or by its lines.
_PICKLED_SIZES = {
    code: size
    for size, codes in {
        0: b"\x81\x85\x86\x87\x88\x89\x8f\x90\x91\x92\x93\x94\x97\x98()]}012NQRabdelostu",
        1: b"\x80\x82Khq",
        2: b"\x83M",
        4: b"\x84Jjr",
        8: b"\x95G",
    }.items()
    for code in codes
}
_PICKLED_LENGTHS = {
    code: size
    for size, codes in {1: b"\x8a\x8cCU", 4: b"\x8bBTX", 8: b"\x8d\x8e\x96"}.items()
    for code in codes
}
_PICKLED_LINES = b"FILPSVcgip"
_SIZE_BYTES = 4
_LONG_MIN = 2**32


class LongInteger(NamedTuple):
    """A positive integer of more than 32 bits, and the position of its encoding."""

    start: int
    end: int
    value: int


class Contents(NamedTuple):
    """The items of some data that may be secrets, in ascending order."""

    #: The contents of strings and byte strings. A nested message of Protobuf counts as one.
    strings: list[Span]
    integers: list[LongInteger]

    def add_integer(self, start: int, end: int, value: int) -> None:
        """Add an integer if it is long."""
        if value >= _LONG_MIN:
            self.integers.append(LongInteger(start, end, value))


# Adds the items at a position to the contents, and returns their end.
_Reader = Callable[[bytes, int, Contents], int]


def strings_in(data: bytes, *, is_nested: bool = False) -> list[Span] | None:
    """Like ``contents_of``, for the strings alone."""
    contents = contents_of(data, is_nested=is_nested)
    return contents.strings if contents else None


def contents_of(data: bytes, *, is_nested: bool = False) -> Contents | None:
    """Return None if the data has none of the formats. ``is_nested`` is True for the content of a
    string."""
    is_utf_8 = _is_utf_8(data)
    for start in _starts(data):
        readers: list[_Reader] = [_in_pickle] if _PICKLE_START.match(data, start) else []
        if not is_utf_8 and data[start] >= 0x80:
            readers.append(partial(_in_sequence, _in_messagepack, _PACKED_MAPS))
            readers.append(partial(_in_sequence, _in_cbor, _CBOR_MAPS))
        readers.append(partial(_in_protobuf, is_likely=is_nested or not is_utf_8))
        for read in readers:
            with suppress(ValueError, IndexError):
                found = Contents([], [])
                if read(data, start, found) == len(data):
                    return found
    return None


def may_be_pickle(data: bytes) -> bool:
    """True if data begins like a pickle. This is much faster than ``strings_in``."""
    return _PICKLE_START.match(data) is not None


def _starts(data: bytes) -> Iterator[int]:
    """Yield 0, and the position after a size of the remaining data, as in a frame of gRPC."""
    yield 0
    for start in (_SIZE_BYTES, _SIZE_BYTES + 1):
        if 0 < len(data) - start == int.from_bytes(data[start - _SIZE_BYTES : start]):
            yield start
    with suppress(ValueError, IndexError):
        size, start = read_varint(data, 0, len(data))
        if 0 < size == len(data) - start:
            yield start


def _in_sequence(
    read: _Reader, maps: Container[int], data: bytes, start: int, found: Contents
) -> int:
    """Read one item, or as many maps as follow each other."""
    at = read(data, start, found)
    while data[start] in maps and at < len(data) and data[at] in maps:
        at = read(data, at, found)
    return at


def _in_pickle(data: bytes, at: int, found: Contents) -> int:
    """The server never imports ``pickle``, and so cannot use ``pickletools``."""
    while (code := data[at]) != ord("."):
        first, at = at, at + 1
        if code in _PICKLED_SIZES:
            at += _PICKLED_SIZES[code]
        elif size := _PICKLED_LENGTHS.get(code):
            start = at + size
            at = start + int.from_bytes(data[at:start], "little")
            if code in b"\x8a\x8b":
                found.add_integer(first, at, int.from_bytes(data[start:at], "little", signed=True))
            else:
                found.strings.append((start, at))
        elif code in _PICKLED_LINES:
            for _ in range(2 if code in b"ci" else 1):
                at = data.index(b"\n", at) + 1
            if code in b"IL":
                found.add_integer(first, at, int(data[first + 1 : at].rstrip(b"L\n")))
            elif code in b"SV":
                around = 2 if code == ord("S") else 1  # S has quotes.
                found.strings.append((first + around, at - around))
        else:
            raise ValueError("this is no operation")
    return at + 1


def _in_messagepack(data: bytes, at: int, found: Contents) -> int:
    strings = found.strings
    is_string = data[at] in _PACKED_STRINGS
    pending_count = 1
    while pending_count:
        kind = data[at]
        at += 1
        pending_count -= 1
        if 0x80 <= kind < 0xA0:  # A small map or array
            pending_count += (kind & 15) * (2 if kind < 0x90 else 1)
        elif 0xDC <= kind < 0xE0:  # A large array or map
            size = 4 if kind % 2 else 2
            pending_count += int.from_bytes(data[at : at + size]) * (1 if kind < 0xDE else 2)
            at += size
        elif 0xA0 <= kind < 0xC0:
            strings.append((at, at := at + (kind & 31)))
        elif kind in _PACKED_LENGTHS:
            size, skipped = _PACKED_LENGTHS[kind]
            start = at + size + skipped
            strings.append((start, at := start + int.from_bytes(data[at : at + size])))
        elif kind in _PACKED_LONGS:
            start, at = at, at + _PACKED_SIZES[kind]
            found.add_integer(start - 1, at, int.from_bytes(data[start:at]))
        elif kind == 0xC1:
            raise ValueError("this type is never used")
        else:
            at += _PACKED_SIZES.get(kind, 0)
    if is_string and not _is_utf_8(data[strings[0][0] :]):
        raise ValueError("this is text in another encoding")
    return at


def _in_cbor(data: bytes, at: int, found: Contents) -> int:
    """Follows RFC 8949, section 3."""
    # The number of missing items at each level. A negative one waits for a break.
    levels = [1]
    while levels:
        kind, number = divmod(data[at], 32)
        is_break = data[at] == _CBOR_BREAK
        at += 1
        levels[-1] -= 1
        if is_break and levels[-1] < 0:
            levels.pop()
        elif number == _CBOR_INDEFINITE and _CBOR_BYTES <= kind <= _CBOR_MAP:
            levels.append(-1)
        elif number > 27:
            raise ValueError("this type is reserved")
        else:
            if number >= 24:
                size = 1 << number - 24
                number = int.from_bytes(data[at : at + size])
                if kind == _CBOR_UNSIGNED:
                    found.add_integer(at - 1, at + size, number)
                at += size
            if kind in (_CBOR_BYTES, _CBOR_TEXT):
                found.strings.append((at, at := at + number))
            levels.append({_CBOR_ARRAY: number, _CBOR_MAP: 2 * number, _CBOR_TAG: 1}.get(kind, 0))
        while levels and not levels[-1]:
            levels.pop()
    return at


def _in_protobuf(data: bytes, at: int, found: Contents, *, is_likely: bool) -> int:
    strings = found.strings
    field_count = evidence = 0
    while at < len(data):
        start = at
        tag, at = read_varint(data, at, len(data))
        wire_type = tag & 7
        if tag < 8 or wire_type not in (_VARINT, _DELIMITED, *_FIXED_SIZES):
            raise ValueError("this is no tag")
        size = _FIXED_SIZES.get(wire_type, 0)
        if size:
            found.add_integer(start, at + size, int.from_bytes(data[at : at + size], "little"))
        else:
            number, at = read_varint(data, at, len(data))
            if wire_type == _DELIMITED:
                size = number
                strings.append((at, at + size))
            else:
                found.add_integer(start, at, number)
        evidence += sum(data[start : at + _FIXED_SIZES.get(wire_type, 0)].translate(_EVIDENCE))
        at += size
        field_count += 1
    # If text is mistaken for a single string, no secret in it is divided.
    is_one_string = field_count == len(strings) == 1 and any(data.translate(_EVIDENCE))
    if not is_one_string and evidence < _EVIDENCE_MIN - is_likely:
        raise ValueError("this may be text")
    return at


def _is_utf_8(data: bytes) -> bool:
    return data.decode(errors="ignore").encode() == data
