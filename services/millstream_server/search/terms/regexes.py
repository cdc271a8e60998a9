"""The term that tests a field with a regular expression."""

from collections.abc import Iterator

from millstream_server.logs.columns.text_tests import TextPattern, TextTest
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.patterns import Regex


class MatchesPattern(ValueTerm):
    """``field~regex``"""

    def __init__(self, field: LineField, pattern: str) -> None:
        """Raises ValueError if RE2 rejects the pattern."""
        self.regex = Regex(pattern)
        super().__init__(field, TextTest(self._accepts, TextPattern(self.regex.source)))

    def _accepts(self, text: str) -> bool:
        return self.regex.first_match(text) is not None

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return filter(None, map(self.regex.first_match, self._texts(line)))

    def _in_value(self) -> Requirements:
        return self.regex.literals()
