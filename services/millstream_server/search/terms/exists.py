"""The term that finds the lines with a field."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.field_term import FieldTerm

if TYPE_CHECKING:
    from millstream_server.logs.fields.bulk.model.table import FieldOccurrences


class Exists(FieldTerm):
    """``field=*``"""

    _kind = "exists"

    def matches(self, line: ParsedLine) -> bool:
        return self.field.read(line).exists(with_mentions=self.with_mentions)

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self.field.name, lambda cell: cell.exists)

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        matches = table.exists(with_mentions=self.with_mentions)
        return MatchVerdict(matches, matches | table.is_unread)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())

    def required(self) -> Requirements:
        return self._required()
