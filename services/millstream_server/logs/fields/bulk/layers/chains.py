"""Finds the layers of many lines, as ``layers_from`` does for one.

The work proceeds by *depth*. In a mixture of nginx lines and of Docker's lines around nginx lines,
depth 0 has a group for each of the two formats. Depth 1 has another group of nginx lines, found in
the inner texts of all groups at depth 0, and its requests have no format, so there is no depth 2.
"""

from collections.abc import Iterator, Mapping, Sequence, Set
from functools import cached_property
from itertools import chain, repeat
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.buffers import listed
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import (
    Objects,
    are_texts,
    booleans_of,
    identical_to,
    objects_of,
)
from millstream_server.logs.columns.table import Cells, Integers
from millstream_server.logs.columns.texts import CharacterClass, Texts, visible, visible_texts
from millstream_server.logs.fields.bulk.layers.groups import (
    LayerGroup,
    rows_in,
    selected_layers,
)
from millstream_server.logs.fields.bulk.layers.json_formats import json_groups
from millstream_server.logs.fields.bulk.layers.logfmt import logfmt_groups
from millstream_server.logs.fields.bulk.layers.priorities import without_overruled_words
from millstream_server.logs.fields.bulk.layers.text_formats import have_no_break_spaces, text_groups
from millstream_server.logs.fields.bulk.layers.text_starts import TextStarts
from millstream_server.logs.fields.bulk.members.flat import MISSING, ListedMembers
from millstream_server.logs.fields.bulk.members.json_decoding import (
    decode_objects,
)
from millstream_server.logs.fields.bulk.members.json_objects import JsonObjects
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.parsing.json_object import parse_object, repaired_object
from millstream_server.logs.fields.parsing.layers import EVENT, LAYERS_MAX, LOGFMT, TIMED_TEXT
from millstream_server.logs.parsers.matching.own_texts import is_enclosing

_OBJECT_START = CharacterClass(r"[\s{]")


class ParserLayers(NamedTuple):
    """The layers that users' parsers have found at one depth."""

    groups: list[LayerGroup]
    #: For each line in the groups, the text that its parser has divided.
    texts: Objects


class LayerChains:
    """``ParsedLine.layers`` for each line. The inner layers are found on first use. If the lines
    have users' parsers, the chains are incomplete until ``ParsedLines`` has called ``insert``."""

    def __init__(self, lines: RawLines) -> None:
        self._row_count = len(lines)
        self._has_parsers = bool(lines.parsers)
        self._is_unsure = lines.is_huge
        #: ``ParsedLine.text``. It may be empty instead for a JSON object or an unsure line.
        self.texts: Objects = np.full(len(lines), "", object)
        self._starts: set[bytes] = set()
        # For each depth, the visible inner text of each row in which a format was sought.
        self._visible_texts: list[Objects] = []
        # The lines whose built-in format is needed only if no user's parser matches them.
        self._deferred_rows: Integers = np.zeros(0, np.intp)
        #: The JSON objects that were decoded from the stored bytes, and their rows.
        self.written: dict[JsonObjects, Integers] = {}
        #: The groups at depth 0.
        self.outermost = self._outermost(lines)
        self._parser_layers: Mapping[int, ParserLayers] = {}
        #: ``ParsedLine.parser_depth``, or -1.
        self.parser_depths: Integers = np.full(len(lines), -1, np.int8)
        #: ``condition_texts`` for the fields that the parsers' conditions test.
        self.tested_cells: Mapping[str, Cells] = {}

    def insert(self, by_depth: Mapping[int, ParserLayers]) -> None:
        """Let the layers of parsers replace the built-in formats of their texts."""
        assert "depths" not in vars(self)
        self._parser_layers = {depth: own for depth, own in by_depth.items() if own.groups}
        for depth, own in self._parser_layers.items():
            self.parser_depths[rows_in(own.groups)] = depth
        if 0 in self._parser_layers:
            built_in = selected_layers(self.outermost, self.parser_depths != 0)
            self.outermost = built_in + by_depth[0].groups
        rows = self._deferred_rows[self.parser_depths[self._deferred_rows] < 0]
        self.outermost += self._recognized(rows, Texts(self.texts[rows].tolist()))

    def enclosing_within(
        self, outer: Sequence[LayerGroup], outer_texts: Objects
    ) -> tuple[list[LayerGroup], Objects]:
        """Return the wrappers and objects within some layers, and the inner text of each row."""
        rows, own = self._inner_texts(outer, outer_texts)
        texts: Objects = np.full(self._row_count, "", object)
        texts[rows] = own.objects
        indexes = _possibly_enclosing(own)
        found = self._recognized(rows[indexes], own.take(indexes))
        held = map(_HeldWrappers(outer, self._row_count).among, found)
        return [group for group in held if is_enclosing(group.format) and len(group.rows)], texts

    def is_written(self, group: LayerGroup) -> bool:
        """True if the fields of some layers are just the members of their ``written`` objects."""
        return group.members in self.written

    @cached_property
    def depths(self) -> list[list[LayerGroup]]:
        """The groups at each depth. A line is in at most one group of a depth."""
        found = [self.outermost]
        texts = self.texts
        while len(found) < LAYERS_MAX and found[-1]:
            groups, texts = self._at_depth(len(found), found[-1], texts)
            found.append(groups)
        return list(filter(None, found))

    @property
    def is_unsure_so_far(self) -> Booleans:
        """Like ``is_unsure``, for the depths that have been found."""
        return self._is_unsure

    @property
    def is_unsure(self) -> Booleans:
        """The lines about which this object says nothing, because only the parser can read them."""
        _ = self.depths  # An inner layer can be the reason.
        return self._is_unsure

    @property
    def examined_starts(self) -> Set[bytes]:
        """The starts of all texts in which the parser looks for a text format, except those of the
        unsure lines."""
        _ = self.depths
        return self._starts

    def visible_within(self, depth: int, rows: Integers, inner: Objects) -> Objects:
        """Return ``visible_text`` for the inner texts that some rows have at a depth."""
        if depth >= len(self._visible_texts):
            return visible_texts(inner)[0]
        texts = self._visible_texts[depth][rows]
        unknown = np.flatnonzero(texts == "")
        if len(unknown):
            texts[unknown], _ = visible_texts(inner[unknown])
        return texts

    def _outermost(self, lines: RawLines) -> list[LayerGroup]:
        values = objects_of(listed(lines.values, b""), len(lines))
        is_left = ~self._is_unsure
        groups: list[LayerGroup] = []
        if lines.is_event is not None:
            groups += self._events(lines, values, is_left & lines.is_event)
            is_left &= ~lines.is_event
        # JSON is decoded from the stored bytes, which saves converting them to text.
        rows = np.flatnonzero(lines.starting_with(b"{") & is_left)
        if len(rows):
            objects, indexes = decode_objects(values[rows].tolist())
            self.written[objects] = rows[indexes]
            groups += json_groups(rows[indexes], objects)
            is_left[rows[indexes]] = False
        rows = np.flatnonzero(is_left)
        if len(rows):
            texts = _visible_values(values[rows])
            self.texts[rows] = texts.objects
            if lines.parsers:
                enclosing = _possibly_enclosing(texts)
                self._deferred_rows = np.delete(rows, enclosing)
                rows = rows[enclosing]
                texts = texts.take(enclosing)
            groups += self._recognized(rows, texts)
        return groups

    def _events(self, lines: RawLines, values: Objects, is_wanted: Booleans) -> list[LayerGroup]:
        """Return the layers of the events that are objects, and keep the texts of the others."""
        rows = np.flatnonzero(lines.starting_with(b"{") & is_wanted)
        objects, indexes = decode_objects(values[rows].tolist())
        rows = rows[indexes]
        others = np.flatnonzero(is_wanted & ~self._is_among(rows))
        if len(others):
            texts = _visible_values(values[others])
            self.texts[others] = texts.objects
            self._is_unsure[others[_possible_objects(texts)]] = True
        if not len(rows):
            return []
        self.written[objects] = rows
        no_texts: Objects = np.full(len(rows), None, object)
        return [LayerGroup(EVENT, rows, objects, np.arange(len(rows)), no_texts)]

    def _at_depth(
        self, depth: int, outer: Sequence[LayerGroup], outer_texts: Objects
    ) -> tuple[list[LayerGroup], Objects]:
        """Like ``_within``, with the layers of parsers."""
        parsed = self._parser_layers.get(depth)
        if parsed is None:
            return self._within(outer, outer_texts)
        is_parsed = self.parser_depths == depth
        groups, texts = self._within(selected_layers(outer, ~is_parsed), outer_texts)
        texts[is_parsed] = parsed.texts[is_parsed]
        return groups + parsed.groups, texts

    def _within(
        self, outer: Sequence[LayerGroup], outer_texts: Objects
    ) -> tuple[list[LayerGroup], Objects]:
        """Return the groups at the next depth, and the text of each row in which they lie."""
        rows, own = self._inner_texts(outer, outer_texts)
        texts: Objects = np.full(self._row_count, "", object)
        texts[rows] = own.objects
        self._visible_texts.append(texts.copy())
        groups = self._recognized(rows, own)
        has_no_format = self._is_among(rows) & ~self._is_among(rows_in(groups))
        groups = [*map(_HeldWrappers(outer, self._row_count).among, groups)]
        groups = [without_overruled_words(outer, group) for group in groups]
        groups = [_without_requests(outer, group) for group in groups]
        timed_rows, timed = _after_times(outer, texts, has_no_format)
        if len(timed):
            for found in self._text_groups(timed_rows, timed, np.ones(len(timed), bool)):
                groups.append(_only_levels(found, texts))
        return [group for group in groups if len(group.rows)], texts

    def _inner_texts(
        self, outer: Sequence[LayerGroup], outer_texts: Objects
    ) -> tuple[Integers, Texts]:
        """Return the rows that may have another layer, and their visible texts."""
        if not outer:
            return rows_in(outer), Texts([])
        rows = rows_in(outer)
        inner = np.concatenate([group.inner for group in outer])
        has_inner = inner.astype(bool)
        rows = rows[has_inner]
        inner = inner[has_inner]
        # A format that only describes its text would be found in that text again.
        is_last = inner == outer_texts[rows]
        if is_last.any():
            last, _ = visible(inner[is_last].tolist())
            self._is_unsure[rows[is_last][last.objects != inner[is_last]]] = True
        rows = rows[~is_last]
        own, is_coloured = visible(inner[~is_last].tolist())
        # Removing one colour code can form another.
        self._is_unsure[rows[is_coloured]] = True
        return rows, own

    def _recognized(self, rows: Integers, texts: Texts) -> list[LayerGroup]:
        """Return the groups of ``recognize``. ``rows`` has the row of each text."""
        groups: list[LayerGroup] = []
        if len(rows):
            # An object cannot be logfmt.
            groups += self._json_groups(rows, texts)
            groups += logfmt_groups(rows, texts)
            groups += self._text_groups(rows, texts, ~self._is_among(rows_in(groups))[rows])
        return groups

    def _text_groups(
        self, rows: Integers, texts: Texts, is_wanted: Booleans
    ) -> Iterator[LayerGroup]:
        self._starts.update(texts.starts.distinct)
        return text_groups(rows, texts, is_wanted)

    def _json_groups(self, rows: Integers, texts: Texts) -> Iterator[LayerGroup]:
        candidates = _possible_objects(texts)
        if not len(candidates):
            return
        items = texts.take(candidates).items
        encoded = map(str.encode, items, repeat("utf-8"), repeat("surrogatepass"))
        objects, indexes = decode_objects(list(encoded))
        yield from json_groups(rows[candidates[indexes]], objects)
        parsed = {}
        for index in np.delete(candidates, indexes).tolist():
            try:
                fields = parse_object(texts.items[index])
                if fields is None:
                    fields = repaired_object(texts.items[index])
                    if fields is not None and self._has_parsers:  # They see its whole text.
                        self._is_unsure[rows[index]] = True
            except RecursionError:
                self._is_unsure[rows[index]] = True
            else:
                if fields is not None:
                    parsed[index] = fields
        yield from json_groups(rows[list(parsed)], JsonObjects(list(parsed.values())))

    def _is_among(self, rows: Integers) -> Booleans:
        """Return for every row whether it is one of ``rows``."""
        found = np.zeros(self._row_count, bool)
        found[rows] = True
        return found


class _HeldWrappers:
    """In a program's own message, ``cart | no stock`` is not the prefix of a container."""

    def __init__(self, outer: Sequence[LayerGroup], row_count: int) -> None:
        self._outer = outer
        self._row_count = row_count

    def among(self, group: LayerGroup) -> LayerGroup:
        """Return the layers that their outer layers may hold."""
        if not group.format.is_wrapper:
            return group
        has_level = np.zeros(self._row_count, bool)
        for outer in self._outer:
            if not outer.format.is_wrapper:
                has_level[outer.rows] = outer.having("level")
        return group.only(group.having("time") | ~has_level[group.rows])


def _visible_values(values: Objects) -> Texts:
    texts, _ = visible(map(bytes.decode, values.tolist(), repeat("utf-8"), repeat("replace")))
    return texts


def _possible_objects(texts: Texts) -> Integers:
    """Return the indexes of the texts that begin like an object."""
    candidates = np.flatnonzero(texts.starting_with(_OBJECT_START))
    unindented = map(str.lstrip, texts.take(candidates).items)
    return candidates[booleans_of(map(str.startswith, unindented, repeat("{")))]


def _possibly_enclosing(texts: Texts) -> Integers:
    """Return the indexes of the texts that begin like a wrapper or an object."""
    if not len(texts):
        return np.zeros(0, np.intp)
    may_be_wrapped = TextStarts(texts).may_have_wrapper() | have_no_break_spaces(texts)
    return np.flatnonzero(texts.starting_with(_OBJECT_START) | may_be_wrapped)


def _without_requests(outer: Sequence[LayerGroup], group: LayerGroup) -> LayerGroup:
    """A malformed request in an access line is not logfmt, even if it consists of pairs."""
    if group.format is not LOGFMT:
        return group
    access = [each for each in outer if each.format.quotes_request]
    return group.only(~np.isin(group.rows, rows_in(access))) if access else group


def _after_times(
    outer: Sequence[LayerGroup], texts: Objects, has_no_format: Booleans
) -> tuple[Integers, Texts]:
    """Return the rows with a text such as ``[main] ERROR no stock``, whose time is in the wrapper,
    and each text after that time."""
    wrappers = []
    for group in outer:
        if group.format.is_wrapper:
            has_no_rank = True if group.ranks is None else identical_to(group.ranks, MISSING)
            own = group.only(has_no_format[group.rows] & has_no_rank)
            wrappers.append(own.only(are_texts(own.values("time"))))
    rows = rows_in(wrappers)
    times = chain.from_iterable(group.values("time") for group in wrappers)
    return rows, Texts(list(map(TIMED_TEXT.format, times, texts[rows])))


def _only_levels(timed: LayerGroup, texts: Objects) -> LayerGroup:
    """Return the layers that have a level, with that field alone, around the original texts."""
    group = timed.only(timed.having("level"))
    members = ListedMembers({"level": group.values("level").tolist()})
    indexes = np.arange(len(group.rows))
    return group._replace(members=members, indexes=indexes, inner=texts[group.rows], ranks=None)
