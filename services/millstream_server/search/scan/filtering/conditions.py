"""Decides the conditions on fields.

Take ``service=shop``. A line with that header matches, and a line without it cannot match unless
its bytes spell ``shop``. Only the remaining lines are parsed, and their cells decide. The message
and other long values have no cells, so ``field_texts`` tests their texts.
"""

import re
from functools import partial
from itertools import islice

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import nulls_of
from millstream_server.logs.columns.cells import Mask, MatchVerdict
from millstream_server.logs.columns.table import FieldTable
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.columns.text_tests import TextTest
from millstream_server.logs.fields.layers import MESSAGE
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.parsed_line import ParsedLine
from millstream_server.logs.fields.places import ZERO_IDS
from millstream_server.search.derived_fields.fields import DerivedField
from millstream_server.search.language.groups import InGroup
from millstream_server.search.language.pasted_json import HasMember
from millstream_server.search.language.requirements import with_parsers
from millstream_server.search.language.terms import ComparesLevel, Exists, MatchesPattern, ValueTerm
from millstream_server.search.scan.filtering.derived_cells import table_of
from millstream_server.search.scan.filtering.line_block import LineBlock
from millstream_server.search.scan.filtering.nested_names import has_spelled_path, may_have_path

Condition = ValueTerm | Exists | ComparesLevel | InGroup

_KEY = "key"
# Each set of required literals costs a pass over the lines.
_LITERAL_SETS_MAX = 3


def condition_by_bytes(term: Condition, block: LineBlock) -> MatchVerdict:
    """Decide the lines whose topic, key, headers or spelling suffice."""
    if isinstance(term.field, DerivedField):
        return block.undecided()
    if not term.field.is_in_record:
        matches = np.full(len(block), term.matches(ParsedLine(block.topic, None, None, ())))
        return MatchVerdict(matches, matches | isinstance(term, HasMember))
    in_envelope = _in_envelope(term, block)
    known = MatchVerdict(in_envelope.certain, np.ones(len(block), bool))
    certain, possible = block.refined(known, partial(_by_spelling, term))
    return MatchVerdict(certain, possible | in_envelope.possible)


def condition_by_parsing(term: Condition, block: LineBlock) -> MatchVerdict:
    """Decide lines that ``condition_by_bytes`` has left open."""
    name = term.field.name
    if isinstance(term.field, DerivedField):
        return term.decide(table_of(block.lines, [name]))
    if not term.field.is_in_record:
        return block.undecided()
    column = block.lines.key_column(block.keys) if name == _KEY else block.lines.column(name)
    if isinstance(term, InGroup | ComparesLevel):
        return term.decide(FieldTable(len(block), {name: column.counted_cells}))
    if isinstance(term, Exists):
        matches = column.exists(with_mentions=True)
    else:
        matches = column.accepted_by(term.text_test, with_mentions=True)
    return MatchVerdict(matches, matches | column.is_unread | isinstance(term, HasMember))


def _sufficient_test(term: Condition) -> TextTest | None:
    """Return a test such that a line matches if the field has an accepted text."""
    if isinstance(term, Exists):
        absent = ZERO_IDS.get(term.field.name, "null")
        return TextTest(re.compile(rf"(?!(?:null|{absent})\Z)").match)
    return term.text_test if isinstance(term, ValueTerm) else None


def _in_envelope(term: Condition, block: LineBlock) -> MatchVerdict:
    """Return the lines that match because of their key or headers, and those that may."""
    field = term.field
    test = _sufficient_test(term)
    headers = block.headers
    is_named = headers.named(field.header_names)
    certain, possible = _among_values(term, test, headers.values, is_named)
    # The line's own value hides a header that has only an alias as its name.
    certain &= headers.named([field.name.removeprefix("headers.")])
    verdict = MatchVerdict(headers.lines_with(certain), headers.lines_with(possible))
    if field.name != _KEY:
        return verdict
    is_null = nulls_of(block.keys)
    has_key = np.ones(len(block), bool) if is_null is None else ~is_null
    in_keys = _among_values(term, test, TextColumn.decoded(block.keys), has_key)
    return MatchVerdict(verdict.certain | in_keys.certain, verdict.possible | in_keys.possible)


def _among_values(
    term: Condition, test: TextTest | None, values: TextColumn, among: Mask
) -> MatchVerdict:
    certain = np.zeros(len(values), bool)
    if test is not None and among.any():
        certain[among] = values.only(among).accepted_by(test)
    if not isinstance(term, ValueTerm):
        return MatchVerdict(certain, among)
    # The parser may also read a value without its final line break.
    return MatchVerdict(certain, certain | (among & values.ending_with(b"\n")))


def _by_spelling(term: Condition, block: LineBlock) -> MatchVerdict:
    """Decide as if the lines had neither keys nor headers."""
    known = block.undecided()
    if isinstance(term, MatchesPattern) and not term.field.decoding_literals:
        known = known._replace(possible=_may_match_pattern(term, block))
    needs_field = isinstance(term, ValueTerm | Exists) and not isinstance(term, HasMember)
    parsers = block.lines.raw.parsers
    if needs_field and has_spelled_path(term.field) and term.field.name not in parsers.field_names:
        known = block.refined(known, partial(_by_path, term.field))
    for literals in islice(
        with_parsers(term.required(), parsers, in_values=True), _LITERAL_SETS_MAX
    ):
        texts = [literal for literal in literals if isinstance(literal, str)]
        if len(texts) == len(literals) and all(texts):
            known = block.refined(known, partial(_by_literals, texts))
    if term.field.name == MESSAGE:
        known = block.refined(known, partial(_by_whole_text, term))
    return known


def _by_path(field: LineField, block: LineBlock) -> MatchVerdict:
    return block.undecided()._replace(possible=may_have_path(field, block.spelled))


def _by_literals(literals: list[str], block: LineBlock) -> MatchVerdict:
    return block.undecided()._replace(possible=block.spelled.may_contain_any(literals))


def _may_match_pattern(term: MatchesPattern, block: LineBlock) -> Mask:
    try:
        is_spelled = block.spelled.spelling(term.regex.unanchored_source, is_for_folded=False)
    except pa.ArrowInvalid:
        return np.ones(len(block), bool)
    return is_spelled | block.spelled.may_hide(term.regex.may_match_character)


def _by_whole_text(term: Condition, block: LineBlock) -> MatchVerdict:
    """The whole of a line that is not JSON is one of its messages."""
    certain, possible = block.undecided()
    spelled = block.spelled
    is_text = ~spelled.may_be_object
    if isinstance(term, Exists):
        certain = is_text
    elif isinstance(term, ValueTerm):
        is_text &= ~spelled.has_invisible_edge
        certain[is_text] = spelled.visible.only(is_text).accepted_by(term.text_test)
    return MatchVerdict(certain, possible)
