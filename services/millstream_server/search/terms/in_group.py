"""The term that finds the lines of one group of a count."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Any

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.columns.text_tests import CellTest, TextPattern, TextTest
from millstream_server.logs.fields.extraction.locations import FieldLocation
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.names import KEY
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.counted_texts import is_json_number
from millstream_server.logs.fields.own_values.levels import usual_name
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import own_text
from millstream_server.logs.fields.parsing.numbers import (
    number_in,
    unmarked,
    without_padding,
    without_zero_sign,
)
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.equals import Equals
from millstream_server.search.terms.field_term import OwnValueTerm
from millstream_server.search.terms.groups import counted_label, event_label, has_exact_values
from millstream_server.search.terms.values import (
    EMPTY_TEXT,
    EXACT_MARK,
    abbreviated,
    digest,
    has_other_notation,
    is_abbreviated,
    normalized,
    pattern_of_equals,
)

if TYPE_CHECKING:
    from millstream_server.logs.fields.bulk.model.table import FieldOccurrences


class InGroup(OwnValueTerm):
    """``field===label``. A JSON number matches in any notation, but the texts 7 and 7.0 differ.
    Letter case matters in keys and events. An abbreviation finds just the group with its digest.

    In an event, null has no value. ``field===""`` finds the lines without one, and the empty text.

    ``key===`` finds a record's key even in an event that counts under its member ``key``, because
    an erasure or the history of a key must not miss that record."""

    def __init__(self, field: LineField, label: str) -> None:
        self._label = usual_name(label) if field.is_level else label
        self._digest = digest(self._label)
        self._number_digest = digest(without_padding(self._label))
        # By the result of ``has_exact_values``.
        self._digests = {
            False: digest(counted_label(self._label, is_exact=False)),
            True: digest(counted_label(label, is_exact=True)),
        }
        kernel = None
        if not field.is_level and not is_abbreviated(label):
            # A value may itself be the abbreviation of the label, or count under another text.
            regex = f"{pattern_of_equals(normalized(label)).regex}|…|^null$|^-0[.]0+$"
            kernel = TextPattern(regex, is_for_folded=True, is_exact=False)
        super().__init__(field, TextTest(self._accepts, kernel))
        if kernel:  # A negation in an erasure or a drop spares every notation.
            self._in_any_text = Equals(field, label)
        self._needs_type = CellTest(TextTest(self._depends_on_type, kernel), is_for_value=True)

    def matches(self, line: ParsedLine) -> bool:
        own = self.field.read(line).own
        accepted = (self._accepts_value(line, location, value) for location, value in own)
        is_own = any(accepted) if own else self._accepts("")
        if not is_own and self.field.name == KEY and line.is_event and line.key is not None:
            is_own = self._accepts_text(line.key.decode("utf-8", "replace"), is_exact=True)
        return is_own or (self.with_mentions and self._in_any_text.matches(line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return self._for_any_type(super().decide(table), partial(table.test, self.field.name))

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        verdict = self._for_any_type(super().decide_occurrences(table), table.counted_cells.test)
        if any(location.is_event_key for location in table.locations):
            in_any_text = table.accepted_by(self.text_test, with_mentions=False)
            return verdict._replace(possible=verdict.possible | in_any_text)
        return verdict

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        for location, value in self.field.read(line).own:
            if value != "" and self._accepts_value(line, location, value):
                yield str(as_text(value))

    def accepts_label(self, label: str, *, is_exact: bool) -> bool:
        """True if the term finds a line that counts under a label. ``is_exact`` is the result of
        ``has_exact_values``."""
        if not label:
            return self._accepts("")
        if label == EMPTY_TEXT and not self._label:
            return True
        if not label.startswith(EXACT_MARK) and number_in(label) is not None:
            return self._accepts_number(unmarked(label))
        return digest(label) == self._digests[is_exact]

    def _for_any_type(
        self, for_texts: MatchVerdict, test: Callable[[CellTest], MatchVerdict]
    ) -> MatchVerdict:
        """A cell does not show whether its value is a JSON number, or whether its line is an event.
        Where that matters, the line decides."""
        is_open = test(self._needs_type).possible
        return MatchVerdict(for_texts.certain & ~is_open, for_texts.possible | is_open)

    def _depends_on_type(self, text: str) -> bool:
        results = {self._accepts(text), self._accepts_text(text, is_exact=True)}
        results.add(self._accepts_text(text, is_exact=False))
        if number_in(text) is not None:
            results.update(map(self._accepts_number, (text, without_zero_sign(text))))
        if text in ("", "null"):
            results.add(self.accepts_label("" if text else EMPTY_TEXT, is_exact=True))
        return len(results) > 1

    def _accepts_value(self, line: ParsedLine, location: FieldLocation, value: Any) -> bool:
        if line.is_event and value in (None, ""):
            return self.accepts_label(event_label(value), is_exact=True)
        text = str(own_text(location, value))
        if (
            line.is_event
            and is_json_number(value)
            and self._accepts_number(without_zero_sign(text))
        ):
            return True
        is_exact = has_exact_values(self.field, line)
        if is_json_number(value) and location.rank is None and self._accepts_number(text):
            return True
        is_text = not (is_json_number(value) and has_other_notation(text))
        return is_text and self._accepts_text(text, is_exact=is_exact)

    def _accepts_number(self, text: str) -> bool:
        return digest(without_padding(text)) == self._number_digest

    def _accepts_text(self, text: str, *, is_exact: bool) -> bool:
        if self.field.is_level and not is_exact:
            text = usual_name(text)
        if digest(counted_label(text, is_exact)) == self._digests[is_exact]:
            return True
        # A list of fields abbreviates a spelling with the digest that all spellings have in common.
        return is_exact and "…" in self._label and abbreviated(text) == self._label

    def _accepts(self, text: str) -> bool:
        """True for any spelling of the label."""
        return digest(usual_name(text) if self.field.is_level else text) == self._digest

    def required(self) -> Requirements:
        if self._accepts("") or self.field.is_level:
            return ()
        if is_abbreviated(self._label):
            return self._required()
        return Equals(self.field, self._label).required()
