"""The term for a member of JSON that was pasted into a query."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.any_depth import texts_at_any_depth
from millstream_server.search.terms.equals import Equals
from millstream_server.search.terms.term import FieldCondition

if TYPE_CHECKING:
    from millstream_server.logs.fields.bulk.model.table import FieldOccurrences


class HasMember(Equals):
    """``"name": value``. A pasted piece lacks the keys around it, so it matches at any depth."""

    def decide(self, table: CellTable) -> MatchVerdict:
        """Decide nothing, because a column lacks the values at other depths."""
        return table.undecided()

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        """Exclude no line, because the table lacks the values at other depths."""
        certain = super().decide_occurrences(table).certain
        return MatchVerdict(certain, certain | True)

    def conditions(self) -> Iterator[FieldCondition]:
        """Yield nothing, because a matching line need not have a field of this name."""
        return iter(())

    def _texts(self, line: ParsedLine) -> list[str]:
        return texts_at_any_depth(
            self.field, line, with_mentions=self.with_mentions, with_displaced=self.with_displaced
        )
