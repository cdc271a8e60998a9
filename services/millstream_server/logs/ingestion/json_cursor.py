"""Walks through a JSON document and finds its values without parsing them. Does no I/O.

A JSON parser handles a whole document in one step, during which it holds the GIL, and its result
can take thirty times the document's size. With this module, a request is parsed one log record at a
time::

    cursor = JsonCursor(b'{"lines": [{"a": 1}, {"a": 2}]}')
    for name in cursor.names():       # "lines"
        for _ in cursor.elements():
            text = cursor.value()     # {"a": 1}, and then {"a": 2}
    cursor.end()
"""

import json
import re
from collections.abc import Iterator
from functools import cache

#: The limit of one value that a caller parses in one step, such as a log record or its labels.
PARSED_BYTES_MAX = 4 * 1024 * 1024

# Each pattern has bounded repetitions, so that one match never holds the GIL for long.
_SPACE = re.compile(rb"[ \t\r\n]{1,65536}+")
_SCALAR = re.compile(rb"[\w+.-]{1,1024}+")
_PLAIN_NAME = re.compile(rb' ?"(\w{1,64}+)":')
_IN_STRING = re.compile(rb'(?:[^"\\]{1,1024}+|\\.){0,256}+', re.DOTALL)
# Everything up to the next bracket, or up to a string that is long or has escapes.
_BETWEEN_BRACKETS = re.compile(rb'(?:[^"\[\]{}]{1,1024}+|"[^"\\]{0,1024}+"){0,256}+')
# Brackets with at most this depth and size, such as a usual record, are matched in one step.
_SHALLOW_DEPTH = 10
_SHALLOW_BYTES = 32 * 1024
#: The limit of a run of several elements.
RUN_BYTES_MAX = 64 * 1024
_QUOTE = ord('"')
_OPENING = b"[{"
_CLOSING = b"]}"
_OBJECT_BEGIN, _OBJECT_END = b"{}"
_NAME_BYTES_MAX = 1024


@cache
def _shallow_brackets() -> re.Pattern[bytes]:
    string = rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"'
    other = rb'[^"\[\]{}]*+'
    member = string
    for _ in range(_SHALLOW_DEPTH):
        brackets = rb"[\[{]%s(?:(?:%s)%s)*+[\]}]" % (other, member, other)
        member = b"%s|%s" % (string, brackets)
    return re.compile(brackets, re.DOTALL)


@cache
def _run_of_brackets() -> re.Pattern[bytes]:
    brackets = _shallow_brackets().pattern
    return re.compile(rb"%s(?:[ \t\r\n]*+,[ \t\r\n]*+%s)*+" % (brackets, brackets), re.DOTALL)


class JsonCursor:
    """A position in a document. Every method raises ValueError if the document is malformed."""

    def __init__(self, document: bytes) -> None:
        self._data = document
        self._at = 0

    def names(self) -> Iterator[str]:
        """Yield the names in the object at the cursor. The caller must consume each value."""
        for _ in self._members(b"{", b"}"):
            if plain := _PLAIN_NAME.match(self._data, self._at):
                self._at = plain.end()
                yield plain[1].decode()
                continue
            name = self.value()
            if name[0] != _QUOTE or len(name) > _NAME_BYTES_MAX:
                raise self._expected("the name of a field")
            self._expect(b":")
            yield json.loads(bytes(name))

    def elements(self) -> Iterator[None]:
        """Stop at each element of the array at the cursor. The caller must consume each one."""
        return self._members(b"[", b"]")

    def runs(self) -> Iterator[memoryview]:
        """Consume the array at the cursor, and yield its elements in runs, with the commas between
        them. A run that is larger than ``RUN_BYTES_MAX`` is a single element."""
        for _ in self.elements():
            self._skip_space()
            begin = self._at
            run = _run_of_brackets().match(self._data, begin, begin + RUN_BYTES_MAX)
            if run:
                self._at = run.end()
                yield memoryview(self._data)[begin : self._at]
            else:
                yield self.value()

    def value(self) -> memoryview:
        """Consume the value at the cursor and return its text. Only its end is checked."""
        self._skip_space()
        data = self._data
        begin = self._at
        try:
            shallow = _shallow_brackets().match(data, begin, begin + _SHALLOW_BYTES)
            whole = shallow or _SCALAR.match(data, begin)
            if whole:
                self._at = whole.end()
            elif data[begin] == _QUOTE:
                self._at = self._end_of_string(begin)
            elif data[begin] in _OPENING:
                self._at = self._end_of_brackets(begin)
            else:
                raise self._expected("a value")
        except IndexError:
            raise ValueError("the document is truncated") from None
        return memoryview(data)[begin : self._at]

    def pruned(self, depth_max: int) -> bytes:
        """Return the document, with ``{}`` for each object that is inside ``depth_max`` others. The
        document must be a result of ``value``."""
        data = self._data
        out = bytearray()
        at = copied = depth = 0
        while (at := _end_of(_BETWEEN_BRACKETS, data, at)) < len(data):
            if data[at] == _QUOTE:
                at = self._end_of_string(at)
            elif data[at] == _OBJECT_BEGIN and depth == depth_max:
                out += data[copied:at] + b"{}"
                at = copied = self._end_of_brackets(at)
            else:
                depth += (data[at] == _OBJECT_BEGIN) - (data[at] == _OBJECT_END)
                at += 1
        return bytes(out) + data[copied:]

    def end(self) -> None:
        """Check that nothing follows the cursor."""
        self._skip_space()
        if self._at != len(self._data):
            raise self._expected("the end of the document")

    def _members(self, opening: bytes, closing: bytes) -> Iterator[None]:
        if not self._take(opening):
            if self._take(b"null"):  # Protobuf's JSON mapping treats it as an absent field.
                return
            raise self._expected(repr(opening.decode()))
        if self._take(closing):
            return
        yield
        while not self._take(closing):
            if not self._take(b","):
                raise self._expected(repr(closing.decode()))
            yield

    def _end_of_string(self, at: int) -> int:
        data = self._data
        at += 1
        while data[at] != _QUOTE:
            # Only a backslash at the end of the document matches nothing.
            at = max(_end_of(_IN_STRING, data, at), at + 1)
        return at + 1

    def _end_of_brackets(self, at: int) -> int:
        data = self._data
        depth = 0
        while True:
            byte = data[at]
            if byte in _OPENING:
                depth += 1
                at += 1
            elif byte in _CLOSING:
                depth -= 1
                at += 1
                if not depth:
                    return at
            elif byte == _QUOTE:
                at = self._end_of_string(at)
            at = _end_of(_BETWEEN_BRACKETS, data, at)

    def _skip_space(self) -> None:
        while space := _SPACE.match(self._data, self._at):
            self._at = space.end()

    def _take(self, token: bytes) -> bool:
        if self._data[self._at : self._at + 1].isspace():
            self._skip_space()
        found = self._data.startswith(token, self._at)
        if found:
            self._at += len(token)
        return found

    def _expect(self, token: bytes) -> None:
        if not self._take(token):
            raise self._expected(repr(token.decode()))

    def _expected(self, what: str) -> ValueError:
        return ValueError(f"expected {what} at byte {self._at}")


def _end_of(pattern: re.Pattern[bytes], data: bytes, at: int) -> int:
    found = pattern.match(data, at)
    assert found is not None  # the patterns also match no text
    return found.end()
