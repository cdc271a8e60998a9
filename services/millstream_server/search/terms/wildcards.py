"""The term that finds the values with some fixed pieces."""

from collections.abc import Sequence

from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.folding import fold
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.words import contains_in_order


class MatchesWildcards(ValueTerm):
    """``field=value``, with a wildcard between the pieces of the value."""

    def __init__(self, field: LineField, pieces: Sequence[str]) -> None:
        self._pieces = [fold(piece) for piece in pieces]
        regex = f"(?s)^{'.*'.join(map(escaped, self._pieces))}$"
        super().__init__(field, TextTest(self._accepts, TextPattern(regex, is_for_folded=True)))

    def _accepts(self, text: str) -> bool:
        text = fold(text)
        first, *middle, last = self._pieces
        if len(text) < len(first) + len(last) or not text.startswith(first):
            return False
        between = text[len(first) : len(text) - len(last)]
        return text.endswith(last) and contains_in_order(between, middle)

    def _in_value(self) -> Requirements:
        return [[piece] for piece in self._pieces]
