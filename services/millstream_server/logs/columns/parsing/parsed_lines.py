"""Parses many lines at once, with the same results as ``ParsedLine`` gives for each of them.

``ParsedLines(lines).cells("status")`` takes three steps, none of which runs Python code for each
line. ``layers`` recognizes the formats of the lines. This module then lists the places at which a
line can have the field: its layers, the pairs in its text, and its headers. Finally, ``places``
asks the parser about a few typical lines, and derives the other cells from its results.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cached_property
from itertools import chain

import numpy as np

from millstream_server.logs.columns.cells import (
    IRREGULAR,
    Cell,
    Mask,
    cell_of,
    counted_cell,
    main_value,
    stated_level,
)
from millstream_server.logs.columns.lists import (
    Objects,
    containing,
    identical_to,
    mask_of,
)
from millstream_server.logs.columns.origins import (
    RowOrigins,
    label_fields,
    line_fields,
    with_labels,
)
from millstream_server.logs.columns.parsing.layers.chains import LayerChains
from millstream_server.logs.columns.parsing.layers.groups import LayerGroup
from millstream_server.logs.columns.parsing.layers.priorities import overruled_pair_depths
from millstream_server.logs.columns.parsing.members.flat import MISSING
from millstream_server.logs.columns.parsing.members.pairs import TextPairs, may_name
from millstream_server.logs.columns.parsing.members.places import FieldInputs, Place, header_places
from millstream_server.logs.columns.parsing.parsers.carriers import Carriers
from millstream_server.logs.columns.parsing.parsers.parser_layers import parser_layers, source_cells
from millstream_server.logs.columns.raw_lines import RawLines
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.line.fields import FIELD_SIGNS, HOST, LineField, ParsedLine
from millstream_server.logs.line.layers import JSON, is_object
from millstream_server.logs.line.levels import CODED_LEVELS, DEFAULT_LEVEL_KEYS, LEVEL
from millstream_server.logs.line.parsers.parser_set import NO_PARSERS

# Each dot in a name doubles the number of places that may hold the field.
_DOTS_MAX = 7
_COUNTED_PREFIX = "\0counted:"
# If the first layers leave at most one in this many levels open, those lines are parsed apart.
_LINES_PER_OPEN_LEVEL_MIN = 3
_MemberRows = dict[tuple[str, ...], Mask]
_CellReader = Callable[[LineField, ParsedLine], Cell]


class ParsedLines:
    """Some lines. Each step of the parsing runs on first use, and its results are kept."""

    def __init__(self, raw: RawLines) -> None:
        self.raw = raw
        self._lines: dict[int, ParsedLine] = {}
        self._cells: dict[str, Cells] = {}
        self._member_rows: dict[str, _MemberRows] = {}

    def __len__(self) -> int:
        return len(self.raw)

    def table(self, fields: Sequence[str]) -> FieldTable:
        """Return a column for each of these fields that can have one."""
        names = filter(has_cells, line_fields(fields))
        table = FieldTable(len(self), {name: self.cells(name) for name in names})
        labels = label_fields(fields)
        return with_labels(table, labels, self.origins.cells) if labels else table

    def table_to_store(self, names: Sequence[str], exact: Collection[str]) -> FieldTable:
        """Like ``table``, but cheaper if no further fields will be needed. A line with very many
        values for a field has an irregular cell, unless the field is one of ``exact``."""
        fields = list(map(LineField, filter(has_cells, names)))
        rows, texts = self._pair_texts()
        is_needed = may_name(texts.tolist(), [name for field in fields for name in field.names])
        pairs = TextPairs(rows[is_needed], texts[is_needed].tolist())
        columns = {
            field.name: self._extract(field, cell_of, pairs, reads_crowded=field.name in exact)
            for field in fields
        }
        return FieldTable(len(self), columns)

    def cells(self, name: str) -> Cells:
        """Return ``cell_of`` for each line, for a field that ``has_cells``. The cells of a huge
        line are irregular. The name may also be a ``counted_field``."""
        if name in self._cells:
            return self._cells[name]
        if name == counted_field(LEVEL.name):
            cells = self._counted_levels()
        elif name.startswith(_COUNTED_PREFIX):
            cells = self.counted_cells(name.removeprefix(_COUNTED_PREFIX))
        else:
            cells = self._extract(LineField(name), cell_of, self.pairs)
        self._cells[name] = cells
        return cells

    def counted_cells(self, name: str, further_places: Iterable[Place] = ()) -> Cells:
        """Return ``counted_cell`` for each line. A field that is not only found by its name needs
        the places of its other values."""
        return self._extract(LineField(name), counted_cell, self.pairs, further_places)

    def main_values(self, name: str) -> Cells:
        """Return ``main_value`` for each line, like ``cells``."""
        return self._extract(LineField(name), main_value, self.pairs)

    def member_rows(self, name: str) -> _MemberRows:
        """Return the paths at which the ``written`` objects may have a field, each with the lines
        that have a member there. This costs nothing after the field has been extracted."""
        if name not in self._member_rows:
            self.cells(name)
        return self._member_rows[name]

    def line(self, row: int) -> ParsedLine:
        """Return one line, without its topic and key."""
        if row not in self._lines:
            self._lines[row] = self._raw_for(row).line(row)
        return self._lines[row]

    @cached_property
    def layers(self) -> LayerChains:
        """The layers of each line."""
        return self.new_chains(LayerChains)

    def new_chains(self, kind: type[LayerChains]) -> LayerChains:
        """Return chains that include the layers of the lines' parsers."""
        chains = kind(self.raw)
        if self.raw.parsers:
            carriers = Carriers(chains)
            names = self.raw.parsers.tested_fields
            chains.tested_cells = {name: self._tested_cells(name, carriers) for name in names}
            chains.insert(parser_layers(self.raw, carriers, chains.tested_cells))
        return chains

    @cached_property
    def _plain(self) -> RawLines:
        return self.raw.with_parsers(NO_PARSERS)

    def _raw_for(self, rows: "Integers | int") -> RawLines:
        """Return all lines, without their parsers if none of these matches any of some rows."""
        if not self.raw.parsers or "layers" not in vars(self):
            return self.raw
        may_be_parsed = (self.layers.parser_depths[rows] >= 0) | self.layers.is_unsure_so_far[rows]
        return self.raw if may_be_parsed.any() else self._plain

    def _tested_cells(self, name: str, carriers: Carriers) -> Cells:
        """Return cells whose texts are ``condition_texts``."""
        if not has_cells(name):
            return Cells(np.zeros(len(self), np.intp), [IRREGULAR])
        plain = self._plain
        cells = source_cells(LineField(name), plain, carriers)
        others = np.flatnonzero(identical_to(cells.distinct, None)[cells.codes])
        if not len(others):
            return cells
        return cells.replaced(others, ParsedLines(plain.take(others)).cells(name))

    @cached_property
    def origins(self) -> RowOrigins:
        """The labels and the metadata that the headers determine."""
        return RowOrigins.of(self.raw.headers)

    @cached_property
    def free_texts(self) -> Objects:
        """``ParsedLine.free_text`` of each line."""
        texts = self.layers.texts.copy()
        for group in filter(is_json, self.layers.outermost):
            texts[group.rows] = np.where(mask_of(group.inner), group.inner, "")
        return texts

    @cached_property
    def pairs(self) -> TextPairs:
        """``ParsedLine.pairs`` of each line."""
        rows, texts = self._pair_texts()
        return TextPairs(rows, texts.tolist())

    @cached_property
    def quotes_request(self) -> Mask:
        """The access lines, in which a layer or a header overrides the pairs."""
        rows = np.zeros(len(self), bool)
        for group in chain.from_iterable(self.layers.depths):
            if group.format.quotes_request:
                rows[group.rows] = True
        return rows

    def _pair_texts(self) -> tuple[Integers, Objects]:
        """Return the rows that have a text in which the parser looks for pairs, and those texts."""
        texts = self.free_texts.copy()
        for groups in self.layers.depths[1:]:
            for group in filter(is_json, groups):
                # The parser overlooks an object whose brace is escaped in logfmt.
                lines = self.layers.texts[group.rows]
                is_seen = (lines == "") | containing(lines.tolist(), "{")
                texts[group.rows[is_seen]] = group.inner[is_seen]
        rows = np.flatnonzero(mask_of(texts))
        return rows, texts[rows]

    @cached_property
    def _chains(self) -> Integers:
        """A positive number for each line, which is equal for lines in the same groups."""
        columns = list(map(self._group_numbers, self.layers.depths))
        chains, _ = group_rows(len(self), columns)
        return chains + 1

    def _counted_levels(self) -> Cells:
        """Most lines state their level in the outermost layer, or else in the next one, as those of
        OTLP and Docker do. No pair, deeper layer or header can override that level."""
        for depth_count in (1, 2):
            stated = self._stated_levels(depth_count)
            open_rows = np.flatnonzero(identical_to(stated.distinct, None)[stated.codes])
            if not len(open_rows):
                return stated
            if self.layers.has_depths:
                break
            if _LINES_PER_OPEN_LEVEL_MIN * len(open_rows) <= len(self):
                others = ParsedLines(self._raw_for(open_rows).take(open_rows))
                return stated.replaced(open_rows, others.counted_cells(LEVEL.name))
        return self.counted_cells(LEVEL.name)

    def _stated_levels(self, depth_count: int) -> Cells:
        """Return ``stated_level`` for each line, or None for an unsure one."""
        inputs = FieldInputs(LEVEL, len(self))
        depths = self.layers.first_depths(depth_count)
        for group in chain.from_iterable(depths):
            for place in () if group.format.is_wrapper else layer_places(group, LEVEL):
                inputs.add(place)
        is_unsure = self.layers.is_unsure_so_far

        def cell_at(row: int) -> Cell:
            return None if is_unsure[row] else stated_level(self.line(row), depth_count)

        contexts = list(map(self._group_numbers, depths))
        return inputs.cells(contexts, np.flatnonzero(is_unsure), cell_at)

    def _group_numbers(self, groups: Sequence[LayerGroup]) -> Integers:
        """Return the number of each line's group at one depth, or 0."""
        numbers = np.zeros(len(self), np.intp)
        for number, group in enumerate(groups, 1):
            numbers[group.rows] = number
        return numbers

    def _extract(
        self,
        field: LineField,
        read: _CellReader,
        pairs: TextPairs,
        further_places: Iterable[Place] = (),
        *,
        reads_crowded: bool = True,
    ) -> Cells:
        inputs = FieldInputs(field, len(self), has_any_text=read is counted_cell)
        chains = np.zeros(len(self), np.intp)
        has_own_member = np.zeros(len(self), bool)
        is_implied = np.zeros(len(self), bool)
        members = self._member_rows[field.name] = {}
        for depth, groups in enumerate(self.layers.depths):
            for group in groups:
                if field.name == HOST and group.format.names_sender:
                    chains[group.rows] = self._chains[group.rows]
                for place in layer_places(group, field):
                    rows = inputs.add(place)
                    if place.path and self.layers.is_written(group):
                        members.setdefault(place.path, np.zeros(len(self), bool))[rows] = True
                    chains[rows] = self._chains[rows]
                    has_own_member[rows] |= depth == 0 and group.format is JSON
                    is_implied[rows] |= not group.spells_names
        pair_places = list(pairs.places(field.names))
        for place in (*pair_places, *header_places(self.raw.headers, field), *further_places):
            inputs.add(place)
        # The parser skips the inner layers of such lines, unless their text may name the field.
        may_skip = np.flatnonzero(is_implied & (has_own_member | (not field.is_in_formats)))
        is_named = np.zeros(len(self), np.int8)
        if len(may_skip):
            may_skip = may_skip[containing(self.free_texts[may_skip].tolist(), FIELD_SIGNS)]
            is_named[may_skip] = containing(self.free_texts[may_skip].tolist(), field.naming_texts)
        unsure = np.flatnonzero(self.layers.is_unsure)
        is_skipped = self.raw.is_huge if reads_crowded else self.raw.is_huge | inputs.is_crowded

        def cell_at(row: int) -> Cell:
            return IRREGULAR if is_skipped[row] else read(field, self.line(row))

        contexts: list[Integers] = [chains, is_named]
        if pair_places and self.quotes_request.any():
            contexts.append(self.quotes_request.astype(np.int8))
        if field.name == LEVEL.name and pair_places:
            contexts.append(overruled_pair_depths(self.layers.depths, len(self)))
        return inputs.cells(contexts, unsure, cell_at)


def counted_field(name: str) -> str:
    """Return the name of a column that has ``counted_cell`` for a field that ``has_cells``."""
    return _COUNTED_PREFIX + name


def has_cells(name: str) -> bool:
    """True if the cells of a field can be extracted in bulk."""
    return name.count(".") <= _DOTS_MAX and LineField(name).is_only_found_by_name


def is_json(group: LayerGroup) -> bool:
    """True if the layers are JSON objects."""
    return is_object(group.format)


def layer_places(group: LayerGroup, field: LineField) -> Iterator[Place]:
    """Yield the places in some layers on which the cells of a field depend."""
    is_level = field.name == LEVEL.name
    names: Iterable[str] = (*field.names, *CODED_LEVELS) if is_level else field.names
    for path, inputs in group.members.places(list(dict.fromkeys(names))):
        # Signatures look up the level of each line by its index, which is fast only in a list.
        yield Place(group.rows, list(inputs) if is_level else inputs, group.indexes, path)
    if not is_level:
        return
    if group.ranks is not None:
        yield Place(group.rows, group.ranks.tolist())
    for key in filter(group.members.keys.__contains__, DEFAULT_LEVEL_KEYS):
        is_set = group.having(key) & mask_of(group.values(key))
        yield Place(group.rows, [MISSING, key], is_set.astype(np.intp))
