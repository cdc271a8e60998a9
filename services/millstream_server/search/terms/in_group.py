"""The term that finds the lines of one group of a count."""

from millstream_server.logs.columns.text_tests import TextPattern, TextTest
from millstream_server.logs.fields.levels import usual_name
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.equals import Equals
from millstream_server.search.terms.field_term import OwnValueTerm
from millstream_server.search.terms.groups import label_for
from millstream_server.search.terms.values import (
    digest,
    is_abbreviated,
    normalized,
    pattern_of_equals,
)


class InGroup(OwnValueTerm):
    """``field===label``"""

    def __init__(self, field: LineField, label: str) -> None:
        self._label = usual_name(label) if field.is_level else label
        self._digest = digest(self._label)
        kernel = None
        if not field.is_level and not is_abbreviated(label):
            # A value may itself be the abbreviation of the label.
            regex = f"{pattern_of_equals(normalized(label)).regex}|…"
            kernel = TextPattern(regex, is_for_folded=True, is_exact=False)
        super().__init__(field, TextTest(self._accepts, kernel))

    def _accepts(self, text: str) -> bool:
        return digest(label_for(usual_name(text) if self.field.is_level else text)) == self._digest

    def required(self) -> Requirements:
        if not self._label or self.field.is_level:
            return ()
        if is_abbreviated(self._label):
            return self._required()
        return Equals(self.field, self._label).required()
