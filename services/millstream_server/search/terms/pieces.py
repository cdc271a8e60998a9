"""Keeps a drop or a sample from taking a piece of a long line for the whole line.

For a piece, a term is true, false or *unknown*, and the operators follow Kleene's logic. A piece is
removed only if the condition is true. Another piece may have any word or field, so only a condition
on the topic can be false: ``NOT level>=warning`` is unknown for every piece. The text of a piece
may also begin within a message, so a pair in it may be just a mention, and even a complete event
may be one that an error quotes.
"""

import re
from collections.abc import Iterator
from functools import partial

from millstream.logging.split_ids import split_ids_in
from millstream_server.logs.columns.cells import CellTable, MatchVerdict
from millstream_server.logs.derived_fields.fields import DerivedField
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.spelling.requirements import Requirements
from millstream_server.search.terms.field_term import FieldTerm
from millstream_server.search.terms.operators import has_result
from millstream_server.search.terms.secrets import HasSecret
from millstream_server.search.terms.term import FieldCondition, Term
from millstream_server.search.terms.words import Words

# In a whole line of JSON, a word matches neither a key, nor an escape, nor text across two values.
_JSON_SYNTAX = re.compile(r'"\s*[:,]|\\')


class IsConclusive:
    """Matches any whole line, and a piece that proves a condition for its line."""

    def __init__(self, condition: Term) -> None:
        """``condition`` must not see mentions."""
        self._condition = condition

    def matches(self, line: ParsedLine) -> bool:
        return not split_ids_in(line.headers) or proves(line, self._condition)

    def decide(self, table: CellTable) -> MatchVerdict:
        return table.undecided()

    def matched_texts(self, line: ParsedLine) -> Iterator[str]:
        return iter(())

    def required(self) -> Requirements:
        return ()

    def conditions(self) -> Iterator[FieldCondition]:
        return iter(())


def proves(piece: ParsedLine, term: Term) -> bool:
    """True if a term is true for the line that a record is a piece of."""
    return has_result(True, term, partial(_proves_leaf, piece))


def _proves_leaf(piece: ParsedLine, result: bool, term: Term) -> bool:
    if isinstance(term, FieldTerm) and not term.field.is_in_record:
        return term.matches(piece) == result
    return result and term.matches(piece) and _is_reliable_match(piece, term)


def envelope_of(piece: ParsedLine) -> ParsedLine:
    """Return the key and the headers, which all pieces of a line share."""
    return ParsedLine(piece.topic, piece.key, None, piece.headers)


def _is_reliable_match(piece: ParsedLine, term: Term) -> bool:
    if isinstance(term, Words):
        return not _JSON_SYNTAX.search(piece.text) or term.matches(envelope_of(piece))
    if not isinstance(term, FieldTerm):
        return isinstance(term, HasSecret)
    field = term.field
    # A term such as user==="" matches because the field is missing.
    if isinstance(field, DerivedField) or term.matches(ParsedLine(piece.topic, None, None, ())):
        return False
    # The text of another piece may override a header such as ``service`` or ``level``.
    return field.is_own_in_headers and term.matches(envelope_of(piece))
