"""Finds the error levels that a condition asks for, without reading any line. No I/O."""

from collections.abc import Iterator

from millstream_server.logs.fields.spelling.level_spellings import RANKS_BY_SPELLING
from millstream_server.logs.formats.level_names import LEVELS, standard_name
from millstream_server.policies.rewriting.messages import ERRORS_QUERY
from millstream_server.search.language.parser import parse_query
from millstream_server.search.terms.field_term import OwnValueTerm, ValueTerm
from millstream_server.search.terms.operators import AllOf, AnyOf, Not, has_result
from millstream_server.search.terms.term import Term

_NAMES = tuple(map(standard_name, range(len(LEVELS))))


def selected_error_levels(where: str) -> list[str]:
    """Return the error levels that a term of a valid condition selects, and that its other terms
    do not rule out. ``path=/health`` has none, although an error may have that path."""
    term, errors = parse_query(where), parse_query(ERRORS_QUERY)
    assert errors is not None
    if term is None:
        return []
    named = set(_named_levels(term, result=True))
    return [level for level in _levels_of(errors) if level in named and _may_match(term, level)]


def _named_levels(term: Term, *, result: bool) -> Iterator[str]:
    """Yield the levels with which a term on the level contributes to a result."""
    if isinstance(term, Not):
        yield from _named_levels(term.term, result=not result)
    elif isinstance(term, AllOf | AnyOf):
        for part in term.terms:
            yield from _named_levels(part, result=result)
    elif accepted := _levels_of(term):
        yield from (level for level in _NAMES if (level in accepted) == result)


def _may_match(term: Term, level: str) -> bool:
    def may_have(result: bool, leaf: Term) -> bool:
        accepted = _levels_of(leaf)
        return not accepted or (level in accepted) == result

    return has_result(True, term, may_have)


def _levels_of(leaf: Term) -> list[str]:
    """Return the levels that a term accepts, or none if it is about something else."""
    if isinstance(leaf, OwnValueTerm | ValueTerm) and leaf.field.is_level:
        # Patterns and numbers test a level as it was written, as in `level~err` and `level>=50`.
        ranks = {rank for text, rank in RANKS_BY_SPELLING.items() if leaf.text_test.accepts(text)}
        return [_NAMES[rank] for rank in sorted(ranks)]
    return []
