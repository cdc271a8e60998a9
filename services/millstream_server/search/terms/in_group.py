"""The term that finds the lines of one group of a count."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import starmap
from typing import TYPE_CHECKING, Any

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.columns.text_tests import CellTest, TextPattern, TextTest
from millstream_server.logs.fields.counted_texts import is_json_number
from millstream_server.logs.fields.levels import usual_name
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.members import as_text
from millstream_server.logs.fields.numbers import number_in, without_padding
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.fields.places import Place
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.fields.values import own_text
from millstream_server.search.terms.equals import Equals
from millstream_server.search.terms.field_term import OwnValueTerm
from millstream_server.search.terms.groups import label_for
from millstream_server.search.terms.values import (
    digest,
    is_abbreviated,
    normalized,
    pattern_of_equals,
)

if TYPE_CHECKING:
    from millstream_server.logs.fields.bulk.model.table import FieldOccurrences


class InGroup(OwnValueTerm):
    """``field===label``. A JSON number matches in any notation, but the texts 2.1 and 2.10
    differ. An abbreviation finds just the group with its digest."""

    def __init__(self, field: LineField, label: str) -> None:
        self._label = usual_name(label) if field.is_level else label
        self._digest = digest(self._label)
        self._number_digest = digest(without_padding(self._label))
        self._may_be_number = is_abbreviated(label) or number_in(label) is not None
        kernel = None
        if not field.is_level and not is_abbreviated(label):
            # A value may itself be the abbreviation of the label.
            regex = f"{pattern_of_equals(normalized(label)).regex}|…"
            kernel = TextPattern(regex, is_for_folded=True, is_exact=False)
        super().__init__(field, TextTest(self._accepts, kernel))
        if kernel:  # A negation in an erasure or a drop spares every notation, as in 0.5.0.
            self._in_any_text = Equals(field, label)
        self._needs_type = CellTest(TextTest(self._depends_on_type, kernel), is_for_value=True)

    def matches(self, line: ParsedLine) -> bool:
        own = self.field.read(line).own
        is_own = any(starmap(self._accepts_value, own)) if own else self._accepts("")
        return is_own or (self.with_mentions and self._in_any_text.matches(line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return self._for_any_type(super().decide(table), partial(table.test, self.field.name))

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        return self._for_any_type(super().decide_occurrences(table), table.counted_cells.test)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        for place, value in self.field.read(line).own:
            if value != "" and self._accepts_value(place, value):
                yield str(as_text(value))

    def _for_any_type(
        self, for_texts: MatchVerdict, test: Callable[[CellTest], MatchVerdict]
    ) -> MatchVerdict:
        """A cell does not show whether its value is a JSON number. Where that matters, the line
        decides."""
        if not self._may_be_number:
            return for_texts
        is_open = test(self._needs_type).possible
        return MatchVerdict(for_texts.certain & ~is_open, for_texts.possible | is_open)

    def _depends_on_type(self, text: str) -> bool:
        return number_in(text) is not None and self._accepts_number(text) != self._accepts(text)

    def _accepts_value(self, place: Place, value: Any) -> bool:
        is_number = is_json_number(value) and place.rank is None
        text = own_text(place, value)
        return self._accepts_number(text) if is_number else self._accepts(text)

    def _accepts_number(self, text: str) -> bool:
        return digest(without_padding(text)) == self._number_digest

    def _accepts(self, text: str) -> bool:
        return digest(label_for(usual_name(text) if self.field.is_level else text)) == self._digest

    def required(self) -> Requirements:
        if not self._label or self.field.is_level:
            return ()
        if is_abbreviated(self._label):
            return self._required()
        return Equals(self.field, self._label).required()
