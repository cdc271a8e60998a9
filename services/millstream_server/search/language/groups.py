"""The groups in which a line is counted, and the term that finds the lines of a group.

``field=value`` also accepts other readings of a line, such as a value with the punctuation after
it, or a time in another notation. A count cannot list all of these, so it has a stricter term.
"""

from collections.abc import Iterator

from millstream_server.logs.columns.cells import CellReadings, CellTable, MatchVerdict
from millstream_server.logs.columns.text_tests import CellTest, TextPattern, TextTest
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.level_names import LEVELS, rank_of
from millstream_server.logs.formats.text import without_surrogates
from millstream_server.search.derived_fields.fields import PATTERN
from millstream_server.search.language.requirements import Requirements
from millstream_server.search.language.terms import Equals, Exists, FieldCondition
from millstream_server.search.language.values import (
    ABBREVIATION_LENGTH,
    abbreviated,
    digest,
    is_abbreviated,
    normalized,
    pattern_of_equals,
    quoted_name,
    quoted_value,
)


def labels_of(field: LineField, line: ParsedLine) -> list[str]:
    """Return the distinct values under which a line counts. A missing field counts as empty."""
    if field.is_level:
        rank = field.read(line).rank
        if rank is not None:
            return [LEVELS[rank][0].upper()]
    texts = field.read(line).own_texts
    if len(texts) <= 1:
        return [label_for(texts[0]) if texts else ""]
    return [label_for(text) for text in {digest(text): text for text in texts}.values()]


def label_of(cell: CellReadings) -> str:
    """Return the only result of ``labels_of`` for a line with this cell."""
    return label_for(cell.value or "")


def condition_for(field: LineField, label: str) -> str:
    """Return the term that finds exactly the lines that count under a label."""
    if field.name == PATTERN and not is_abbreviated(label):
        # A group has every letter case of its label, but ``@pattern===text`` finds only one.
        label = abbreviated(label)
    sign = "=" if field.is_level and rank_of(label) is not None else "==="
    return f"{quoted_name(field.name)}{sign}{quoted_value(label)}"


class InGroup:
    """``field===label``"""

    def __init__(self, field: LineField, label: str) -> None:
        self.field = field
        rank = rank_of(label) if field.is_level else None
        self._label = label if rank is None else LEVELS[rank][0]
        self._digest = digest(self._label)

    @property
    def text_test(self) -> TextTest:
        """The test of the value under which a line is counted."""
        if is_abbreviated(self._label):
            return TextTest(self._accepts)
        # A value may itself be the abbreviation of the label.
        regex = f"{pattern_of_equals(normalized(self._label)).regex}|…"
        return TextTest(self._accepts, TextPattern(regex, is_for_folded=True, is_exact=False))

    def _accepts(self, text: str) -> bool:
        return digest(label_for(text)) == self._digest

    def matches(self, line: ParsedLine) -> bool:
        return self._digest in map(digest, labels_of(self.field, line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self.field.name, CellTest(self.text_test, is_for_value=True))

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return (text for text in self.field.read(line).own_texts if digest(text) == self._digest)

    def required(self) -> Requirements:
        if not self._label or self.field.is_level:
            return ()
        if is_abbreviated(self._label):
            return Exists(self.field).required()
        return Equals(self.field, self._label).required()

    def conditions(self) -> Iterator[FieldCondition]:
        yield FieldCondition(self.field, "text")


def label_for(text: str) -> str:
    """Return a value, abbreviated if a response could not hold it."""
    fits = len(text) <= ABBREVIATION_LENGTH and without_surrogates(text) == text
    return text if fits else abbreviated(text)
