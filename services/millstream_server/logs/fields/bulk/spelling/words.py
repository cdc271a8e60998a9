r"""Finds words and phrases in many lines, nearly always from the raw bytes.

A line of text matches if RE2 finds the words in it. In JSON, only the values count, so a second
pattern follows the quotes from the start of the line. It finds ``error`` in ``{"level":"error"}``,
but not in ``{"error":null}``. The first line need not be parsed: if it is not valid JSON after all,
it is text, and matches anyway. The second line does not match if it is valid, which only a decoder
can confirm.
"""

import re
from functools import lru_cache
from typing import NamedTuple

import numpy as np

from millstream.record.reserved_headers import STREAM_HEADER
from millstream_server.logs.columns.cells import Booleans, MatchVerdict
from millstream_server.logs.columns.header_values import HeaderValues
from millstream_server.logs.columns.table import FieldTable
from millstream_server.logs.columns.text_tests import escaped
from millstream_server.logs.fields.bulk.members.json_decoding import decode_objects
from millstream_server.logs.fields.bulk.spelling.texts import SpelledTexts
from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.fields.spelling.words import (
    WORD_CHARACTERS,
    SoughtWords,
    has_word_character,
)
from millstream_server.logs.formats.folding import fold
from millstream_server.logs.formats.headers import SOURCE_HEADERS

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
    """The patterns of some words, for folded texts."""

    #: Finds the words in a text.
    in_text: str
    #: Also finds them within longer words.
    in_any_word: str
    #: Finds them in a value of a JSON line, unless they are escaped. None if they always are.
    in_value: str | None
    #: True if ``in_value`` also finds them in every number and constant.
    covers_scalars: bool


def may_have_words(words: SoughtWords, spelled: SpelledTexts) -> Booleans:
    """Return the lines whose value spells the words, or has an escape that may hide them."""
    characters = "".join(words.pieces)
    is_spelled = spelled.spelling(_patterns(words).in_any_word, is_for_folded=True)
    is_hidden = spelled.may_hide_any_of(characters)
    if (is_hidden & ~spelled.may_hide_anything).any():
        is_hidden &= spelled.may_contain_any([max(words.pieces, key=len)])
    return is_spelled | is_hidden


def words_in_headers(words: SoughtWords, headers: HeaderValues) -> Booleans:
    """Return the lines that have the words in a header."""
    is_present = np.diff(headers.values.bounds) > 0
    is_label = headers.named(SOURCE_HEADERS) & is_present
    is_text = is_present & ~is_label & ~headers.named([STREAM_HEADER])
    folded = headers.values.folded
    found = folded.matching(_patterns(words).in_text, among=is_text)
    if len(words.pieces) == 1:
        found |= folded.matching(f"^{escaped(words.pieces[0])}$", among=is_label)
    return headers.lines_with(found)


def words_in_spelling(words: SoughtWords, spelled: SpelledTexts) -> MatchVerdict:
    """Decide the values for which it does not matter whether they are valid JSON."""
    in_text = spelled.visible.folded.matching(_patterns(words).in_text)
    possible = np.ones(len(in_text), bool)
    if words.checks_neighbours:
        may_have_more = spelled.visible.matching(rf"\\|{BYTES_KEY}", among=~in_text)
        possible = in_text | may_have_more | spelled.may_hide_anything
    if any(map(_INVISIBLE_AT_EDGE.search, words.pieces)):
        in_text &= ~spelled.has_invisible_edge
    in_value = _in_value(words, spelled, in_text & spelled.may_be_object)
    return MatchVerdict((in_text & ~spelled.may_be_object) | in_value, possible)


def _in_value(words: SoughtWords, spelled: SpelledTexts, among: Booleans) -> Booleans:
    """Return the lines that certainly have the words in a value, provided that they are JSON."""
    pattern = _patterns(words).in_value
    if pattern is None or not among.any():
        return np.zeros(len(among), bool)
    among = among & ~_has_unknown_neighbours(words, spelled)
    return spelled.without_escaped_colours.folded.matching(pattern, among=among)


def _has_unknown_neighbours(words: SoughtWords, spelled: SpelledTexts) -> Booleans:
    """The patterns take every escape for a character between words."""
    if words.checks_neighbours:
        return spelled.may_hide(lambda character: has_word_character(fold(character)))
    return spelled.may_hide_anything


def words_in_valid_json(words: SoughtWords, spelled: SpelledTexts) -> MatchVerdict:
    """Decide the values that a decoder confirms to be JSON."""
    patterns = _patterns(words)
    if patterns.in_value is None:
        return FieldTable(len(spelled.visible), {}).undecided()
    is_valid = spelled.visible.starting_with(b"{")
    is_valid &= ~_has_unknown_neighbours(words, spelled)
    _, indexes = decode_objects(spelled.visible.only(is_valid).encoded())
    rows = np.flatnonzero(is_valid)[indexes]
    is_valid[:] = False
    is_valid[rows] = True
    certain = _in_value(words, spelled, is_valid)
    is_absent = is_valid & ~certain & patterns.covers_scalars
    is_absent &= ~spelled.may_hide_any_of("".join(words.pieces))
    if words.checks_neighbours:  # The values within a value may have other boundaries.
        is_absent &= ~spelled.visible.matching(rf"\\\\|{BYTES_KEY}", among=is_absent)
    return MatchVerdict(certain, ~is_absent)


@lru_cache(maxsize=256)
def _patterns(words: SoughtWords) -> _WordPatterns:
    pieces = [escaped(piece) for piece in words.pieces if piece]
    in_any_word = f"(?s){'.*'.join(pieces)}"

    in_text = in_any_word
    before_in_string = after_in_string = f"{_IN_STRING}*"
    before_in_scalar = ""
    after_in_scalar = ""
    if words.checks_start:
        in_text = f"(?:^|{_BETWEEN_WORDS}){in_text}"
        before_in_string = f"(?:{_IN_STRING}*{_BETWEEN_WORDS_IN_STRING})?"
        before_in_scalar = rf'[^"{WORD_CHARACTERS}]'
    if words.checks_end:
        in_text = f"{in_text}(?:$|{_BETWEEN_WORDS})"
        after_in_string = f"(?:{_BETWEEN_WORDS_IN_STRING}{_IN_STRING}*)?"
        after_in_scalar = _BETWEEN_WORDS
    if any(map(_NEEDS_ESCAPE.search, words.pieces)):
        return _WordPatterns(in_text, in_any_word, None, covers_scalars=False)

    in_string = f"{_IN_STRING}*".join(pieces)
    values = [f'"{before_in_string}{in_string}{after_in_string}"{_VALUE_END}']
    covers_scalars = bool(pieces) and set(words.pieces).isdisjoint(_PARTS_OF_NEGATIVE_ZERO)
    if covers_scalars and re.fullmatch(f"{_IN_SCALAR}+", "".join(words.pieces)):
        values.append(before_in_scalar + f"{_IN_SCALAR}*".join(pieces) + after_in_scalar)
    in_value = f"{_UP_TO_TOKEN}(?:{'|'.join(values)})"
    return _WordPatterns(in_text, in_any_word, in_value, covers_scalars)
