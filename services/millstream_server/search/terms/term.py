"""The interface of the terms of a query.

The parser turns ``timeout NOT status=200`` into ``AllOf([Words, Not(Equals)])``. A scan can ask
each term in three ways, from the cheapest to the most exact. ``decide`` evaluates it on the columns
of a sealed segment, ``required`` names the literals that the prefilter finds in raw bytes, and
``matches`` evaluates it on a parsed line. The first two may leave lines undecided, but they must
never contradict ``matches``. Nor must ``scan/filtering``, which evaluates a term on many lines.
"""

from collections.abc import Iterator
from typing import Literal, NamedTuple, Protocol

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.requirements import Requirements

ValueKind = Literal["exists", "text", "number", "level"]


class FieldCondition(NamedTuple):
    """A field that a query names, and the kind of value that the query needs in it."""

    field: LineField
    kind: ValueKind


class Term(Protocol):
    """A query, or a part of one."""

    def matches(self, line: ParsedLine) -> bool:
        """True if the line matches."""

    def decide(self, table: CellTable) -> MatchVerdict:
        """Return the results of ``matches``, as far as the cells of a table determine them."""

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        """Yield the pieces of a line that make it match."""

    def required(self) -> Requirements:
        """Return the literals that a matching record must contain."""

    def conditions(self) -> Iterator[FieldCondition]:
        """Yield the conditions on fields, including the negated ones."""
