"""Keeps a drop or a sample from taking the parameters of a URL for a line's request.

``cannot fetch /probe?path=/healthz&status=200`` has a path and a status as its own values, but it
is no successful health check. Any other parameter, as in ``utm_source=bot``, can select a line.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.locations import Role, Source
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.term import FieldCondition, Term

if TYPE_CHECKING:
    from millstream_server.logs.fields.bulk.model.table import FieldOccurrences

_REQUEST_FIELDS = ("method", "path", "status")


def without_request_parameters(term: Term, *, is_negated: bool = False) -> Term:
    """Return a term that never matches because of such a parameter. It matches no further lines."""
    if isinstance(term, Not):
        return Not(without_request_parameters(term.term, is_negated=not is_negated))
    if isinstance(term, AllOf | AnyOf):
        parts = [without_request_parameters(part, is_negated=is_negated) for part in term.terms]
        return type(term)(parts)
    if isinstance(term, FieldTerm) and term.field.name in _REQUEST_FIELDS and not is_negated:
        return AllOf([term, Not(_IsParameter(term.field))])
    return term


class _IsParameter(FieldTerm):
    """Matches if a parameter of a URL supplies the own value of a field."""

    def matches(self, line: ParsedLine) -> bool:
        return any(location.source is Source.PARAMETER for location, _ in self.field.read(line).own)

    def decide(self, table: CellTable) -> MatchVerdict:
        """Decide nothing, because a cell does not show the source of its value."""
        return table.undecided()

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        matches = table.rows_with(
            table.where(
                lambda location, role: role is Role.OWN and location.source is Source.PARAMETER
            )
        )
        return MatchVerdict(matches, matches | table.is_unread)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())

    def required(self) -> Requirements:
        return [[f"{self.field.name}="]]

    def conditions(self) -> Iterator[FieldCondition]:
        """Yield nothing, because the query does not have this condition."""
        return iter(())
