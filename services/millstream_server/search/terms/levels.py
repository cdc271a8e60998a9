"""The terms that compare levels by their severity."""

import operator

from millstream_server.logs.columns.text_tests import TextTest
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.spelling.field_literals import unnamed_level_literals
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.level_names import LEVELS, rank_of, standard_name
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


class EqualsLevel(ComparesLevel):
    """``level=warn``. The own value of a log line is a standard name, whereas an event has its
    value as it was written, and so ``level=debug`` does not find an event with ``fine``."""

    def __init__(self, field: LineField, name: str, rank: int) -> None:
        super().__init__(field, operator.eq, rank)
        usual, folded = standard_name(rank), fold(name)
        self.text_test = TextTest(lambda text: text == usual or fold(text) == folded)
