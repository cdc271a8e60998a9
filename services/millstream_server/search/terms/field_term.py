"""Applies the test of one value to a line, to stored cells, and to the table of many lines.

A kind of term supplies only its ``TextTest``, and the literals of the values that it accepts.
"""

from abc import abstractmethod
from collections.abc import Callable, Iterator
from copy import copy
from functools import cached_property, lru_cache
from typing import TYPE_CHECKING, Self

from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.columns.text_tests import CellTest, TextTest
from millstream_server.logs.derived_fields.fields import DerivedField, ExtractedField
from millstream_server.logs.fields.extraction.members import as_text
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.line_field import LineField
from millstream_server.logs.fields.own_values.values import own_text
from millstream_server.logs.fields.spelling.field_literals import required_for_field
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.patterns import Regex
from millstream_server.search.terms.term import FieldCondition, Term, ValueKind

if TYPE_CHECKING:
    from millstream_server.logs.fields.bulk.model.table import FieldOccurrences


class FieldTerm(Term):
    """A condition on a field."""

    #: True if a mention of the field can satisfy the term.
    with_mentions = True
    _kind: ValueKind = "text"

    def __init__(self, field: LineField) -> None:
        self.field = field

    def seeing(self, *, mentions: bool) -> Self:
        """Return the same condition with or without the mentions."""
        term = copy(self)
        term.with_mentions = mentions
        return term

    @property
    def depends_on_kind(self) -> bool:
        """True if ``for_kind`` returns different terms for events and log lines."""
        return False

    def for_kind(self, *, is_event: bool) -> Self:
        """Return the term that tests every line as this one tests events, or log lines."""
        return self

    def by_kind(self, events: MatchVerdict, decide: Callable[[Self], MatchVerdict]) -> MatchVerdict:
        """Decide each entry with the term for its kind, or with both if its kind is unknown."""
        if not events.possible.any():
            return decide(self.for_kind(is_event=False))
        as_event = decide(self.for_kind(is_event=True))
        if events.certain.all():
            return as_event
        as_log = decide(self.for_kind(is_event=False))
        return MatchVerdict(
            (as_event.certain | ~events.possible) & (as_log.certain | events.certain),
            (as_event.possible & events.possible) | (as_log.possible & ~events.certain),
        )

    @abstractmethod
    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        """Return the results of ``matches``, as far as the field's table determines them. The table
        does not know its events, so the term must not be one that ``depends_on_kind``."""

    def conditions(self) -> Iterator[FieldCondition]:
        yield FieldCondition(self.field, self._kind)

    def _required(self, in_value: Requirements = (), test: TextTest | None = None) -> Requirements:
        if isinstance(self.field, DerivedField):
            return _required_for(self.field, in_value)
        return required_for_field(self.field, in_value, test.accepts if test else None)


class ValueTerm(FieldTerm):
    """Matches if its test accepts any text of a field."""

    #: True if a value that a guessed wrapper has displaced can satisfy the term.
    with_displaced = False
    #: Takes the place of ``text_test`` in events, and accepts only some of its texts.
    _event_test: TextTest | None = None

    def __init__(self, field: LineField, test: TextTest) -> None:
        super().__init__(field)
        self.text_test = test

    @property
    def depends_on_kind(self) -> bool:
        return self._event_test is not None

    def seeing_displaced(self) -> Self:
        """Return the same condition, except that it also compares displaced values."""
        term = copy(self)
        term.with_displaced = True
        return term

    def exact_in_events(self) -> Self:
        """Return the same condition, except that letter case matters in events."""
        term = copy(self)
        term._event_test = self._exact_test() if self.field.is_in_record else None
        return term

    def for_kind(self, *, is_event: bool) -> Self:
        if self._event_test is None:
            return self
        term = copy(self)
        term._literals = self._literals
        term.text_test = self._event_test if is_event else self.text_test
        term._event_test = None
        return term

    def matches(self, line: ParsedLine) -> bool:
        return any(map(self._test_for(line), self._texts(line)))

    def decide(self, table: CellTable) -> MatchVerdict:
        if self.depends_on_kind:
            return self.by_kind(table.events(), lambda term: term.decide(table))
        test = CellTest(self.text_test, with_mentions=self.with_mentions)
        verdict = table.test(self.field.name, test)
        # The value in the cell of a level is a standard name, which the line may lack.
        if self.field.is_level and not self.with_mentions:
            return verdict._replace(certain=table.undecided().certain)
        return verdict

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        matches = table.accepted_by(
            self.text_test, with_mentions=self.with_mentions, with_displaced=self.with_displaced
        )
        return MatchVerdict(matches, matches | table.is_unread)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return filter(self._test_for(line), self._texts(line))

    def required(self) -> Requirements:
        return self._literals

    @cached_property
    def _literals(self) -> Requirements:
        return self._required(self._in_value(), self.text_test)

    def _in_value(self) -> Requirements:
        """Return the literals that every accepted text contains."""
        return ()

    def _exact_test(self) -> TextTest | None:
        """Return the test that respects letter case, if it differs from ``text_test``."""
        return None

    def _test_for(self, line: ParsedLine) -> Callable[[str], object]:
        return ((line.is_event and self._event_test) or self.text_test).accepts

    def _texts(self, line: ParsedLine) -> list[str]:
        return self.field.read(line).texts(
            with_mentions=self.with_mentions, with_displaced=self.with_displaced
        )


class OwnValueTerm(FieldTerm):
    """Matches if its test accepts a value under which a line is counted. A missing field counts as
    the empty text."""

    with_mentions = False

    def __init__(self, field: LineField, test: TextTest) -> None:
        super().__init__(field)
        self.text_test = test
        self._in_any_text = ValueTerm(field, test)

    def matches(self, line: ParsedLine) -> bool:
        is_own = any(map(self.text_test.accepts, self.field.read(line).own_texts or [""]))
        return is_own or (self.with_mentions and self._in_any_text.matches(line))

    def decide(self, table: CellTable) -> MatchVerdict:
        own = table.test(self.field.name, CellTest(self.text_test, is_for_value=True))
        return _either(own, self._in_any_text.decide(table)) if self.with_mentions else own

    def decide_occurrences(self, table: "FieldOccurrences") -> MatchVerdict:
        own = table.counted_cells.test(CellTest(self.text_test, is_for_value=True))
        if not self.with_mentions:
            return own
        return _either(own, self._in_any_text.decide_occurrences(table))

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        for location, value in self.field.read(line).own:
            if value != "" and self.text_test.accepts(own_text(location, value)):
                yield str(as_text(value))


def _either(first: MatchVerdict, second: MatchVerdict) -> MatchVerdict:
    return MatchVerdict(first.certain | second.certain, first.possible | second.possible)


def _required_for(field: DerivedField, in_value: Requirements) -> Requirements:
    """Return the literals of a record that has the field, with these literals in its value.

    For ``extract=<"took <ms> ms"> ms=12``, a record must contain ``took`` and ``12``, but not the
    name of the field. For ``@route="/orders/<*>"``, it must contain ``orders``.
    """
    sets = list(in_value)
    if isinstance(field, ExtractedField):
        each = [_literals_of(extraction.expression) for extraction in field.extractions]
        if all(each):
            sets.append([text for literals in each for text in literals[0]])
    spelled = (
        [field.spelled_part(text) if isinstance(text, str) else "" for text in texts]
        for texts in sets
    )
    return [texts for texts in spelled if all(texts)]


@lru_cache(maxsize=256)
def _literals_of(expression: str) -> Requirements:
    try:
        return Regex(expression).literals()
    except ValueError:  # A condition's expression has a lower limit for its memory.
        return ()
