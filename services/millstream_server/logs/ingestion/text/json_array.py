"""Converts an upload that is one JSON array to lines. This module does no I/O.

The elements are found with a regular expression, because a parser would need twenty times the
memory of the text. For example, ``[{"a": 1}, "no stock"]`` becomes the lines ``{"a": 1}`` and
``no stock``.
"""

import json
import re
from collections.abc import Iterator

import msgspec

from millstream_server.logs.entries.encodings import UTF_8, encoding_of

_DEPTH_MAX = 64
_SAMPLE_BYTES = 1024
_STRING = rb'"(?:[^"\\]++|\\.)*+"'
# `[2026-01-05 ...] INFO` and `[1]` are lines of text.
_START = re.compile(rb'(?:\xef\xbb\xbf)?\s*+\[\s*+(?=[{"\]])')
_END = re.compile(rb"\]\s*+\Z")


class NotAnArrayError(ValueError):
    """The text only begins like a JSON array."""


def may_be_array(text: bytes | bytearray) -> bool:
    """Return True if a text begins like a JSON array of objects or strings."""
    return _START.match(_as_utf_8(text[:_SAMPLE_BYTES])) is not None


def array_lines(text: bytes | bytearray) -> Iterator[bytes]:
    """Yield each element as a line without its ending. Raises NotAnArrayError."""
    text = _as_utf_8(text)
    start = _START.match(text)
    if start is None:
        raise NotAnArrayError
    pattern = re.compile(_ELEMENT)
    offset = start.end()
    while not _END.match(text, offset):
        element = pattern.match(text, offset)
        if element is None:
            raise NotAnArrayError
        yield _line_of(bytes(element[1]))
        offset = element.end()


def _line_of(element: bytes) -> bytes:
    try:
        if element.startswith(b'"'):
            line: str = json.loads(element, strict=False)
            return line.encode(errors="replace")
        return msgspec.json.format(element, indent=-1) if b"\n" in element else element
    except ValueError:
        raise NotAnArrayError from None


def _as_utf_8(text: bytes | bytearray) -> bytes | bytearray:
    encoding = encoding_of(bytes(text[:_SAMPLE_BYTES]))
    return text if encoding == UTF_8 else text.decode(encoding, "replace").encode()


def _element_pattern() -> bytes:
    """Return the pattern of one element and the comma after it."""
    nested = rb"(?!)"
    for _ in range(_DEPTH_MAX):
        nested = rb'[{\[](?:[^"{}\[\]]++|%b|%b)*+[}\]]' % (_STRING, nested)
    return rb"(%b|%b|true|false|null|[-+.\deE]++)\s*+(?:,\s*+|(?=\]))" % (nested, _STRING)


_ELEMENT = _element_pattern()
