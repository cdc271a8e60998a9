r"""Finds text that was pasted from a screen, which shows some characters as escapes such as ``\t``.

A screen does not escape backslashes, so each escape may also stand for itself, as in ``C:\temp``.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from typing import Any

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.columns.text_tests import TextTest
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.folding import fold, unfolded
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.term import FieldCondition

_ESCAPE = re.compile(r"(\\[tnr]|\\x[0-7][0-9a-f]|(?:\\x[89a-f][0-9a-f])+|\\u[0-9a-f]{4}| ↵ )")
_NAMED = {r"\t": "\t", r"\n": "\n", r"\r": "\r", " ↵ ": "\r?\n"}


def has_screen_escapes(pieces: Sequence[str]) -> bool:
    """True if the pieces between the wildcards of a text contain escapes."""
    return any(map(_ESCAPE.search, pieces))


class EqualsScreenText(ValueTerm):
    """``field=value``, with escapes in the value."""

    def __init__(self, field: LineField, pieces: Sequence[str]) -> None:
        self._pieces = pieces
        self._text = ScreenText(pieces)
        super().__init__(field, TextTest(self._text.equals))

    def _exact_test(self) -> TextTest:
        return TextTest(ScreenText(self._pieces, spelling=str).equals)

    def _in_value(self) -> Requirements:
        return self._text.required()


class ScreenText:
    """Text with escapes, anywhere in a line."""

    def __init__(self, pieces: Sequence[str], spelling: Callable[[str], str] = fold) -> None:
        """``equals`` compares the results of ``spelling``."""
        self._spelling = spelling
        # In each piece, plain text and escapes alternate.
        self._pieces = [_ESCAPE.split(piece) for piece in pieces]

    @cached_property
    def _compiled(self) -> Any:
        import re2  # type: ignore[import-untyped]  # on first use, since it slows the start

        pattern = ".*?".join(
            "".join(
                f"(?:{re.escape(part)}|{_pattern_for(part, self._spelling)})"
                if index % 2
                else re.escape(self._spelling(part))
                for index, part in enumerate(parts)
            )
            for parts in self._pieces
        )
        return re2.compile(f"(?s){pattern}")

    def equals(self, text: str) -> bool:
        """True if a screen may show the whole of a text in this way."""
        return self._compiled.fullmatch(self._spelling(without_surrogates(text))) is not None

    def matches(self, line: ParsedLine) -> bool:
        return next(self.matched_texts(line), None) is not None

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        for text in map(without_surrogates, line.texts()):
            folded = fold(text)
            if found := self._compiled.search(folded):
                yield unfolded(text, folded, found.group())

    def required(self) -> Requirements:
        return [[max((fold(part) for parts in self._pieces for part in parts[::2]), key=len)]]

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


def _pattern_for(escape: str, spelling: Callable[[str], str]) -> str:
    """Return a regular expression for the characters that an escape stands for."""
    if escape in _NAMED:
        return _NAMED[escape]
    text = "".join(chr(int(code[1:], 16)) for code in escape.split("\\")[1:])
    pattern = re.escape(spelling(without_surrogates(text)))
    # Queries read the bytes that are not valid UTF-8 as replacement characters.
    return f"{pattern}|\ufffd+" if escape[1] == "x" and not text.isascii() else pattern
