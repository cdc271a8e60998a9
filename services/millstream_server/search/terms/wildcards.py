"""The term that finds the values with some fixed pieces."""

from collections.abc import Sequence

from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.folding import fold
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.values import has_letter_case
from millstream_server.search.terms.words import contains_in_order


class MatchesWildcards(ValueTerm):
    """``field=value``, with a wildcard between the pieces of the value."""

    def __init__(self, field: LineField, pieces: Sequence[str]) -> None:
        self._written = pieces
        self._folded = folded = [fold(piece) for piece in pieces]
        kernel = TextPattern(_regex_for(folded), is_for_folded=True)
        super().__init__(field, TextTest(lambda text: _has_pieces(fold(text), folded), kernel))

    def _exact_test(self) -> TextTest | None:
        pieces = self._written
        if not any(map(has_letter_case, pieces)):
            return None
        return TextTest(lambda text: _has_pieces(text, pieces), TextPattern(_regex_for(pieces)))

    def _in_value(self) -> Requirements:
        return [[piece] for piece in self._folded]


def _regex_for(pieces: Sequence[str]) -> str:
    return f"(?s)^{'.*'.join(map(escaped, pieces))}$"


def _has_pieces(text: str, pieces: Sequence[str]) -> bool:
    first, *middle, last = pieces
    if len(text) < len(first) + len(last) or not text.startswith(first):
        return False
    between = text[len(first) : len(text) - len(last)]
    return text.endswith(last) and contains_in_order(between, middle)
