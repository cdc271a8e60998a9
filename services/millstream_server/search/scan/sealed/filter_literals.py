"""The required literals of a filter, in the forms that a sealed segment's index needs. No I/O."""

import re
from functools import lru_cache
from itertools import chain

from millstream_server.logs.fields.parsing.keys import SERVICE
from millstream_server.logs.fields.spelling.requirements import (
    FormatLiteral,
    LevelNumbers,
    Requirements,
    StoredLiteral,
    with_parsers,
)
from millstream_server.logs.parsers.definitions.rule import ParserRule
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.sealing.columns.notes import INTEGER
from millstream_server.sealing.format_changes.service_names import MARKED_NAME
from millstream_server.sealing.index.lookup import TextLookup
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import LiteralSet
from millstream_server.search.terms.equals import Equals
from millstream_server.search.terms.operators import AllOf


# A scan for alerts has the filters of all rules.
@lru_cache(maxsize=1024)
def requirements_of(wanted: ScanFilter) -> Requirements:
    """Return the required literals of a filter."""
    term = compiled(wanted).term
    return term.required() if term else ()


@lru_cache(maxsize=1024)
def text_lookup(wanted: ScanFilter, parsers: ParserSet) -> TextLookup:
    """Return the lookup for row groups in which only some of the topic's parsers matter."""
    return lookup_for(requirements_of(wanted), parsers)


@lru_cache(maxsize=1024)
def literal_lookup(literals: LiteralSet) -> TextLookup:
    """Return the lookup for one set of the prefilter."""
    return lookup_for([literals.alternatives])


@lru_cache(maxsize=1024)
def widening_rules(wanted: ScanFilter) -> list[ParserRule]:
    """Return the rules whose lines can match without the filter's usual literals."""
    required = requirements_of(wanted)
    usual = list(with_parsers(required, NO_PARSERS))
    rules = wanted.parsers.rules
    return [rule for rule in rules if list(with_parsers(required, ParserSet([rule]))) != usual]


@lru_cache(maxsize=1024)
def required_integers(wanted: ScanFilter) -> dict[str, int]:
    """Return the integer that each of some fields must equal for a line to match."""
    found = {}
    terms = [compiled(wanted).term]
    while terms:
        term = terms.pop()
        if isinstance(term, AllOf):
            terms += term.terms
        elif isinstance(term, Equals):
            for text in chain.from_iterable(term.required()):
                if (
                    isinstance(text, str)
                    and INTEGER.fullmatch(text)
                    and term.text_test.accepts(text)
                ):
                    found[term.field.name] = int(text)
    return found


def service_filters(wanted: ScanFilter) -> list[ScanFilter]:
    """Return a filter for each required text that could be the name of a service."""
    texts = (each for own in requirements_of(wanted) for each in own if isinstance(each, str))
    names = dict.fromkeys(filter(MARKED_NAME.fullmatch, texts))
    return [ScanFilter(f'{SERVICE}="{name}"', parsers=wanted.parsers) for name in names]


def lookup_for(required: Requirements, parsers: ParserSet = NO_PARSERS) -> TextLookup:
    """Return the lookup of the row groups that may meet the requirements.

    The index knows only exact texts. So it looks up the format literal ``.go:0``, whose ``0``
    stands for any digit, as ``.go:``.
    """
    return TextLookup(map(_text_of, literals) for literals in with_parsers(required, parsers))


def _text_of(literal: StoredLiteral) -> str:
    """Return a text that every record with the literal contains."""
    if isinstance(literal, FormatLiteral):
        return max(re.split("[0-9]", literal.text.decode()), key=len)
    return literal.key if isinstance(literal, LevelNumbers) else literal
