"""The terms that find text anywhere in a line."""

import re
from collections.abc import Iterator, Sequence
from functools import cached_property

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.fields.spelling.words import (
    WORD_CHARACTERS,
    SoughtWords,
    has_word_character,
)
from millstream_server.logs.formats.folding import fold, unfolded
from millstream_server.search.terms.term import FieldCondition


class Words:
    """Text anywhere in a line. Its pieces must occur in this order, within one value."""

    def __init__(self, pieces: Sequence[str]) -> None:
        self.sought = SoughtWords(tuple(map(fold, pieces)))

    def _is_in(self, folded: str) -> bool:
        """True if a folded text has the words."""
        return contains_in_order(folded, self.sought.pieces)

    def matches(self, line: ParsedLine) -> bool:
        is_in_text = any(self._is_in(fold(text)) for text in line.texts())
        return is_in_text or any(self._matched_labels(line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def _matched_labels(self, line: ParsedLine) -> Iterator[str]:
        return (label for label in line.labels() if (fold(label),) == self.sought.pieces)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        yield from self._matched_labels(line)
        for text in line.texts():
            folded = fold(text)
            if self._is_in(folded):
                for piece in self.sought.pieces:
                    yield unfolded(text, folded, piece)

    def required(self) -> Requirements:
        return [[piece] for piece in self.sought.pieces]

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


class WholeWords(Words):
    """``word=<text>``, which finds the text unless it is a part of a longer word."""

    def __init__(self, text: str) -> None:
        super().__init__([text])
        [folded] = self.sought.pieces
        self.sought = self.sought._replace(
            checks_start=has_word_character(folded[:1]), checks_end=has_word_character(folded[-1:])
        )

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        [folded] = self.sought.pieces
        # A pattern that begins with a literal is much faster than one that begins with a test.
        pattern = re.escape(folded)
        if self.sought.checks_start:
            pattern += f"(?<![{WORD_CHARACTERS}].{{{len(folded)}}})"
        if self.sought.checks_end:
            pattern += f"(?![{WORD_CHARACTERS}])"
        return re.compile(pattern, re.DOTALL)

    def _is_in(self, folded: str) -> bool:
        return self._pattern.search(folded) is not None


def contains_in_order(text: str, pieces: Sequence[str]) -> bool:
    """True if a text has these pieces, one after another."""
    position = 0
    for piece in pieces:
        position = text.find(piece, position)
        if position < 0:
            return False
        position += len(piece)
    return True
