"""Finds the results of ``parse_pairs`` for one name in many texts.

A token gives one pair, or several *pieces*. For example, ``(a=1,b=2)`` has the pieces ``a=1`` and
``b=2)``, which give the pairs a=1 and b=2, and the whole token gives the untrimmed ``1,b=2)``.
The parser reads the texts in which the name is escaped, within a quoted value, or perhaps in JSON.
"""

import re
from collections.abc import Iterator, Sequence, Set
from functools import cached_property
from itertools import repeat
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.lists import (
    Objects,
    containing,
    lengths_of,
    objects_of,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import CharacterClass, Texts, matching
from millstream_server.logs.fields.bulk.members.flat import MemberTexts
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.members.lookup import (
    MemberColumn,
    columns_named,
    may_have_keys,
    text_columns,
)
from millstream_server.logs.fields.bulk.members.pair_tokens import PairNames, PairTokens
from millstream_server.logs.fields.extraction.locations import PAIR_SOURCES, Source
from millstream_server.logs.fields.parsing.pairs import (
    OPENING_BRACKETS,
    PAIR_SEPARATOR,
    PUNCTUATION_MAX,
    PairReadings,
    parse_pairs,
    trimmed,
)
from millstream_server.logs.formats.text import PUNCTUATION

_SEPARATOR = CharacterClass(PAIR_SEPARATOR)
_URL_SIGN = CharacterClass("[?&]")
_PUNCTUATION = CharacterClass(f"[{re.escape(PUNCTUATION)}]")
_JSON_START = '{"'
_PAIR_SIGNS = ("=", _JSON_START)
# An escape may spell a name, or an equals sign.
_UNICODE_ESCAPE = "\\u"


class PlainPairs(NamedTuple):
    """Pairs outside URLs, whose names occur at most once in a text. They are ordered by their names
    and then by their texts."""

    #: The pairs of each name.
    ranges: dict[str, slice]
    rows: Integers
    values: CodedValues
    #: Marks the values that also have an untrimmed reading.
    is_trimmed: Booleans


class TextPairs:
    """The named values in some texts."""

    def __init__(self, rows: Integers, texts: Sequence[str]) -> None:
        """``rows`` has the row of each text."""
        candidates = np.flatnonzero(containing(texts, _PAIR_SIGNS))
        #: The row of each text that may have pairs. The indexes of texts refer to this array.
        self.rows = rows[candidates]
        self._texts = Texts(texts).take(candidates)
        self.pair_names = PairNames(self._texts)
        self._readings: dict[int, PairReadings] = {}

    @property
    def names(self) -> Set[str]:
        """The names that the texts spell before an equals sign."""
        return self.pair_names.names

    def may_have_keys(self, keys: Set[str]) -> bool:
        """False if no text has a name with one of these ``first_keys``."""
        if not len(self.rows):
            return False
        _, parsed = self.unsure
        return not self.names.isdisjoint(keys) or any(map(may_have_keys, parsed, repeat(keys)))

    def columns_named(self, name: str) -> Iterator[tuple[Source, MemberColumn]]:
        """Yield all values with a name. Their owners are indexes in ``rows``."""
        unsure, parsed = self.unsure
        yield from _parsed_columns(name, unsure, parsed)
        if name not in self.names:
            return
        signs = self.pair_names.signs_of(name)
        rows = self.pair_names.rows
        is_doubtful = self.pieces.is_unsure[signs]
        if len(unsure) or np.count_nonzero(is_doubtful):
            is_decided = np.ones(len(self.rows), bool)
            is_decided[unsure] = False
            others = np.unique(rows[signs[is_doubtful]])
            others = others[is_decided[others]]
            yield from _parsed_columns(name, others, self.parsed(others))
            is_decided[others] = False
            signs = signs[is_decided[rows[signs]]]
        for source, own, values in self._values_at(signs[self.pieces.is_piece[signs]]):
            for column in text_columns(name, MemberTexts(rows[own], values)):
                yield source, column

    def plain(self, wanted: Sequence[str]) -> PlainPairs:
        """Return the pairs of some ``names`` in one pass. A name is left out unless all its pairs
        are plain, and can be found without the parser."""
        codes, numbers = self.pair_names.numbered
        texts = self.pair_names.rows
        pieces = self.pieces
        is_plain = np.zeros(codes.max() + 1, bool)
        is_plain[[numbers[name] for name in wanted]] = True
        is_doubtful = pieces.is_unsure | pieces.in_url | np.isin(texts, self.unsure[0])
        is_plain[codes[is_doubtful]] = False
        signs = np.flatnonzero(pieces.is_piece & is_plain[codes])
        (_, _, values), _, *untrimmed = self._values_at(signs)
        is_trimmed = np.zeros(len(codes), bool)
        for _, whole, _ in untrimmed:
            is_trimmed[whole] = True
        order = codes[signs].argsort(kind="stable")
        signs = signs[order]
        codes = codes[signs]
        rows = self.rows[texts[signs]]
        is_plain[codes[1:][(codes[1:] == codes[:-1]) & (rows[1:] == rows[:-1])]] = False
        bounds = codes.searchsorted(np.arange(len(is_plain) + 1)).tolist()
        ranges = {
            name: slice(bounds[code], bounds[code + 1])
            for name in wanted
            if is_plain[code := numbers[name]]
        }
        return PlainPairs(ranges, rows, values[order], is_trimmed[signs])

    def _values_at(self, signs: Integers) -> Iterator[tuple[Source, Integers, CodedValues]]:
        """Yield the values after some signs that begin a piece, with their signs."""
        tokens = self.tokens
        is_quoted = tokens.is_quoted[tokens.owners[signs]]
        starts = self.pair_names.signs[signs] + 1 + is_quoted
        ends = self.pieces.ends[signs]
        is_trimmed = _PUNCTUATION.of(self._texts.codes[ends - 1]) & ~is_quoted
        values = self._texts.coded_slices(starts, ends).converted(is_trimmed, _trimmed_values)
        in_url = self.pieces.in_url[signs]
        yield Source.PAIR, signs[~in_url], values[~in_url]
        yield Source.PARAMETER, signs[in_url], values[in_url]
        # A token is also read as it was written, if that differs from its first value.
        ends[is_trimmed] = starts[is_trimmed] + lengths_of(values[is_trimmed].objects().tolist())
        is_shortened = ends < tokens.ends[signs]
        has_quotes = tokens.is_single_quoted[signs] & (starts < tokens.ends[signs])
        whole = signs[tokens.is_token[signs] & (is_shortened | has_quotes)]
        if len(whole):
            quotes = tokens.is_single_quoted[whole]
            bounds = (tokens.starts[whole] - quotes, tokens.ends[whole] + quotes)
            yield Source.UNTRIMMED, whole, self._texts.coded_slices(*bounds)

    @cached_property
    def tokens(self) -> PairTokens:
        """The values after the equals signs."""
        return PairTokens(self.pair_names)

    @cached_property
    def pieces(self) -> "TokenPieces":
        """The pieces of the tokens."""
        return TokenPieces(self.pair_names, self.tokens)

    @cached_property
    def unsure(self) -> tuple[Integers, list[JsonObjects]]:
        """The indexes of the texts that the parser must read for every name, and its results."""
        is_unsure = self._texts.containing((_JSON_START, _UNICODE_ESCAPE))
        if self._texts.containing("\\").any():
            # Resolving an escape can change the name of a pair within a quoted value.
            tokens = self.tokens
            is_escaped = tokens.is_token & tokens.is_double_quoted & tokens.containing("\\")
            is_unsure[self.pair_names.rows[is_escaped & tokens.containing("=")]] = True
            is_unsure |= tokens.is_unsure_row
        indexes = np.flatnonzero(is_unsure)
        return indexes, self.parsed(indexes)

    def parsed(self, indexes: Integers) -> list[JsonObjects]:
        """Return each member of ``PairReadings`` for some texts."""
        for index in set(indexes.tolist()).difference(self._readings):
            self._readings[index] = parse_pairs(self._texts.items[index])
        results = [self._readings[index] for index in indexes.tolist()]
        return list(map(JsonObjects, zip(*results, strict=True)))


class TokenPieces:
    """Divides tokens such as ``a=1,b=2``. Each array has an element for each equals sign."""

    def __init__(self, names: PairNames, tokens: PairTokens) -> None:
        codes = names.texts.codes
        owners = tokens.owners
        before_names = codes[names.name_starts - 1]
        is_inner = ~tokens.is_token & tokens.is_token[owners] & (names.signs < tokens.ends[owners])
        follows_separator = is_inner & names.has_name & _SEPARATOR.of(before_names)
        is_bare = tokens.is_token & ~tokens.is_quoted
        # The first inner sign must begin a piece, and a URL stays whole.
        is_divided = is_bare & np.append(follows_separator[1:], False) & ~tokens.containing("?")
        is_later_piece = follows_separator & is_divided[owners]
        self.is_piece: Booleans = tokens.is_token | is_later_piece
        #: The end of each piece's value.
        self.ends = tokens.ends[owners]
        pieces = np.flatnonzero(self.is_piece)
        is_continued = is_later_piece[pieces[1:]]
        self.ends[pieces[:-1][is_continued]] = names.name_starts[pieces[1:][is_continued]] - 1
        self.in_url: Booleans = _URL_SIGN.of(before_names)[owners]
        #: The signs whose value only the parser can determine.
        self.is_unsure: Booleans = is_inner & tokens.is_quoted[owners]
        self.is_unsure |= tokens.is_token & tokens.is_double_quoted & tokens.containing("\\")
        self.is_unsure |= tokens.is_unsure_row[names.rows]


def may_name(texts: Sequence[str], names: Sequence[str]) -> Booleans:
    """Return the texts whose pairs or readings may have one of the names. Such a text has an
    escape, the name before an equals sign, or a JSON key that begins with its first part."""
    whole_names = "|".join(map(_literal_regex, names))
    first_parts = "|".join(_literal_regex(name.partition(".")[0]) for name in names)
    pattern = rf'\\|(?:^|[^\w.-])(?:{whole_names})=|"(?:{first_parts})[".]'
    found = containing(texts, _PAIR_SIGNS)
    if found.any():
        found[found] = matching(Texts(texts).take(np.flatnonzero(found)).array, pattern)
    return found


def _literal_regex(text: str) -> str:
    """Return the RE2 pattern that finds a text in ``Texts.array``."""
    return "".join(rf"\x{code:02x}" for code in Texts([text]).codes[:-1].tolist())


def _parsed_columns(
    name: str, indexes: Integers, parsed: Sequence[JsonObjects]
) -> Iterator[tuple[Source, MemberColumn]]:
    for source, objects in zip(PAIR_SOURCES, parsed, strict=False):
        for column in columns_named(name, objects):
            yield source, column._replace(owners=indexes[column.owners])


def _trimmed_values(values: list[str]) -> Objects:
    """Return ``trimmed`` for each value. Most values simply lose their final punctuation."""
    stripped = list(map(str.rstrip, values, repeat(PUNCTUATION)))
    results = objects_of(stripped, len(values))
    kept = lengths_of(stripped)
    removed = lengths_of(values) - kept
    changed = np.flatnonzero(removed)
    is_unusual = (kept[changed] == 0) | (removed[changed] > PUNCTUATION_MAX)
    is_unusual |= containing(results[changed].tolist(), OPENING_BRACKETS.values())
    unusual = changed[is_unusual].tolist()
    results[unusual] = objects_of(map(trimmed, map(values.__getitem__, unusual)), len(unusual))
    return results
