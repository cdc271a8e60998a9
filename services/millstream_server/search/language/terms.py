"""The terms of a query, and the operators that combine them.

The parser turns ``timeout NOT status=200`` into ``AllOf([Words, Not(Equals)])``. A scan can ask
each term in three ways, from the cheapest to the most exact. ``decide`` evaluates it on the columns
of a sealed segment, ``required`` names the literals that the prefilter finds in raw bytes, and
``matches`` evaluates it on a parsed line. The first two may leave lines undecided, but they must
never contradict ``matches``. Nor must ``scan/filtering``, which evaluates a term on many lines.
"""

import operator
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, reduce
from typing import Any, Literal, NamedTuple, Protocol

from millstream_server.logs.columns.cells import CellTable, Mask, MatchVerdict
from millstream_server.logs.columns.text_tests import (
    CellTest,
    NumberBound,
    TextPattern,
    TextTest,
    escaped,
)
from millstream_server.logs.fields.layer_levels import CODED_LEVELS, level_literals
from millstream_server.logs.fields.levels import LEVEL
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.numbers import number_in, scientific_parts
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.formats.folding import fold, unfolded
from millstream_server.logs.formats.level_names import LEVELS, rank_of
from millstream_server.search.derived_fields.fields import DerivedField
from millstream_server.search.language.derived_literals import required_for
from millstream_server.search.language.patterns import Regex
from millstream_server.search.language.requirements import (
    FormatLiteral,
    LevelNumbers,
    ParsedValue,
    RequiredLiteral,
    Requirements,
)
from millstream_server.search.language.status_literals import STATUS, status_literals
from millstream_server.search.language.time_values import bound_in, time_in
from millstream_server.search.language.values import digest, normalized, pattern_of_equals

Kind = Literal["exists", "text", "number", "level"]
#: The folded characters that continue a word, as ranges for a class of ``re`` or RE2. These include
#: the alphabets up to Greek Extended. Chinese, Japanese and Thai have no spaces between words.
WORD_CHARACTERS = "0-9a-z_\u00c0-\u00d6\u00d8-\u00f6\u00f8-\u0dff\u0f00-\u1fff"
# A double holds every integer up to this one.
_EXACT_DOUBLE_MAX = 2**53


class FieldCondition(NamedTuple):
    """A field that a query names, and the kind of value that the query needs in it."""

    field: LineField
    kind: Kind


Comparison = Callable[[Any, Any], bool]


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


class Words:
    """Text anywhere in a line. Its pieces must occur in this order, within one value."""

    def __init__(self, pieces: Sequence[str]) -> None:
        self.pieces = [fold(piece) for piece in pieces]

    def is_in(self, folded: str) -> bool:
        """True if a folded text has the words."""
        return _contains(folded, self.pieces)

    def matches(self, line: ParsedLine) -> bool:
        is_in_text = any(self.is_in(fold(text)) for text in line.texts())
        return is_in_text or any(self._matched_labels(line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def _matched_labels(self, line: ParsedLine) -> Iterator[str]:
        return (label for label in line.labels() if [fold(label)] == self.pieces)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        yield from self._matched_labels(line)
        for text in line.texts():
            folded = fold(text)
            if self.is_in(folded):
                for piece in self.pieces:
                    yield unfolded(text, folded, piece)

    def required(self) -> Requirements:
        return [[piece] for piece in self.pieces]

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


class WholeWords(Words):
    """``word=<text>``, which finds the text unless it is a part of a longer word."""

    def __init__(self, text: str) -> None:
        super().__init__([text])
        [folded] = self.pieces
        #: True if a character before the text could continue its first word.
        self.has_word_at_start = has_word_character(folded[:1])
        #: True if a character after the text could continue its last word.
        self.has_word_at_end = has_word_character(folded[-1:])

    @cached_property
    def _pattern(self) -> re.Pattern[str]:
        [folded] = self.pieces
        # A pattern that begins with a literal is much faster than one that begins with a test.
        pattern = re.escape(folded)
        if self.has_word_at_start:
            pattern += f"(?<![{WORD_CHARACTERS}].{{{len(folded)}}})"
        if self.has_word_at_end:
            pattern += f"(?![{WORD_CHARACTERS}])"
        return re.compile(pattern, re.DOTALL)

    def is_in(self, folded: str) -> bool:
        return self._pattern.search(folded) is not None


class FieldTerm:
    """A term that only a record with the field can match."""

    _kind: Kind = "text"

    def __init__(self, field: LineField) -> None:
        self.field = field

    def _in_value(self) -> Requirements:
        return ()

    def _in_formats(self) -> Sequence[FormatLiteral]:
        return list(map(FormatLiteral, self.field.format_literals))

    def required(self) -> Requirements:
        if isinstance(self.field, DerivedField):
            return required_for(self.field, self._in_value())
        if not self.field.is_in_record:
            return ()
        decoding = list(map(FormatLiteral, self.field.decoding_literals))
        in_value: Requirements = [[*literals, *decoding] for literals in self._in_value()]
        names = self.field.stored_names
        if not names:
            return in_value
        return [*in_value, [*names, *self._in_formats(), ParsedValue(self.field.names)]]

    def conditions(self) -> Iterator[FieldCondition]:
        yield FieldCondition(self.field, self._kind)


class ValueTerm(FieldTerm, ABC):
    """Matches if it accepts any value of a field."""

    @abstractmethod
    def _accepts(self, text: str) -> bool: ...

    def _kernel(self) -> TextPattern | NumberBound | None:
        return None

    @cached_property
    def text_test(self) -> TextTest:
        """The test of one value."""
        return TextTest(self._accepts, self._kernel())

    def _in_formats(self) -> Sequence[FormatLiteral]:
        return self._status_literals or super()._in_formats()

    @cached_property
    def _status_literals(self) -> Sequence[FormatLiteral] | None:
        return status_literals(self._accepts) if self.field.name == STATUS else None

    def matches(self, line: ParsedLine) -> bool:
        return any(map(self._accepts, self.field.read(line).texts(with_mentions=True)))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self.field.name, CellTest(self.text_test))

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return filter(self._accepts, self.field.read(line).texts(with_mentions=True))


class Exists(FieldTerm):
    """``field=*``"""

    _kind = "exists"

    def matches(self, line: ParsedLine) -> bool:
        return self.field.read(line).exists(with_mentions=True)

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self.field.name, lambda cell: cell.exists)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())


class Equals(ValueTerm):
    """``field=value``"""

    def __init__(self, field: LineField, value: str) -> None:
        super().__init__(field)
        self._value = normalized(value)

    def _accepts(self, text: str) -> bool:
        return normalized(text) == self._value

    def _kernel(self) -> TextPattern:
        return pattern_of_equals(self._value)

    def _in_value(self) -> Requirements:
        return [[self._value, *scientific_parts(self._value)]]


class EqualsTime(ValueTerm):
    """``field=2026-01-31T12:00:00Z``, which finds this time in any notation."""

    def __init__(self, field: LineField, value: str, times_ns: range) -> None:
        super().__init__(field)
        self._text = fold(value)
        self._times_ns = times_ns

    def _accepts(self, text: str) -> bool:
        time_ns = time_in(text, self._times_ns.start)
        return fold(text) == self._text if time_ns is None else time_ns in self._times_ns


class EqualsAbbreviated(ValueTerm):
    """``field="start…[digest]…end"``, which is how a count names a long value."""

    def __init__(self, field: LineField, abbreviation: str) -> None:
        super().__init__(field)
        self._digest = digest(abbreviation)

    def _accepts(self, text: str) -> bool:
        return digest(text) == self._digest


class MatchesWildcards(ValueTerm):
    """``field=value``, with a wildcard between the pieces of the value."""

    def __init__(self, field: LineField, pieces: Sequence[str]) -> None:
        super().__init__(field)
        self._pieces = [fold(piece) for piece in pieces]

    def _accepts(self, text: str) -> bool:
        text = fold(text)
        first, *middle, last = self._pieces
        if len(text) < len(first) + len(last) or not text.startswith(first):
            return False
        return text.endswith(last) and _contains(text[len(first) : len(text) - len(last)], middle)

    def _kernel(self) -> TextPattern:
        return TextPattern(f"(?s)^{'.*'.join(map(escaped, self._pieces))}$", is_for_folded=True)

    def _in_value(self) -> Requirements:
        return [[piece] for piece in self._pieces]


class Compares(ValueTerm):
    """``field<value`` and its relatives. They compare numbers, or else times, or else text."""

    def __init__(self, field: LineField, compare: Comparison, value: str) -> None:
        super().__init__(field)
        self._compare = compare
        self._text = fold(value)
        self._number = number_in(value)
        self._kind = "text" if self._number is None else "number"
        self._time_ns = bound_in(value)

    def _accepts(self, text: str) -> bool:
        if self._time_ns is not None and (time_ns := time_in(text, self._time_ns)) is not None:
            return self._compare(time_ns, self._time_ns)
        if self._number is None:
            return self._compare(fold(text), self._text)
        number = number_in(text)
        return number is not None and self._compare(number, self._number)

    def _kernel(self) -> NumberBound | None:
        if self._number is None or abs(self._number) > _EXACT_DOUBLE_MAX:
            return None
        return NumberBound(self._compare, self._number)


class InStatusClass(ValueTerm):
    """``field=5xx``, which finds the numbers from 500 to 599 and the text itself."""

    def __init__(self, field: LineField, digit: str) -> None:
        super().__init__(field)
        self._digit = digit
        self._pattern = re.compile(f"{digit}(?:[0-9][0-9]|xx)")

    def _accepts(self, text: str) -> bool:
        return self._pattern.fullmatch(normalized(text)) is not None

    def _kernel(self) -> TextPattern:
        regex = rf"^{self._digit}(?:(?:[0-9][0-9](?:\.0+)?|xx)$|[0-9.]*e)"
        return TextPattern(regex, is_for_folded=True, is_exact=False)


class ComparesLevel(FieldTerm):
    """``level>=warning`` and its relatives, including ``level=warning``."""

    _kind = "level"

    def __init__(self, field: LineField, compare: Comparison, rank: int) -> None:
        super().__init__(field)
        self._ranks = {other for other in range(len(LEVELS)) if compare(other, rank)}

    def matches(self, line: ParsedLine) -> bool:
        rank = self.field.read(line).rank
        return rank in self._ranks

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self.field.name, lambda cell: rank_of(cell.value or "") in self._ranks)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        values = self.field.read(line)
        if values.rank in self._ranks:
            yield from (str(text) for _, text in values.own if text)

    def required(self) -> Requirements:
        literals: list[RequiredLiteral] = [name for rank in self._ranks for name in LEVELS[rank]]
        if self.field.name != LEVEL.name:
            return [literals, *super().required()]
        for key, ranks in CODED_LEVELS.items():
            if numbers := frozenset(text for text, rank in ranks.items() if rank in self._ranks):
                literals.append(LevelNumbers(key, numbers))
        of_formats = [FormatLiteral(*literal) for literal in level_literals(self._ranks)]
        return [[*literals, *of_formats, ParsedValue(ranks=frozenset(self._ranks))]]


class MatchesPattern(ValueTerm):
    """``field~regex``"""

    def __init__(self, field: LineField, pattern: str) -> None:
        """Raises ValueError if RE2 rejects the pattern."""
        super().__init__(field)
        self.regex = Regex(pattern)

    def _accepts(self, text: str) -> bool:
        return self.regex.first_match(text) is not None

    def _kernel(self) -> TextPattern:
        return TextPattern(self.regex.source)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return filter(
            None, map(self.regex.first_match, self.field.read(line).texts(with_mentions=True))
        )

    def _in_value(self) -> Requirements:
        return self.regex.literals()


class Not:
    """``NOT term``"""

    def __init__(self, term: Term) -> None:
        self.term = term

    def matches(self, line: ParsedLine) -> bool:
        return not self.term.matches(line)

    def decide(self, table: CellTable) -> MatchVerdict:
        certain, possible = self.term.decide(table)
        return MatchVerdict(~possible, ~certain)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())

    def required(self) -> Requirements:
        return ()

    def conditions(self) -> Iterator[FieldCondition]:
        return self.term.conditions()


class _Combination:
    def __init__(self, terms: Sequence[Term]) -> None:
        self.terms = terms

    def conditions(self) -> Iterator[FieldCondition]:
        for term in self.terms:
            yield from term.conditions()

    def _combined(self, table: CellTable, combine: Callable[[Mask, Mask], Mask]) -> MatchVerdict:
        verdicts = (term.decide(table) for term in self.terms)
        return reduce(lambda left, right: MatchVerdict(*map(combine, left, right)), verdicts)


class AllOf(_Combination):
    """``term AND term``"""

    def matches(self, line: ParsedLine) -> bool:
        return all(term.matches(line) for term in self.terms)

    def decide(self, table: CellTable) -> MatchVerdict:
        return self._combined(table, operator.and_)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        for term in self.terms:
            yield from term.matched_texts(line)

    def required(self) -> Requirements:
        return [texts for term in self.terms for texts in term.required()]


class AnyOf(_Combination):
    """``term OR term``"""

    def matches(self, line: ParsedLine) -> bool:
        return any(term.matches(line) for term in self.terms)

    def decide(self, table: CellTable) -> MatchVerdict:
        return self._combined(table, operator.or_)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        for term in self.terms:
            if term.matches(line):
                yield from term.matched_texts(line)

    def required(self) -> Requirements:
        """Combine the first requirement of each term, which concerns a value if any does."""
        each = [term.required() for term in self.terms]
        return [[text for required in each for text in required[0]]] if all(each) else ()


def has_word_character(folded: str) -> bool:
    """True if a text has any of ``WORD_CHARACTERS``."""
    return re.search(f"[{WORD_CHARACTERS}]", folded) is not None


def _contains(text: str, pieces: Sequence[str]) -> bool:
    position = 0
    for piece in pieces:
        position = text.find(piece, position)
        if position < 0:
            return False
        position += len(piece)
    return True
