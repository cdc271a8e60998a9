"""The term that compares a field with a bound."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.columns.text_tests import CellTest, NumberBound, TextPattern, TextTest
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.formats.folding import fold
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.time_values import bound_in, time_in
from millstream_server.search.terms.values import INFINITIES, exact_number_in

if TYPE_CHECKING:
    from millstream_server.logs.fields.bulk.model.table import FieldOccurrences

Comparison = Callable[[Any, Any], bool]

_INFINITY = TextPattern("^-?Infinity$", is_exact=False)


class Compares(ValueTerm):
    """``field<value`` and its relatives. They compare numbers, or else times, or else text.

    JSON lacks the infinities and NaN, so an event has their names. There, the infinities are
    numbers, and NaN is neither less nor greater than a number. In a log line, they are words.
    A table does not show which lines are events, so it leaves those with such a value undecided.
    """

    def __init__(self, field: LineField, compare: Comparison, value: str) -> None:
        self._compare = compare
        self._text = fold(value)
        self._number = exact_number_in(value)
        self._number_in_event = INFINITIES.get(value, self._number)
        self._kind = "text" if self._number is None else "number"
        self._time_ns = bound_in(value)
        kernel = None if self._number is None else NumberBound(compare, float(self._number))
        accepts = self._accepts_in_both if value in INFINITIES else self._accepts
        super().__init__(field, TextTest(accepts, kernel))
        self._needs_line = TextTest(self._depends_on_line, kernel and _INFINITY)

    def decide(self, table: CellTable) -> MatchVerdict:
        certain, possible = super().decide(table)
        if self._number_in_event is not None:
            possible = possible | table.test(self.field.name, CellTest(self._needs_line)).possible
        return MatchVerdict(certain, possible)

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        certain, possible = super().decide_occurrences(table)
        if self._number_in_event is not None:
            possible = possible | table.accepted_by(self._needs_line, with_mentions=True)
        return MatchVerdict(certain, possible)

    def _test_for(self, line: ParsedLine) -> Callable[[str], bool]:
        return self._accepts_in_event if line.is_event else self._accepts

    def _accepts(self, text: str) -> bool:
        if self._time_ns is not None and (time_ns := time_in(text, self._time_ns)) is not None:
            return self._compare(time_ns, self._time_ns)
        if self._number is None:
            return self._compare(fold(text), self._text)
        number = exact_number_in(text)
        return number is not None and self._compare(number, self._number)

    def _accepts_in_event(self, text: str) -> bool:
        bound = self._number_in_event
        if bound is None or (self._number is not None and text not in INFINITIES):
            return self._accepts(text)
        number = INFINITIES.get(text) or exact_number_in(text)
        return number is not None and self._compare(number, bound)

    def _accepts_in_both(self, text: str) -> bool:
        return self._accepts(text) and self._accepts_in_event(text)

    def _depends_on_line(self, text: str) -> bool:
        if self._number is not None and text not in INFINITIES:
            return False
        return self._accepts(text) != self._accepts_in_event(text)
