"""Finds the rows to which some changes of the table of formats apply. No I/O.

A search in the stored bytes finds the rows that have the words of a change. For a changed alias,
those are the result. For a changed text format, the bulk parser finds the layers of these rows, and
the change's patterns decide.
"""

import re
from collections.abc import Sequence
from itertools import repeat
from operator import ne

import numpy as np

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import (
    Strings,
    binary_array,
    headers_of,
    string_array,
    strings_of,
    taken,
)
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import booleans_of
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import Texts, matching
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.relaxed_patterns import relaxed
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.parsing.keys import BYTES_KEY
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS
from millstream_server.sealing.format_changes.changes import TableChange, Word
from millstream_server.sealing.format_changes.examined_texts import examined_texts

# What may hide a word: an escape of one of its characters, a colour code, the Kelvin sign, whose
# lower case is k, and journald's array of bytes.
_HIDDEN_WORD = (
    r"\\u00(?:1[bB]|2[^67]|3[^cdeCDE]|[4-7])|\x1b|#033|\xe2\x84\xaa|\\u212[aA]"
    rf'|{BYTES_KEY}\\*"[^"]*\['
)
# A format may read a no-break space as a space.
_NO_BREAK_SPACE = r"\xc2\xa0|\xe2\x80\xaf|\\u(?:00[aA]0|202[fF])"


def outdated_rows(changes: Sequence[TableChange], lines: RawLines) -> Booleans:
    """Return the rows to which any of the changes applies."""
    words = _WordSearch(lines)
    is_outdated = np.zeros(len(lines), bool)
    is_candidate = np.zeros(len(lines), bool)
    text_changes = []
    for change in changes:
        if change.patterns and is_candidate.all():  # Its words could save no parsing.
            text_changes.append(change)
            continue
        has_words = words.may_have_all(change.words)
        if not change.patterns:
            is_outdated |= has_words
        elif has_words.any():
            is_candidate |= has_words
            text_changes.append(change)
    if text_changes:  # The patterns are not tried with plain spaces.
        is_outdated |= is_candidate & matching(lines.values, _NO_BREAK_SPACE)
    rows = np.flatnonzero(is_candidate & ~is_outdated)
    if len(rows):
        candidates = lines if len(rows) == len(lines) else lines.take(rows)
        # Conditions see the built-in formats alone, which also apply within a parser's message.
        for parsers in {NO_PARSERS, lines.parsers}:
            layers = ParsedLines(candidates.with_parsers(parsers)).layers
            is_outdated[rows] |= _has_changed_format(text_changes, layers, words, rows)
    return is_outdated


def _has_changed_format(
    changes: Sequence[TableChange], layers: LayerChains, words: "_WordSearch", rows: Integers
) -> Booleans:
    """``layers`` has these ``rows`` of the lines that ``words`` searches."""
    examined = examined_texts(layers)
    texts = Texts(examined.texts.tolist())
    is_outdated = layers.is_unsure.copy()
    if not len(texts):
        return is_outdated
    starts = binary_array(texts.starts.distinct)
    for change in changes:
        any_pattern = "|".join(map(relaxed, change.patterns))
        may_match = matching(starts, any_pattern)[texts.starts.indexes]
        indexes = np.flatnonzero(may_match & ~is_outdated[examined.rows])
        if not len(indexes):
            continue
        indexes = indexes[matching(taken(texts.array, indexes), any_pattern)]
        if len(indexes):
            has_words = words.may_have_all(change.words)[rows]
            indexes = indexes[has_words[examined.rows[indexes]]]
        indexes = indexes[_are_divided_differently(change.patterns, texts.take(indexes).items)]
        is_outdated[examined.rows[indexes]] = True
    return is_outdated


def _are_divided_differently(patterns: Sequence[re.Pattern[str]], texts: Sequence[str]) -> Booleans:
    """Compare the positions of all groups, which are None without a match."""
    spans = [
        map(getattr, map(pattern.match, texts), repeat("regs"), repeat(None))
        for pattern in patterns
    ]
    return booleans_of(spans[0] if len(spans) == 1 else map(ne, *spans))


class _WordSearch:
    """Searches the values of some lines, and each of their distinct sets of headers."""

    def __init__(self, lines: RawLines) -> None:
        bounds, names, values = headers_of(lines.headers.distinct.array)
        self._set_codes = lines.headers.codes
        self._values = _SearchedItems(strings_of(lines.values))
        self._headers = [
            _SearchedItems(Strings(part.bounds[bounds], part.data, None))
            for part in (names, values)
        ]

    def may_have_all(self, words: Sequence[Word]) -> Booleans:
        """Return the rows that spell or may hide each of the words."""
        found = np.ones(len(self._set_codes), bool)
        for word in words:
            in_sets = np.any([items.may_have(word) for items in self._headers], axis=0)
            found &= self._values.may_have(word) | in_sets.take(self._set_codes)
            if not found.any():
                break
        return found


class _SearchedItems:
    """Byte strings, with what is derived from them for the first word."""

    def __init__(self, strings: Strings) -> None:
        self._strings = strings._replace(is_null=None)
        self._lowered = b""
        self._may_hide: Booleans | None = None

    def may_have(self, word: Word) -> Booleans:
        """Return the items that spell or may hide a word."""
        if self._may_hide is None:
            self._may_hide = matching(string_array(self._strings), _HIDDEN_WORD)
            self._lowered = bytes(self._strings.data).lower()
        if not byte_kernels.contains(self._lowered, word.text.encode()):
            return self._may_hide
        spelling = "".join(rf"\x{code:02x}" for code in word.text.encode())
        lowered = string_array(self._strings._replace(data=memoryview(self._lowered)))
        return self._may_hide | matching(lowered, rf'"{spelling}\\*"' if word.is_key else spelling)
