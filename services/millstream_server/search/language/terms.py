"""The terms of a query, and the operators that combine them.

The parser turns ``timeout NOT status=200`` into ``AllOf([Words, Not(Equals)])``. A scan can ask
each term in three ways, from the cheapest to the most exact. ``decide`` evaluates it on the columns
of a sealed segment, ``required`` names the literals that the prefilter finds in raw bytes, and
``matches`` evaluates it on a parsed line. The first two may leave lines undecided, but they must
never contradict ``matches``.
"""

import operator
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from functools import reduce
from typing import Any, Literal, NamedTuple, Protocol

from millstream_server.logs.columns.cells import CellTable, Mask, MatchVerdict
from millstream_server.logs.line.fields import LineField, ParsedLine
from millstream_server.logs.line.folding import fold, unfolded
from millstream_server.logs.line.layers import MESSAGE
from millstream_server.logs.line.levels import (
    CODED_LEVELS,
    LEVEL,
    LEVELS,
    level_literals,
    line_rank,
    rank_of,
)
from millstream_server.search.language.numbers import number_in, scientific_parts
from millstream_server.search.language.patterns import Regex
from millstream_server.search.language.requirements import (
    FormatLiteral,
    LevelNumbers,
    RequiredLiteral,
    Requirements,
)
from millstream_server.search.language.time_values import bound_in, time_in
from millstream_server.search.language.values import digest, normalized

Kind = Literal["exists", "text", "number", "level"]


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
        self._pieces = [fold(piece) for piece in pieces]

    def matches(self, line: ParsedLine) -> bool:
        is_in_text = any(_contains(fold(text), self._pieces) for text in line.texts())
        return is_in_text or any(self._matched_labels(line))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def _matched_labels(self, line: ParsedLine) -> Iterator[str]:
        return (label for label in line.labels() if [fold(label)] == self._pieces)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        yield from self._matched_labels(line)
        for text in line.texts():
            folded = fold(text)
            if _contains(folded, self._pieces):
                for piece in self._pieces:
                    yield unfolded(text, folded, piece)

    def required(self) -> Requirements:
        return [[piece] for piece in self._pieces]

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


class _FieldTerm:
    """A term that only a record with the field can match."""

    _kind: Kind = "text"

    def __init__(self, field: LineField) -> None:
        self._field = field

    def _in_value(self) -> Requirements:
        return ()

    def required(self) -> Requirements:
        if not self._field.is_in_record:
            return ()
        names = self._field.stored_names
        if not names:
            return self._in_value()
        return [*self._in_value(), [*names, *map(FormatLiteral, self._field.format_literals)]]

    def conditions(self) -> Iterator[FieldCondition]:
        yield FieldCondition(self._field, self._kind)


class _ValueTerm(_FieldTerm, ABC):
    """Matches if it accepts any value of a field."""

    @abstractmethod
    def _accepts(self, text: str) -> bool: ...

    def matches(self, line: ParsedLine) -> bool:
        return any(map(self._accepts, self._field.texts(line)))

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self._field.name, lambda cell: any(map(self._accepts, cell.texts)))

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return filter(self._accepts, self._field.texts(line))


class Exists(_FieldTerm):
    """``field=*``"""

    _kind = "exists"

    def matches(self, line: ParsedLine) -> bool:
        return self._field.exists(line)

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self._field.name, lambda cell: cell.exists)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())


class Equals(_ValueTerm):
    """``field=value``"""

    def __init__(self, field: LineField, value: str) -> None:
        super().__init__(field)
        self._value = normalized(value)

    def _accepts(self, text: str) -> bool:
        return normalized(text) == self._value

    def _in_value(self) -> Requirements:
        return [[self._value, *scientific_parts(self._value)]]


class EqualsTime(_ValueTerm):
    """``field=2026-01-31T12:00:00Z``, which finds this time in any notation."""

    def __init__(self, field: LineField, value: str, times_ns: range) -> None:
        super().__init__(field)
        self._text = fold(value)
        self._times_ns = times_ns

    def _accepts(self, text: str) -> bool:
        time_ns = time_in(text, self._times_ns.start)
        return fold(text) == self._text if time_ns is None else time_ns in self._times_ns


class EqualsAbbreviated(_ValueTerm):
    """``field="start…[digest]…end"``, which is how a count names a long value."""

    def __init__(self, field: LineField, abbreviation: str) -> None:
        super().__init__(field)
        self._digest = digest(abbreviation)

    def _accepts(self, text: str) -> bool:
        return digest(text) == self._digest


class MatchesWildcards(_ValueTerm):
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

    def _in_value(self) -> Requirements:
        return [[piece] for piece in self._pieces]


class Compares(_ValueTerm):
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


class InStatusClass(_ValueTerm):
    """``field=5xx``, which finds the numbers from 500 to 599 and the text itself."""

    def __init__(self, field: LineField, digit: str) -> None:
        super().__init__(field)
        self._pattern = re.compile(f"{digit}(?:[0-9][0-9]|xx)")

    def _accepts(self, text: str) -> bool:
        return self._pattern.fullmatch(normalized(text)) is not None


class ComparesLevel(_FieldTerm):
    """``level>=warning`` and its relatives, including ``level=warning``."""

    _kind = "level"

    def __init__(self, field: LineField, compare: Comparison, rank: int) -> None:
        super().__init__(field)
        self._ranks = {other for other in range(len(LEVELS)) if compare(other, rank)}

    def matches(self, line: ParsedLine) -> bool:
        rank, _ = line_rank(line, self._field)
        return rank in self._ranks

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.test(self._field.name, lambda cell: rank_of(cell.value or "") in self._ranks)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        rank, text = line_rank(line, self._field)
        if text and rank in self._ranks:
            yield text

    def required(self) -> Requirements:
        literals: list[RequiredLiteral] = [name for rank in self._ranks for name in LEVELS[rank]]
        if self._field.name != LEVEL.name:
            return [literals, *super().required()]
        for key, ranks in CODED_LEVELS.items():
            if numbers := frozenset(text for text, rank in ranks.items() if rank in self._ranks):
                literals.append(LevelNumbers(key, numbers))
        of_formats = [FormatLiteral(*literal) for literal in level_literals(self._ranks)]
        return [[*literals, *of_formats]]


class MatchesPattern(_ValueTerm):
    """``field~regex``"""

    def __init__(self, field: LineField, pattern: str) -> None:
        """Raises ValueError if RE2 rejects the pattern."""
        super().__init__(field)
        self._pattern = Regex(pattern)
        self._needs_inner_layers = field.name == MESSAGE or bool(field.format_literals)

    def _accepts(self, text: str) -> bool:
        return self._pattern.first_match(text) is not None

    def matches(self, line: ParsedLine) -> bool:
        around = self._field.enclosing_text(line) if self._needs_inner_layers else None
        return (around is None or self._pattern.may_match_within(around)) and super().matches(line)

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return filter(None, map(self._pattern.first_match, self._field.texts(line)))

    def _in_value(self) -> Requirements:
        return self._pattern.literals()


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


def _contains(text: str, pieces: Sequence[str]) -> bool:
    position = 0
    for piece in pieces:
        position = text.find(piece, position)
        if position < 0:
            return False
        position += len(piece)
    return True
