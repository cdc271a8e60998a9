"""The terms that find one value of a field."""

from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.parsing.numbers import number_in, scientific_parts
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.folding import fold
from millstream_server.search.terms.field_term import ValueTerm
from millstream_server.search.terms.time_values import time_in
from millstream_server.search.terms.values import (
    abbreviated,
    digest,
    exact,
    has_letter_case,
    normalized,
    pattern_of_equals,
)


class Equals(ValueTerm):
    """``field=value``"""

    def __init__(self, field: LineField, value: str) -> None:
        self._written = value
        self._value = normalized(value)
        super().__init__(field, TextTest(self._accepts, pattern_of_equals(self._value)))

    def _accepts(self, text: str) -> bool:
        return normalized(text) == self._value

    def _exact_test(self) -> TextTest | None:
        written = self._written
        if not has_letter_case(written):
            return None
        if number_in(self._value) is None:
            return TextTest(lambda text: text == written, TextPattern(f"^{escaped(written)}$"))
        # 12e4 is the number 120000, but it may also be a code that differs from 12E4.
        return self.text_test._replace(
            accepts=lambda text: (
                self._accepts(text) and (text == written or fold(text) != fold(written))
            )
        )

    def _in_value(self) -> Requirements:
        return [[self._value, *scientific_parts(self._value)]]


class EqualsTime(ValueTerm):
    """``field=2026-01-31T12:00:00Z``, which finds this time in any notation."""

    def __init__(self, field: LineField, value: str, times_ns: range) -> None:
        self._text = fold(value)
        self._times_ns = times_ns
        super().__init__(field, TextTest(self._accepts))

    def _accepts(self, text: str) -> bool:
        time_ns = time_in(text, self._times_ns.start)
        return fold(text) == self._text if time_ns is None else time_ns in self._times_ns


class EqualsAbbreviated(ValueTerm):
    """``field="start…[digest]…end"``, which is how a count names a long value."""

    def __init__(self, field: LineField, abbreviation: str) -> None:
        self._abbreviation = abbreviation
        self._digest = digest(abbreviation)
        super().__init__(field, TextTest(self._accepts))

    def _accepts(self, text: str) -> bool:
        return self._digest in (digest(text), digest(exact(text)))

    def _exact_test(self) -> TextTest:
        return TextTest(
            lambda text: (
                digest(exact(text)) == self._digest
                or self._abbreviation in (text, abbreviated(text))
            )
        )
