"""Finds the names with which SQL compares a string, in the text of any statement. No I/O.

For the string in ``where trim(l.level) in ('error', 'warn')``, that is ``l.level``.
"""

import re
from collections.abc import Collection, Iterable, Iterator

from millstream_server.sql.statement import TOKEN, Reference, parts_of

_PIECE = re.compile(rf"{TOKEN.pattern}|\S", re.DOTALL)
_EQUALITY_BEFORE = re.compile(
    r"(?:=|<>|(?P<when>\bwhen)|(?:\bnot\s+)?\bin\s*[(\[](?:\s*'[^']*'\s*,)*)\s*\Z", re.IGNORECASE
)
_EQUALITY_AFTER = re.compile(r"\s*(?:[!=]?=|<>)")
_OPENING = ("(", "[", "case")
_CLOSING = (")", "]", "end")
_BOUNDARIES = re.compile(
    r"[,;]|and|or|not|select|distinct|from|where|having|qualify|on|set|when|then|else|as|group"
    r"|order|by|limit|union|except|intersect|join"
)
_CAST = re.compile(r"(?:::|\bas\s)\s*\Z", re.IGNORECASE)
_CALL = re.compile(r"\s*\(")


def compared_names(literal: re.Match[str]) -> Iterator[Reference]:
    """Yield the names in the expressions that are tested for equality with a string."""
    text = literal.string
    pieces: list[re.Match[str]] = []
    if before := _EQUALITY_BEFORE.search(text, 0, literal.start()):
        earlier = reversed(list(_PIECE.finditer(text, 0, before.start())))
        if before["when"]:  # The subject follows the `case`.
            branches = list(_enclosed(earlier, _CLOSING, _OPENING, is_bounded=False))
            pieces += _enclosed(reversed(branches), _OPENING, _CLOSING)
        else:
            pieces += _enclosed(earlier, _CLOSING, _OPENING)
    if after := _EQUALITY_AFTER.match(text, literal.end()):
        pieces += _enclosed(_PIECE.finditer(text, after.end()), _OPENING, _CLOSING)
    for piece in pieces:
        word = piece[0].lower()
        is_keyword = word in (*_OPENING, *_CLOSING) or _BOUNDARIES.fullmatch(word)
        if piece["name"] and not is_keyword and not _CAST.search(text, 0, piece.start()):
            parts = parts_of(piece["name"])
            # The last part of `level.trim()` is a function.
            if name := parts[:-1] if _CALL.match(text, piece.end()) else parts:
                yield name


def _enclosed(
    pieces: Iterable[re.Match[str]],
    entering: Collection[str],
    leaving: Collection[str],
    *,
    is_bounded: bool = True,
) -> Iterator[re.Match[str]]:
    """Yield the pieces up to the enclosing bracket, or up to a keyword that ends an expression."""
    depth = 0
    for piece in pieces:
        word = piece[0].lower()
        depth += (word in entering) - (word in leaving)
        if depth < 0 or (is_bounded and not depth and _BOUNDARIES.fullmatch(word)):
            return
        yield piece
