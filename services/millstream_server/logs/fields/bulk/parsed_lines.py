"""Parses many lines at once, with the same results as ``ParsedLine`` gives for each of them.

``ParsedLines(lines).column("status")`` takes three steps, none of which runs Python code for each
line. ``layers`` recognizes the formats of the lines. ``occurrences`` lists the values that have the
field's names in the layers, the pairs and the headers. ``table`` gives each its role.
"""

from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.cells import IRREGULAR, Booleans
from millstream_server.logs.columns.lists import (
    Objects,
    booleans_of,
    containing,
    identical_to,
    numbered,
)
from millstream_server.logs.columns.table import Cells, FieldTable, Integers
from millstream_server.logs.fields.bulk.extraction.occurrences import (
    in_headers,
    in_keys,
    in_layers,
    in_pairs,
    kept_in,
    layer_levels,
    of_single_lines,
    shapes_of,
)
from millstream_server.logs.fields.bulk.layers.chains import LayerChains
from millstream_server.logs.fields.bulk.layers.groups import is_json, selected_layers
from millstream_server.logs.fields.bulk.members.pairs import TextPairs, may_name
from millstream_server.logs.fields.bulk.messages import LineMessages
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.model.table import (
    FieldOccurrences,
    LineShapes,
    LocatedValues,
)
from millstream_server.logs.fields.bulk.origins import (
    RowOrigins,
    label_fields,
    line_fields,
    with_labels,
)
from millstream_server.logs.fields.extraction.as_written import event_location, written_location
from millstream_server.logs.fields.extraction.locations import FieldLocation, Source
from millstream_server.logs.fields.extraction.names import EXCEPTION, KEY
from millstream_server.logs.fields.extraction.occurrences import occurrences_of
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.fields.own_values.levels import LEVEL
from millstream_server.logs.fields.own_values.line_field import LineField, cached_field
from millstream_server.logs.fields.parsing.keys import MESSAGE
from millstream_server.logs.parsers.bulk.enclosing_layers import EnclosingLayers
from millstream_server.logs.parsers.bulk.inherited_levels import with_inherited_levels
from millstream_server.logs.parsers.bulk.parser_layers import parser_layers, source_cells
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS

# Each dot in a name doubles the number of locations that may hold the field.
_DOTS_MAX = 7


class ParsedLines:
    """Some lines. Each step of the parsing runs on first use, and its results are kept."""

    def __init__(self, raw: RawLines) -> None:
        self.raw = raw
        self._lines: dict[int, ParsedLine] = {}
        self._columns: dict[str, FieldOccurrences] = {}

    def __len__(self) -> int:
        return len(self.raw)

    @property
    def written(self) -> "ParsedLines":
        """The same lines without the fields that a query has added."""
        return self if self.raw.written_values is None else self._written

    @cached_property
    def _written(self) -> "ParsedLines":
        return ParsedLines(self.raw.as_written())

    def table(self, fields: Sequence[str]) -> FieldTable:
        """Return a column for each of these fields that can have one."""
        names = filter(has_cells, line_fields(fields))
        table = FieldTable(len(self), {name: self.cells(name) for name in names})
        labels = label_fields(fields)
        return with_labels(table, labels, self.origins.cells) if labels else table

    def table_to_store(self, names: Sequence[str]) -> FieldTable:
        """Like ``table``, but cheaper if no further fields will be needed."""
        fields = list(map(cached_field, filter(has_cells, names)))
        if "pairs" not in vars(self):
            rows, texts = self._pair_texts()
            is_needed = may_name(texts.tolist(), [name for field in fields for name in field.names])
            pairs = TextPairs(rows[is_needed], texts[is_needed].tolist())
            self._columns |= {field.name: self._extract(field, pairs) for field in fields}
        return self.table([field.name for field in fields])

    def column(self, name: str) -> FieldOccurrences:
        """Return the occurrences of a field other than ``@topic``, without the records' keys."""
        if name not in self._columns:
            self._columns[name] = self._extract(cached_field(name), self.pairs)
        return self._columns[name]

    def has_column(self, name: str) -> bool:
        """True if the occurrences of a field have been extracted already."""
        return name in self._columns

    def key_column(self, keys: pa.Array) -> FieldOccurrences:
        """Return the occurrences of ``key``, given the keys as a binary array with nulls."""
        located = [in_keys(keys)]
        if self.raw.is_event is not None:
            located = list(kept_in(self.raw.is_event, event_location, KEY, located))
        return self._extract(LineField(KEY), self.pairs, located)

    def written_column(self, name: str) -> FieldOccurrences:
        """Like ``column``, for the values as they are written."""
        located = self._located(cached_field(name), self.pairs)
        written = kept_in(np.ones(len(self), bool), written_location, name, located)
        return FieldOccurrences(name, self.shapes, written, self.is_unread)

    def cells(self, name: str) -> Cells:
        """Return the cells of a field that ``has_cells``."""
        return self.column(name).cells

    def line(self, row: int) -> ParsedLine:
        """Return one line, without its topic and key."""
        if row not in self._lines:
            self._lines[row] = self._raw_for(row).line(row)
        return self._lines[row]

    @cached_property
    def layers(self) -> LayerChains:
        """The layers of each line, including those of its parsers."""
        chains = LayerChains(self.raw)
        if self.raw.parsers:
            enclosing = EnclosingLayers(chains)
            names = self.raw.parsers.tested_fields
            chains.tested_cells = {name: self._tested_cells(name, enclosing) for name in names}
            chains.insert(parser_layers(self.raw, enclosing, chains.tested_cells))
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

    def _tested_cells(self, name: str, enclosing: EnclosingLayers) -> Cells:
        """Return cells whose texts are ``condition_texts``."""
        if not has_cells(name):
            return Cells(np.zeros(len(self), np.intp), [IRREGULAR])
        plain = self._plain
        cells = source_cells(LineField(name), plain, enclosing)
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
            texts[group.rows] = np.where(booleans_of(group.inner), group.inner, "")
        return texts

    @cached_property
    def pairs(self) -> TextPairs:
        """``ParsedLine.pairs`` of each line."""
        rows, texts = self._pair_texts()
        return TextPairs(rows, texts.tolist())

    @cached_property
    def messages(self) -> LineMessages:
        """``ParsedLine.messages`` of each line."""
        return LineMessages(self.layers, self.free_texts)

    @cached_property
    def is_unread(self) -> Booleans:
        """The lines that are left to a scan, which limits its time and reports deep lines."""
        is_unread = self.raw.is_huge
        for row in np.flatnonzero(self.layers.is_unsure & ~is_unread).tolist():
            is_unread[row] = self.line(row).is_too_deep
        return is_unread

    @cached_property
    def shapes(self) -> LineShapes:
        """``ParsedLine.shape`` of each line."""
        codes, distinct = shapes_of(self.layers.depths, self.messages.starting_with_pair())
        rows = self._single_rows
        single_codes, single = numbered((self.line(row).shape for row in rows), len(rows))
        codes[rows] = len(distinct) + single_codes
        return LineShapes(codes, [*distinct, *single])

    @cached_property
    def _single_rows(self) -> list[int]:
        """The unusual lines that are read one by one."""
        return [int(row) for row in np.flatnonzero(self.layers.is_unsure & ~self.is_unread)]

    def _pair_texts(self) -> tuple[Integers, Objects]:
        """Return the rows that have a text in which the parser looks for pairs, and those texts."""
        texts = self.free_texts.copy()
        for groups in self.layers.depths[1:]:
            for group in filter(is_json, groups):
                # The parser overlooks an object whose brace is escaped in logfmt.
                lines = self.layers.texts[group.rows]
                is_seen = (lines == "") | containing(lines.tolist(), "{")
                texts[group.rows[is_seen]] = group.inner[is_seen]
        if self.raw.is_event is not None:
            texts[self.raw.is_event] = ""
        rows = np.flatnonzero(booleans_of(texts))
        return rows, texts[rows]

    def _extract(
        self, field: LineField, pairs: TextPairs, keys: Iterable[LocatedValues] = ()
    ) -> FieldOccurrences:
        located = self._located(field, pairs)
        return FieldOccurrences(field.name, self.shapes, [*located, *keys], self.is_unread)

    def _located(self, field: LineField, pairs: TextPairs) -> list[LocatedValues]:
        located = list(self._occurrences(field, pairs))
        if self.raw.is_event is not None:
            located = list(kept_in(self.raw.is_event, event_location, field.name, located))
        if np.count_nonzero(self.layers.is_unsure):
            is_sure = ~self.layers.is_unsure
            located = [part.only(is_sure[part.rows]) for part in located]
            located += of_single_lines(
                (row, occurrences_of(field, self.line(row))) for row in self._single_rows
            )
        return located

    def _occurrences(self, field: LineField, pairs: TextPairs) -> Iterator[LocatedValues]:
        depths = self.layers.depths
        yield from in_layers(field, depths)
        yield from in_headers(field, self.raw.headers)
        yield from in_pairs(field, pairs)
        if field.name == LEVEL.name:
            yield from with_inherited_levels(
                list(self._layer_levels(~self.layers.is_unsure)),
                self.layers.parser_depths,
                lambda rows: ParsedLines(self._plain.take(rows)).column(LEVEL.name),
            )
        elif field.name == MESSAGE:
            for depth, (rows, texts) in enumerate(self.messages.depths):
                yield LocatedValues.of_texts(FieldLocation(Source.TEXT, depth), rows, texts)
            yield LocatedValues.of_texts(
                FieldLocation(Source.HEADING), *self.messages.before_traces
            )
            has_several = np.array([len(each.layers) > 1 for each in self.shapes.distinct], bool)
            yield from self._layer_levels(has_several[self.shapes.codes] & ~self.layers.is_unsure)
        elif field.name == EXCEPTION:
            yield LocatedValues.of_texts(FieldLocation(Source.STACK_TRACE), *self.messages.traces)

    def _layer_levels(self, is_wanted: Booleans) -> Iterator[LocatedValues]:
        for depth, groups in enumerate(self.layers.depths):
            for group in selected_layers(groups, is_wanted):
                yield from layer_levels(depth, group, self.line)


def has_cells(name: str) -> bool:
    """True if the cells of a field can be extracted in bulk."""
    return name.count(".") <= _DOTS_MAX and cached_field(name).is_only_found_by_name
