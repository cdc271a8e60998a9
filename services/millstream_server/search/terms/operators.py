"""The operators that combine terms."""

import operator
from collections.abc import Callable, Iterator, Sequence
from functools import reduce

from millstream_server.logs.columns.cells import Booleans, CellTable, MatchVerdict
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.term import FieldCondition, Term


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

    def _combined(
        self, table: CellTable, combine: Callable[[Booleans, Booleans], Booleans]
    ) -> MatchVerdict:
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


def has_result(result: bool, term: Term, leaf_has: Callable[[bool, Term], bool]) -> bool:
    """Apply the operators of a term in a logic where a leaf may have both results, or neither."""
    if isinstance(term, Not):
        return has_result(not result, term.term, leaf_has)
    if isinstance(term, AllOf | AnyOf):
        combine = all if isinstance(term, AllOf) == result else any
        return combine(has_result(result, part, leaf_has) for part in term.terms)
    return leaf_has(result, term)


def leaves_of(term: Term) -> Iterator[Term]:
    """Yield the terms without operators, including the negated ones."""
    if isinstance(term, Not):
        yield from leaves_of(term.term)
    elif isinstance(term, AllOf | AnyOf):
        for part in term.terms:
            yield from leaves_of(part)
    else:
        yield term
