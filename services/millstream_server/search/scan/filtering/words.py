r"""Decides words and phrases, nearly always from the raw bytes.

A line of text matches if RE2 finds the words in it. In JSON, only the values count, so a second
pattern follows the quotes from the start of the line. It finds ``error`` in ``{"level":"error"}``,
but not in ``{"error":null}``. The first line need not be parsed: if it is not valid JSON after all,
it is text, and matches anyway. The second line does not match if it is valid, which only a decoder
can confirm.
"""

import re
from functools import lru_cache, partial
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Mask, MatchVerdict
from millstream_server.logs.columns.lists import mask_of
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import TextPattern, TextTest, escaped
from millstream_server.logs.fields.bulk.members.json_decoding import decode_objects
from millstream_server.logs.fields.bulk.spelling.texts import SpelledTexts
from millstream_server.logs.fields.keys import BYTES_KEY
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.headers import SOURCE_HEADERS, STREAM_HEADER
from millstream_server.search.scan.filtering.line_block import LineBlock
from millstream_server.search.terms.words import (
    WORD_CHARACTERS,
    WholeWords,
    Words,
    has_word_character,
)

_ESCAPE = r"\\[^u]|\\u...."
_IN_STRING = rf'(?:[^"\\]|{_ESCAPE})'
_UP_TO_TOKEN = rf'(?s)^(?:[^"]|"{_IN_STRING}*")*'
_VALUE_END = r"\s*[,}\]]"
# The characters of numbers and constants.
_IN_SCALAR = "[-+.0-9a-z]"
_BETWEEN_WORDS = f"[^{WORD_CHARACTERS}]"
_BETWEEN_WORDS_IN_STRING = rf'(?:[^"\\{WORD_CHARACTERS}]|{_ESCAPE})'
_NEEDS_ESCAPE = re.compile(r'["\\\x00-\x1f]')
_INVISIBLE_AT_EDGE = re.compile("[\r\n\ufeff]")
# The parser may read the number -0 as 0.
_PARTS_OF_NEGATIVE_ZERO = ("-", "-0")


class _WordPatterns(NamedTuple):
    """The patterns of one term, for folded texts."""

    #: Finds the words in a text.
    in_text: str
    #: Also finds them within longer words.
    in_any_word: str
    #: Finds them in a value of a JSON line, unless they are escaped. None if they always are.
    in_value: str | None
    #: True if ``in_value`` also finds them in every number and constant.
    covers_scalars: bool


def words_by_bytes(term: Words, block: LineBlock) -> MatchVerdict:
    """Decide the lines whose headers or spelling suffice."""
    spelled = block.spelled
    characters = "".join(term.pieces)
    is_spelled = spelled.spelling(_patterns(term).in_any_word, is_for_folded=True)
    is_hidden = spelled.may_hide_any_of(characters)
    if (is_hidden & ~spelled.may_hide_anything).any():
        is_hidden &= spelled.may_contain_any([max(term.pieces, key=len)])
    in_headers = _in_headers(term, block)
    known = MatchVerdict(in_headers, in_headers | is_spelled | is_hidden)
    return block.refined(known, partial(_by_spelling, term))


def words_by_parsing(term: Words, block: LineBlock) -> MatchVerdict:
    """Decide lines that ``words_by_bytes`` has left open."""
    in_headers = _in_headers(term, block)
    known = MatchVerdict(in_headers, np.ones(len(block), bool))
    known = block.refined(known, partial(_by_valid_json, term))
    if np.count_nonzero(known.possible & ~known.certain) < block.parsed_lines_min:
        return known
    return block.refined(known, partial(_by_messages, term))


def _in_headers(term: Words, block: LineBlock) -> Mask:
    headers = block.headers
    is_present = np.diff(headers.values.bounds) > 0
    is_label = headers.named(SOURCE_HEADERS) & is_present
    is_text = is_present & ~is_label & ~headers.named([STREAM_HEADER])
    folded = headers.values.folded
    found = folded.matching(_patterns(term).in_text, among=is_text)
    if len(term.pieces) == 1:
        found |= folded.matching(f"^{escaped(term.pieces[0])}$", among=is_label)
    return headers.lines_with(found)


def _by_spelling(term: Words, block: LineBlock) -> MatchVerdict:
    spelled = block.spelled
    in_text = spelled.visible.folded.matching(_patterns(term).in_text)
    possible = np.ones(len(block), bool)
    if isinstance(term, WholeWords):
        may_have_more = spelled.visible.matching(rf"\\|{BYTES_KEY}", among=~in_text)
        possible = in_text | may_have_more | spelled.may_hide_anything
    if any(map(_INVISIBLE_AT_EDGE.search, term.pieces)):
        in_text &= ~spelled.has_invisible_edge
    in_value = _in_value(term, spelled, in_text & spelled.may_be_object)
    return MatchVerdict((in_text & ~spelled.may_be_object) | in_value, possible)


def _in_value(term: Words, spelled: SpelledTexts, among: Mask) -> Mask:
    """Return the lines that certainly have the words in a value, provided that they are JSON."""
    pattern = _patterns(term).in_value
    if pattern is None or not among.any():
        return np.zeros(len(among), bool)
    among = among & ~_has_unknown_neighbours(term, spelled)
    return spelled.without_escaped_colours.folded.matching(pattern, among=among)


def _has_unknown_neighbours(term: Words, spelled: SpelledTexts) -> Mask:
    """The patterns take every escape for a character between words."""
    if isinstance(term, WholeWords):
        return spelled.may_hide(lambda character: has_word_character(fold(character)))
    return spelled.may_hide_anything


def _by_valid_json(term: Words, block: LineBlock) -> MatchVerdict:
    patterns = _patterns(term)
    spelled = block.spelled
    if patterns.in_value is None:
        return block.undecided()
    is_valid = spelled.visible.starting_with(b"{")
    is_valid &= ~_has_unknown_neighbours(term, spelled)
    _, indexes = decode_objects(spelled.visible.only(is_valid).encoded())
    rows = np.flatnonzero(is_valid)[indexes]
    is_valid[:] = False
    is_valid[rows] = True
    certain = _in_value(term, spelled, is_valid)
    is_absent = is_valid & ~certain & patterns.covers_scalars
    is_absent &= ~spelled.may_hide_any_of("".join(term.pieces))
    if isinstance(term, WholeWords):  # The values within a value may have other boundaries.
        is_absent &= ~spelled.visible.matching(rf"\\\\|{BYTES_KEY}", among=is_absent)
    return MatchVerdict(certain, ~is_absent)


def _by_messages(term: Words, block: LineBlock) -> MatchVerdict:
    """Find the words that are escaped in the message of a JSON line."""
    texts = block.lines.free_texts.tolist()
    kernel = TextPattern(_patterns(term).in_text, is_for_folded=True)
    found = accepted_texts(TextTest(lambda text: term.is_in(fold(text)), kernel), texts)
    certain = found & mask_of(texts) & ~block.lines.layers.is_unsure
    return MatchVerdict(certain, np.ones(len(block), bool))


@lru_cache(maxsize=256)
def _patterns(term: Words) -> _WordPatterns:
    pieces = [escaped(piece) for piece in term.pieces if piece]
    in_any_word = f"(?s){'.*'.join(pieces)}"
    checks_start = isinstance(term, WholeWords) and term.has_word_at_start
    checks_end = isinstance(term, WholeWords) and term.has_word_at_end

    in_text = in_any_word
    before_in_string = after_in_string = f"{_IN_STRING}*"
    before_in_scalar = ""
    after_in_scalar = ""
    if checks_start:
        in_text = f"(?:^|{_BETWEEN_WORDS}){in_text}"
        before_in_string = f"(?:{_IN_STRING}*{_BETWEEN_WORDS_IN_STRING})?"
        before_in_scalar = rf'[^"{WORD_CHARACTERS}]'
    if checks_end:
        in_text = f"{in_text}(?:$|{_BETWEEN_WORDS})"
        after_in_string = f"(?:{_BETWEEN_WORDS_IN_STRING}{_IN_STRING}*)?"
        after_in_scalar = _BETWEEN_WORDS
    if any(map(_NEEDS_ESCAPE.search, term.pieces)):
        return _WordPatterns(in_text, in_any_word, None, covers_scalars=False)

    in_string = f"{_IN_STRING}*".join(pieces)
    values = [f'"{before_in_string}{in_string}{after_in_string}"{_VALUE_END}']
    covers_scalars = bool(pieces) and set(term.pieces).isdisjoint(_PARTS_OF_NEGATIVE_ZERO)
    if covers_scalars and re.fullmatch(f"{_IN_SCALAR}+", "".join(term.pieces)):
        values.append(before_in_scalar + f"{_IN_SCALAR}*".join(pieces) + after_in_scalar)
    in_value = f"{_UP_TO_TOKEN}(?:{'|'.join(values)})"
    return _WordPatterns(in_text, in_any_word, in_value, covers_scalars)
