"""The terms that find text anywhere in a line."""

import re
from collections.abc import Iterator, Sequence
from functools import cached_property

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.folding import fold, unfolded
from millstream_server.search.terms.term import FieldCondition

#: The folded characters that continue a word, as ranges for a class of ``re`` or RE2. These include
#: the alphabets up to Greek Extended. Chinese, Japanese and Thai have no spaces between words.
WORD_CHARACTERS = "0-9a-z_\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u0dff\u0f00-\u1fff"


class Words:
    """Text anywhere in a line. Its pieces must occur in this order, within one value."""

    def __init__(self, pieces: Sequence[str]) -> None:
        self.pieces = [fold(piece) for piece in pieces]

    def is_in(self, folded: str) -> bool:
        """True if a folded text has the words."""
        return contains_in_order(folded, self.pieces)

    def matches(self, line: ParsedLine) -> bool:
        is_in_text = any(self.is_in(fold(text)) for text in line.texts())
        return is_in_text or any(self._matched_labels(line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def _matched_labels(self, line: ParsedLine) -> Iterator[str]:
        return (label for label in line.labels() if [fold(label)] == self.pieces)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        yield from self._matched_labels(line)
        for text in line.texts():
            folded = fold(text)
            if self.is_in(folded):
                for piece in self.pieces:
                    yield unfolded(text, folded, piece)

    def required(self) -> Requirements:
        return [[piece] for piece in self.pieces]

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


class WholeWords(Words):
    """``word=<text>``, which finds the text unless it is a part of a longer word."""

    def __init__(self, text: str) -> None:
        super().__init__([text])
        [folded] = self.pieces
        #: True if a character before the text could continue its first word.
        self.has_word_at_start = has_word_character(folded[:1])
        #: True if a character after the text could continue its last word.
        self.has_word_at_end = has_word_character(folded[-1:])

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        [folded] = self.pieces
        # A pattern that begins with a literal is much faster than one that begins with a test.
        pattern = re.escape(folded)
        if self.has_word_at_start:
            pattern += f"(?<![{WORD_CHARACTERS}].{{{len(folded)}}})"
        if self.has_word_at_end:
            pattern += f"(?![{WORD_CHARACTERS}])"
        return re.compile(pattern, re.DOTALL)

    def is_in(self, folded: str) -> bool:
        return self._pattern.search(folded) is not None


def has_word_character(folded: str) -> bool:
    """True if a text has any of ``WORD_CHARACTERS``."""
    return re.search(f"[{WORD_CHARACTERS}]", folded) is not None


def contains_in_order(text: str, pieces: Sequence[str]) -> bool:
    """True if a text has these pieces, one after another."""
    position = 0
    for piece in pieces:
        position = text.find(piece, position)
        if position < 0:
            return False
        position += len(piece)
    return True
