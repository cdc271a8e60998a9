r"""Finds every text that a parser could decode from some records, without parsing them.

A parser takes parts of a text, resolves JSON escapes, removes colour codes and decodes journald's
arrays of bytes, in an order that depends on the formats. This module applies those steps in every
order until nothing new appears, so it need not know any format.

It works on *fragments*, the texts between two quotes. Every escaped value begins after a quote, so
escapes align in a fragment as they do for a parser. Escapes such as ``\n`` and ``\"`` stand for
characters that no window contains, so fragments that have only those are not decoded.

For example, the fragment ``dead\u001b[0mlock`` yields a text with a colour code in the first step,
and ``deadlock`` in the second.
"""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import compress
from operator import methodcaller, ne

import numpy as np

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import listed, slice_codes
from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.formats.text import COLOUR

#: Separates independent texts.
BOUNDARY = b'","'
# Separates fragments. Unlike after a boundary, the text that followed in the record is unknown.
_GAP = b'"\0"'
_ESCAPE_STARTS = (b"\\u", b"\\/")
_COLOUR_STARTS = (b"\x1b", b"#033")
_COLOUR = re.compile(COLOUR.pattern.encode())
# A pattern that begins with a literal is found many times faster.
_USUAL_COLOUR = re.compile(_COLOUR.pattern.replace(rb"(?:\x1b|#033)", rb"\x1b"))
_LITERAL_BACKSLASH = re.compile(rb"\\(?![/bfnrt]|u[0-9a-fA-F]{4})")
_BYTES_KEY = b'"' + BYTES_KEY.encode()
# An array that begins with an array, an object or a word is never decoded.
_NOT_BYTES = rb'\s*+(?:[\[{]|\\*+"[A-Za-z])'
# The group has the numbers of an array. Without it, the value may be an array behind an escape.
_ARRAY = re.compile(
    rb'%s\\*+"[\s:]*+(?:\[([\s0-9,]*+)\]|\[(?!%s)|[\x1b#\0]|\\++(?!"))' % (_BYTES_KEY, _NOT_BYTES)
)
# These bound the work for crafted or binary records.
_STEPS_MAX = 32
_GROWTH_MAX = 8
_EXTRA_BYTES = 1 << 16


class UncertainTextError(Exception):
    """The records may hold any text."""


def decoded_texts(data: bytes) -> list[bytes]:
    """Return the texts that are hidden in the data. Raises UncertainTextError."""
    texts: list[bytes] = []
    bytes_left = _GROWTH_MAX * len(data) + _EXTRA_BYTES
    for _ in range(_STEPS_MAX):
        decoded = [_unescaped(data), _without_colours(data), *_arrays(data)]
        data = BOUNDARY.join(filter(None, decoded))
        if not data:
            return texts
        texts.append(data)
        bytes_left -= len(data)
        if bytes_left < 0:
            break
    raise UncertainTextError


def _unescaped(data: bytes) -> bytes:
    """Return the fragments with escapes, after one level of those is resolved."""
    fragments = _fragments_with(data, _ESCAPE_STARTS)
    if not fragments:
        return b""
    escaped = b'","'.join(fragments).replace(b"\\\\", b"\\u005c")
    escaped = _LITERAL_BACKSLASH.sub(rb"\\u005c", escaped)
    texts = json.loads(f'["{escaped.decode("utf-8", "replace")}"]', strict=False)
    return _changed(fragments, list(map(methodcaller("encode", "utf-8", "surrogatepass"), texts)))


def _without_colours(data: bytes) -> bytes:
    """Return the fragments with colour codes, after those are removed."""
    fragments = _fragments_with(data, _COLOUR_STARTS)
    if not fragments:
        return b""
    # Invalid bytes on both sides of a code must not become a character.
    joined = b'"'.join(fragments).decode("utf-8", "replace").encode()
    plain = _colours_for(joined).sub(b"", joined)
    if _colours_for(plain).search(plain):
        # A code was inside another. A parser may remove the outer codes from any part of the text.
        raise UncertainTextError
    return _changed(fragments, plain.split(b'"'))


def _colours_for(data: bytes) -> re.Pattern[bytes]:
    return _COLOUR if byte_kernels.contains(data, b"#033") else _USUAL_COLOUR


def _arrays(data: bytes) -> Iterator[bytes]:
    """Yield the messages that journald wrote as arrays of bytes."""
    if byte_kernels.find(data, _BYTES_KEY) < 0:
        return
    for found in _ARRAY.finditer(data):
        if found[1] is None:
            raise UncertainTextError
        with suppress(ValueError):  # The numbers are not bytes.
            yield bytes(map(int, found[1].split(b",")))


def _fragments_with(data: bytes, starts: tuple[bytes, ...]) -> list[bytes]:
    """Return the distinct fragments that contain any of the byte strings."""
    present = [start for start in starts if byte_kernels.contains(data, start)]
    if not present:
        return []
    codes = np.frombuffer(data, np.uint8)
    quotes = np.concatenate([[-1], np.flatnonzero(codes == ord('"')), [len(data)]])
    is_wanted = np.zeros(len(quotes) - 1, np.bool_)
    for start in present:
        positions = np.flatnonzero(codes[: len(codes) - len(start) + 1] == start[0])
        for distance, byte in enumerate(start[1:], start=1):
            positions = positions[codes[positions + distance] == byte]
        is_wanted[quotes.searchsorted(positions) - 1] = True
    _, fragments = slice_codes(memoryview(data), quotes[:-1][is_wanted] + 1, quotes[1:][is_wanted])
    return listed(fragments, b"")


def _changed(fragments: list[bytes], decoded: list[bytes]) -> bytes:
    assert len(fragments) == len(decoded)
    changed = list(compress(decoded, map(ne, fragments, decoded)))
    return _GAP.join([b"", *changed, b""]) if changed else b""
