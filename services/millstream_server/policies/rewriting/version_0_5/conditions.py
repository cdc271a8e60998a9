"""Lists the results that a condition may have had in version 0.5.0."""

from functools import partial

from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import LineValues
from millstream_server.logs.fields.parsing.json_object import JsonNumber
from millstream_server.logs.fields.parsing.numbers import number_in
from millstream_server.policies.rewriting.version_0_5.values import as_own, possible_values
from millstream_server.search.terms.field_term import FieldTerm, OwnValueTerm
from millstream_server.search.terms.operators import has_result
from millstream_server.search.terms.term import Term


class _GivenField(LineField):
    """A field that has the same values in any line."""

    def __init__(self, field: LineField, values: LineValues) -> None:
        vars(self).update(vars(field))
        self._values = values

    def read(self, line: ParsedLine) -> LineValues:
        return self._values


def may_have_been(result: bool, term: Term, line: ParsedLine) -> bool:
    """True if a term may have had this result for a ``FormerLine``."""
    return has_result(result, term, partial(_leaf_may_have_been, line))


def _leaf_may_have_been(line: ParsedLine, result: bool, term: Term) -> bool:
    if not isinstance(term, FieldTerm):
        return term.matches(line) == result
    is_counted = isinstance(term, OwnValueTerm)
    tried = term.seeing(mentions=not is_counted)
    for values in possible_values(term.field, line, is_counted=is_counted):
        tried.field = _GivenField(term.field, _with_numbers(values) if is_counted else values)
        if tried.matches(line) == result:
            return True
    return False


def _with_numbers(values: LineValues) -> LineValues:
    """``===`` ignored the notation of a number even in a text."""
    return as_own(
        [
            (
                place,
                JsonNumber(value) if type(value) is str and number_in(value) is not None else value,
            )
            for place, value in values.own
        ]
    )
