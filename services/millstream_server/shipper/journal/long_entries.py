"""Divides an entry that exceeds a record into several lines of valid JSON. No I/O.

Each line repeats the short values, and has the next part of the long ones, or "" in their place. A
message that is itself a JSON object is divided likewise, so each line keeps its level and fields::

    {"MESSAGE":"{\\"msg\\":\\"failed\\",\\"body\\":\\"first half \\"}","PRIORITY":"3"}
    {"MESSAGE":"{\\"msg\\":\\"failed\\",\\"body\\":\\"second half\\"}","PRIORITY":"3"}
"""

import re
from collections.abc import Callable, Iterator

import msgspec

from millstream_server.logs.fields.split_lines import split_point
from millstream_server.shipper.journal.entries import MESSAGE, JournalEntry

# The group matches after a key.
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+"(\s*+:)?')
_EMPTY = b'""'
# Any four bytes fit into this, even if they are escaped twice.
_PART_BYTES_MIN = 32

# The start and the end of a value in a JSON text.
_Span = tuple[int, int]
# Returns the bytes that some JSON takes in the record.
_Size = Callable[[bytes], int]


def lines_of(entry: JournalEntry, bytes_max: int) -> list[bytes]:
    """Return the JSON that is stored for an entry, in lines of at most ``bytes_max``."""
    line = entry.line()
    if len(line) <= bytes_max:
        return [line]
    space = bytes_max - len(entry.with_message("").line())
    if space >= bytes_max // 2 and (parts := _divided(entry.message.encode(), space, _escaped)):
        return [entry.with_message(part.decode()).line() for part in parts]
    if lines := _divided(line, bytes_max, len):
        return lines
    # The names of the fields alone fill a record, so the whole entry becomes a message.
    bare = msgspec.json.encode({MESSAGE: line.decode()})
    return _filled(bare, list(_strings(bare)), bytes_max, len)


def _divided(text: bytes, bytes_max: int, size: _Size) -> list[bytes]:
    """Return nothing unless the text is an object whose repeated part can fit into half a line."""
    if bytes_max // 2 < _PART_BYTES_MIN:
        return []
    try:
        msgspec.json.decode(text, type=dict)
    except (msgspec.DecodeError, RecursionError):
        return []
    for find_values in (_strings, _members):
        excess = size(text) - bytes_max // 2
        long = []
        for start, end in sorted(find_values(text), key=lambda span: span[0] - span[1]):
            long.append((start, end))
            excess -= size(text[start:end]) - size(_EMPTY)
            if excess <= 0:
                return _filled(text, sorted(long), bytes_max, size)
    return []


def _strings(text: bytes) -> Iterator[_Span]:
    """Yield the values that are strings, at any depth."""
    return (found.span() for found in _STRING.finditer(text) if not found[1])


def _members(text: bytes) -> Iterator[_Span]:
    """Yield the longer ones of the object's own values, such as arrays."""
    end = 0
    for raw in msgspec.json.decode(text, type=dict[str, msgspec.Raw]).values():
        value = bytes(raw)
        # A short value could also be found inside a key.
        if len(value) > _PART_BYTES_MIN and (start := text.find(value, end)) >= 0:
            end = start + len(value)
            yield start, end


def _filled(text: bytes, spans: list[_Span], bytes_max: int, size: _Size) -> list[bytes]:
    """Return copies of a JSON text, among which the values at some spans are distributed."""
    space = bytes_max - size(_replaced(text, spans, {}))
    portions: list[dict[_Span, bytes]] = [{}]
    free = space
    for span in spans:
        for part in _parts(text[slice(*span)], space, size):
            if portions[-1] and (size(part) > free or span in portions[-1]):
                portions.append({})
                free = space
            portions[-1][span] = part
            free -= size(part)
    return [_replaced(text, spans, portion) for portion in portions]


def _replaced(text: bytes, spans: list[_Span], values: dict[_Span, bytes]) -> bytes:
    chunks, at = [], 0
    for span in spans:
        chunks += [text[at : span[0]], values.get(span, _EMPTY)]
        at = span[1]
    return b"".join([*chunks, text[at:]])


def _parts(value: bytes, bytes_max: int, size: _Size) -> Iterator[bytes]:
    """Yield a JSON value that fits, or else strings with the parts of its text."""
    if size(value) <= bytes_max:
        yield value
        return
    data = msgspec.json.decode(value).encode() if value.startswith(b'"') else value
    start, length = 0, bytes_max
    while start < len(data):
        end = len(data) if len(data) - start <= length else split_point(data, start, start + length)
        part = msgspec.json.encode(data[start:end].decode())
        if (part_bytes := size(part)) <= bytes_max:
            yield part
            start, length = end, bytes_max
        else:
            length = max(4, (end - start) * bytes_max // part_bytes)


def _escaped(text: bytes) -> int:
    return len(msgspec.json.encode(text.decode())) - len(_EMPTY)
