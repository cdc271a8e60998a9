"""The term that compares levels by their severity."""

from millstream_server.logs.columns.text_tests import TextTest
from millstream_server.logs.fields.levels import LEVEL
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.spelling.field_literals import unnamed_level_literals
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.level_names import LEVELS, rank_of
from millstream_server.search.terms.comparisons import Comparison
from millstream_server.search.terms.field_term import OwnValueTerm


class ComparesLevel(OwnValueTerm):
    """``level>=warning`` and its relatives, including ``level=warning``."""

    _kind = "level"

    def __init__(self, field: LineField, compare: Comparison, rank: int) -> None:
        self._ranks = {other for other in range(len(LEVELS)) if compare(other, rank)}
        super().__init__(field, TextTest(lambda text: rank_of(text) in self._ranks))

    def required(self) -> Requirements:
        names = [name for rank in self._ranks for name in LEVELS[rank]]
        if self.field.name == LEVEL.name:
            return [[*names, *unnamed_level_literals(self._ranks)]]
        return [names, *self._required()]
