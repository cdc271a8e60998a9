"""Recognizes the text formats of many texts, as ``text_layer`` does for one.

The starts of the texts rule out most formats. The others are tried in the order of the table, each
on all texts that may have it. A line of nginx thus costs one match in Python's engine, whose groups
become columns when they are needed.
"""

import re
from collections.abc import Iterator, Sequence, Set
from functools import cache, partial
from itertools import chain, compress
from operator import attrgetter, itemgetter
from typing import Any

import numpy as np

from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.buffers import taken
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.coded_values import CodedValues
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    identical_to,
    numbered,
    objects_of,
)
from millstream_server.logs.columns.table import Integers
from millstream_server.logs.columns.texts import Texts, matching
from millstream_server.logs.fields.bulk.layers.groups import LayerGroup, groups_of
from millstream_server.logs.fields.bulk.layers.relaxed_patterns import (
    for_whole_texts,
    relaxed,
    required_literal,
)
from millstream_server.logs.fields.bulk.layers.text_starts import TextStarts
from millstream_server.logs.fields.bulk.members.flat import MISSING, MemberTexts, TextMembers
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.fields.parsing.layers import (
    ABSENT_VALUES,
    PARSED_GROUPS,
    CompiledFormat,
    compiled_formats,
    rank_of_code,
    text_layer,
)
from millstream_server.logs.formats.rows import TextFormat
from millstream_server.logs.formats.table.shared import QUOTED

# Grouping the starts takes longer than trying all formats on fewer texts in Python's engine.
_RE2_TEXTS_MIN = 12
# Arrow compiles a pattern for each call, which only this many times more texts repay.
_COMPILING_FACTOR = 32
_SAMPLE_TEXTS = 16
# Python's engine passes all but one character many times faster than all but two. The next quote
# closes the text unless a backslash precedes it.
_TUNED_QUOTED = rf'(?>[^"]*+(?<!\\)|{QUOTED})'
_NO_BREAK_SPACE = b"\xa0"
_TEXT = attrgetter("string")
_parse = partial(text_layer, only_wrappers=False)


def have_no_break_spaces(texts: Texts) -> Booleans:
    """Return the texts with a space outside ASCII. All such spaces have the same code."""
    found = np.zeros(len(texts), bool)
    if byte_kernels.find(texts.codes.data, _NO_BREAK_SPACE) >= 0:
        found[texts.indexes_at(np.flatnonzero(texts.codes == ord(_NO_BREAK_SPACE)))] = True
    return found


def text_groups(rows: Integers, texts: Texts, is_wanted: Booleans) -> Iterator[LayerGroup]:
    """Yield the layers of the wanted texts that have a text format. ``rows`` has their rows."""
    starts = TextStarts(texts) if is_wanted.sum() >= _RE2_TEXTS_MIN else None
    is_unusual = is_wanted & have_no_break_spaces(texts)
    unusual = np.flatnonzero(is_unusual)
    if len(unusual):
        yield from groups_of(rows[unusual], list(map(_parse, texts.take(unusual).items)))
    is_remaining = is_wanted & ~is_unusual
    formats = compiled_formats(only_wrappers=False)
    for number in starts.format_numbers() if starts else _matching_formats(texts, is_remaining):
        compiled = formats[number]
        indexes: Integers = np.flatnonzero(
            is_remaining & starts.may_have(number) if starts else is_remaining
        )
        if not len(indexes):
            continue
        indexes = _without_hopeless(compiled.pattern, texts, indexes)
        results = list(map(_tuned(compiled.pattern).match, texts.take(indexes).items))
        indexes = indexes[booleans_of(results)]
        if len(indexes):
            is_remaining[indexes] = False
            yield from _groups(compiled, rows[indexes], list(filter(None, results)))


def _matching_formats(texts: Texts, is_remaining: Booleans) -> Iterator[int]:
    """Yield the numbers of the formats that any of a few texts has. The caller removes the texts
    that match from ``is_remaining``."""
    items = list(compress(texts.items, is_remaining.tobytes()))
    for number, compiled in enumerate(compiled_formats(only_wrappers=False)):
        if any(map(compiled.pattern.match, items)):
            yield number
            items = list(compress(texts.items, is_remaining.tobytes()))


@cache
def _tuned(pattern: re.Pattern[str]) -> re.Pattern[str]:
    """Return a faster pattern with the same matches. The table itself keeps its spelling, because
    sealed files record it, and a change would make their lines doubtful."""
    if QUOTED not in pattern.pattern:
        return pattern
    return re.compile(pattern.pattern.replace(QUOTED, _TUNED_QUOTED), pattern.flags)


def _without_hopeless(pattern: re.Pattern[str], texts: Texts, indexes: Integers) -> Integers:
    """If a pattern rejects most of a sample, let RE2 reject the other texts, which is faster."""
    if len(indexes) < _COMPILING_FACTOR * _RE2_TEXTS_MIN:
        return indexes
    sample = texts.take(indexes[:: 1 + len(indexes) // _SAMPLE_TEXTS]).items
    if 2 * booleans_of(map(pattern.match, sample)).sum() > len(sample):
        return indexes
    # RE2 must read a long first word to its end, such as an object that a Java program prints.
    if byte_kernels.find(texts.codes.data, required_literal(pattern)) < 0:
        return indexes[:0]
    return indexes[matching(taken(texts.array, indexes), for_whole_texts(relaxed(pattern)))]


def _groups(
    compiled: CompiledFormat, rows: Integers, matches: list[re.Match[str]]
) -> Iterator[LayerGroup]:
    members = _MatchedGroups(compiled, matches)
    owners, messages = members.texts(MESSAGE)
    inner = np.empty(len(rows), object)
    inner[owners] = messages.objects()
    has_no_message = identical_to(inner, None)
    inner[has_no_message] = _rests(list(compress(matches, has_no_message.tobytes())))
    group = LayerGroup(
        compiled.format,
        rows,
        members,
        np.arange(len(rows)),
        inner,
        _ranks(compiled.format, matches),
    )
    needs_parser = np.zeros(len(rows), bool)
    for name in filter(compiled.pattern.groupindex.__contains__, PARSED_GROUPS):
        needs_parser |= booleans_of(map(itemgetter(name), matches))
    if not needs_parser.any():
        yield group
        return
    if not needs_parser.all():
        yield group.only(~needs_parser)
    texts = map(_TEXT, compress(matches, needs_parser.tolist()))
    yield from groups_of(rows[needs_parser], list(map(_parse, texts)))


def _rests(matches: Sequence[re.Match[str]]) -> Objects:
    """Return the text after each match."""
    return objects_of([found.string[found.end() :] for found in matches], len(matches))


def _ranks(row: TextFormat, matches: Sequence[re.Match[str]]) -> Objects | None:
    if row.codes is None:
        return None
    group = matches[0].re.groupindex[row.codes.group]
    numbers, codes = numbered(map(itemgetter(group), matches), len(matches))
    ranks = (rank_of_code(row.name, code) for code in codes)
    return objects_of((MISSING if rank is None else rank for rank in ranks), len(codes))[numbers]


class _MatchedGroups(TextMembers):
    """The fields in the matches of one format."""

    def __init__(self, compiled: CompiledFormat, matches: Sequence[re.Match[str]]) -> None:
        super().__init__(len(matches))
        self._compiled = compiled
        self._matches = matches
        self._keys = {name for _, name in compiled.groups} - {MESSAGE}
        if compiled.format.decoded:
            self._keys.add(compiled.format.decoded.name)

    @property
    def keys(self) -> Set[str]:
        return self._keys

    def _extract(self, key: str) -> MemberTexts:
        """Of several groups with one name, the last that has a value applies."""
        codes = np.full(len(self._matches), -1)
        texts: list[str] = []
        for column in self._columns(key):
            # The absent values get the first numbers.
            values: Iterator[Any] = chain(ABSENT_VALUES, column)
            numbers, own = numbered(values, len(ABSENT_VALUES) + len(codes))
            numbers = numbers[len(ABSENT_VALUES) :] - len(ABSENT_VALUES)
            codes = np.where(numbers < 0, codes, numbers + len(texts))
            texts += own[len(ABSENT_VALUES) :]
        owners = (codes >= 0).nonzero()[0]
        return MemberTexts(owners, CodedValues.of_texts(codes.take(owners), texts))

    def _columns(self, key: str) -> Iterator[Iterator[Any]]:
        decoded = self._compiled.format.decoded
        if decoded and key == decoded.name:
            yield map(decoded.values.get, map(itemgetter(decoded.group), self._matches))
            return
        for group, name in self._compiled.groups:
            if name == key:
                text_in = itemgetter(self._compiled.pattern.groupindex[group])
                if any(map(text_in, self._matches)):
                    yield map(text_in, self._matches)
