"""Removes the terms whose meaning has changed from the condition of an unconfirmed mask. No I/O.

Such a term counts as true, or as false within an odd number of negations. The remaining condition
therefore selects every line that the whole condition selects under any meaning of the term. If
``@duration_ms`` has changed, both ``cart @duration_ms>5`` and ``cart NOT @duration_ms>5`` become
``cart``, and ``cart OR @duration_ms>5`` selects every line.
"""

from collections.abc import Callable
from functools import lru_cache

from millstream_server.logs.derived_fields.fields import DurationField, PatternField, PrefixedField
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.search.language.parser import parse_query
from millstream_server.search.scan.compiled import CompiledFilter
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.mentions import Mentions
from millstream_server.search.terms.operators import AllOf, AnyOf, Not
from millstream_server.search.terms.templates import HasTemplate
from millstream_server.search.terms.term import Term

#: True if the meaning of a term without operators has changed.
type HasChanged = Callable[[Term], bool]


def reads_record(term: Term) -> bool:
    """True for any term but one on the topic. All of them changed when version 0.6.0 corrected the
    formats and the precedence of fields, and for a record with a schema when 0.7.0 decoded it."""
    return not isinstance(term, FieldTerm) or term.field.is_in_record


def reads_changed_derived_field(term: Term) -> bool:
    """True for a term on ``@duration_ms``, ``@pattern``, ``@key.NAME`` or ``@written.NAME``, which
    version 0.7.0 has changed for all lines."""
    return isinstance(term, HasTemplate) or any(
        isinstance(field, DurationField | PatternField | PrefixedField)
        for field, _ in term.conditions()
    )


@lru_cache(maxsize=1024)
def widened_condition(where: str, parsers: ParserSet, has_changed: HasChanged) -> CompiledFilter:
    """Compile a mask's condition without its changed terms. Raises QueryError."""
    term = parse_query(where, Mentions.EITHER)
    rest = term and _without(has_changed, term, is_negated=False)
    return CompiledFilter(rest, Prefilter(rest.required() if rest else (), parsers))


def _without(has_changed: HasChanged, term: Term, *, is_negated: bool) -> Term | None:
    """Return None if the whole term counts as true, or as false if it is negated."""
    if isinstance(term, Not):
        inner = _without(has_changed, term.term, is_negated=not is_negated)
        return inner and Not(inner)
    if not isinstance(term, AllOf | AnyOf):
        return None if has_changed(term) else term
    parts = [_without(has_changed, part, is_negated=is_negated) for part in term.terms]
    rest = [part for part in parts if part is not None]
    # One true part decides an OR, and one false part an AND.
    is_decided = len(rest) < len(parts) and isinstance(term, AnyOf) != is_negated
    return type(term)(rest) if rest and not is_decided else None
