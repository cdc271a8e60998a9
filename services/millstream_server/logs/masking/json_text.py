"""Finds JSON within a text, and the tokens within JSON, without decoding anything.

Only tokens and brackets are checked, so all valid JSON is found, at any depth and with any bytes in
its strings. A text that merely resembles JSON loses nothing by being treated as such.
"""

import re
from collections.abc import Iterable, Iterator

from millstream_server.logs.masking.expressions import Span

_STRING = rb'"[^"\\]*+(?:\\.[^"\\]*+)*+"'
_SCALAR = rb"-?[0-9][0-9.eE+-]*+|true|false|null|NaN|-?Infinity"
_START = re.compile(rb'\{\s*+"|\[\s*+(?:["{]|\[\s*+")')
_ARRAY_OF_TEXTS = re.compile(rb'\[\s*+"')
_WHOLE_START = re.compile(rb'(?:\xef\xbb\xbf)?\s*+(?=[\[{"])')
_NEXT_BRACKET = re.compile(rb"(?:[:,\s]++|%s|%s)*+([\[\]{}])?" % (_STRING, _SCALAR), re.DOTALL)
_WHOLE_STRINGS = re.compile(rb'(?:[^"]*+%s)*+' % _STRING, re.DOTALL)
_TOKEN = re.compile(rb"%s|%s" % (_STRING, _SCALAR), re.DOTALL)
_COLON = re.compile(rb"\s*+:\s*+")
_BLANK = re.compile(rb"\s*+\Z")
QUOTE = ord('"')


def json_spans(text: bytes) -> list[Span]:
    """Return the objects and arrays in a text, or the string that is the whole text."""
    if whole := _WHOLE_START.match(text):
        end = whole.end() + len(value_at(text, whole.end()))
        if _BLANK.match(text, end):
            return [(whole.end(), end)]
    spans = []
    position = 0
    has_start = b"{" in text or _ARRAY_OF_TEXTS.search(text)
    while has_start and (found := _START.search(text, position)):
        position, is_closed = _closing(text, found.start())
        if is_closed:
            spans.append((found.start(), position))
    return spans


def may_have_json(text: bytes) -> bool:
    """False if ``json_spans`` certainly finds nothing."""
    return (
        b"{" in text or _ARRAY_OF_TEXTS.search(text) is not None or bool(_WHOLE_START.match(text))
    )


def value_at(text: bytes, start: int) -> bytes:
    """Return the value that starts at a position. The result is empty if there is none."""
    if text[start : start + 1] in (b"{", b"["):
        end, is_closed = _closing(text, start)
        return text[start:end] if is_closed else b""
    token = _TOKEN.match(text, start)
    return token[0] if token else b""


def member_value_start(text: bytes, token_end: int) -> int | None:
    """Return the start of a member's value, or None if the token is not the name of a member."""
    colon = _COLON.match(text, token_end)
    return colon.end() if colon else None


def tokens_at(text: bytes, spans: Iterable[Span]) -> Iterator[Span]:
    """Yield the strings and other scalars of JSON that overlap some ascending spans."""
    position = 0
    for start, end in spans:
        if start > position and (skipped := _WHOLE_STRINGS.match(text, position, start)):
            position = skipped.end()
        while position < end and (token := _TOKEN.search(text, position)):
            if token.start() >= end:
                position = token.start()
                break
            position = token.end()
            if position > start:
                yield token.span()


def all_tokens(text: bytes) -> list[Span]:
    """Return the strings and other scalars of JSON."""
    return [token.span() for token in _TOKEN.finditer(text)]


def _closing(text: bytes, start: int) -> tuple[int, bool]:
    """Return where the tokens after an opening bracket end, and whether they close it."""
    depth = 0
    position = start
    while (found := _NEXT_BRACKET.match(text, position)) and found[1]:
        position = found.end()
        depth += 1 if found[1] in b"[{" else -1
        if not depth:
            return position, True
    return (found.end() if found else position), False
