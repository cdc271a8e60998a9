"""The *origin* of a line is what its headers contribute to its labels and metadata.

Origins and the standard field columns together give the cells of each ``label_field``.

For example, all lines that were pushed to Loki's API with the labels ``{app="shop"}`` and no
metadata have one origin. A filter on ``app`` is evaluated once for that origin, not for each line.
"""

from collections.abc import Callable, Collection, Iterable, Sequence
from functools import cache
from typing import NamedTuple

import msgspec
import numpy as np

from millstream.record.reserved_headers import STREAM_HEADER
from millstream_server.logs.columns.buffers import headers_of, listed, slice_codes
from millstream_server.logs.columns.cells import IRREGULAR, Booleans, Cell, as_readings
from millstream_server.logs.columns.header_sets import DistinctHeaders, HeaderSets
from millstream_server.logs.columns.lists import booleans_of
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.fields.loki import streams
from millstream_server.logs.fields.loki.streams import DERIVED_FROM, PUSHED_FIELD
from millstream_server.logs.formats.headers import SOURCE_HEADERS, Headers
from millstream_server.logs.formats.level_names import rank_of

Pairs = tuple[tuple[str, str], ...]
# Grafana's histogram groups by `level`. Other metadata may differ in every line.
_METADATA_KEPT = ("level", *SOURCE_HEADERS)
_CACHED_FIELDS_MAX = 16
# Reading fewer sets is faster than comparing them.
_ALIKE_SETS_MIN = 64
# The host of pushed lines that have none. Unlike None, it is not replaced by the line's field.
_NO_HOST = ""
_PREFIXES = (streams.LABEL_PREFIX, streams.LABEL_OR_METADATA_PREFIX, PUSHED_FIELD)


class LineOrigin(msgspec.Struct, frozen=True, array_like=True, cache_hash=True):
    """The origin of some lines."""

    #: None if the lines were not pushed.
    labels: Pairs | None = None
    #: A value is empty if only the line itself has it.
    metadata: Pairs = ()

    def cell(self, field: str) -> Cell:
        """Return the cell of a label field, or None if the headers do not determine it."""
        if field == PUSHED_FIELD:
            return None if self.labels is None else "true"
        name = label_name(field)
        value = dict(self.labels or ()).get(name)
        if not value and name == streams.HOST and self.labels is not None:
            visible = () if field.startswith(streams.LABEL_PREFIX) else self.metadata
            return dict(visible).get(name, _NO_HOST)
        if value or name in DERIVED_FROM or field.startswith(streams.LABEL_PREFIX):
            return value
        metadata = dict(self.metadata)
        if metadata and name.endswith(streams.EXTRACTED):
            return IRREGULAR
        return (metadata[name] or IRREGULAR) if name in metadata else None


class RowOrigins(NamedTuple):
    """The origins of some rows."""

    #: For each row, an index in ``distinct``.
    codes: Integers
    distinct: Sequence[LineOrigin]
    #: The cells of ``distinct`` for recent fields. The row groups of a file share them.
    cached: dict[str, Cells]

    @classmethod
    def of(cls, headers: HeaderSets) -> "RowOrigins":
        """Return the origins of rows with these headers."""
        numbers: dict[LineOrigin, int] = {}

        @cache
        def number_of(pushed: Headers | None, metadata: Pairs, level: str) -> int:
            labels = None if pushed is None else tuple(streams.pushed_labels(pushed, level).items())
            return numbers.setdefault(LineOrigin(labels, metadata), len(numbers))

        @cache
        def kept(metadata: Headers) -> tuple[Pairs, str]:
            pairs = streams.named_values(metadata).items()
            shortened = [(name, text if name in _METADATA_KEPT else "") for name, text in pairs]
            return tuple(shortened), streams.pushed_level(metadata)

        used, examples = group_rows(len(headers.codes), [_alike(headers.distinct)[headers.codes]])
        sets = map(headers.distinct.__getitem__, headers.codes[examples].tolist())
        parts = map(streams.split_headers, sets)
        codes = np.array([number_of(pushed, *kept(metadata)) for pushed, metadata in parts], int)
        return cls(codes[used], list(numbers), {})

    def cells(self, field: str) -> Cells:
        """Return ``LineOrigin.cell`` for each row."""
        if field not in self.cached:
            if len(self.cached) >= _CACHED_FIELDS_MAX:
                self.cached.clear()
            self.cached[field] = Cells.of([origin.cell(field) for origin in self.distinct])
        codes, distinct = self.cached[field]
        if len(distinct) == 1:  # Most names that a query reads are no line's label.
            return Cells(np.zeros(len(self.codes), np.intp), distinct)
        return Cells(codes.take(self.codes), distinct)


class PushedSets(NamedTuple):
    """The content of the reserved header in each set of headers."""

    is_pushed: Booleans
    #: The number of headers before the metadata.
    label_counts: Integers
    nanos: Integers

    @classmethod
    def of(cls, sets: DistinctHeaders) -> "PushedSets":
        """Read one of the sets that have the same size and the same last header."""
        bounds, names, values = headers_of(sets.array)
        sizes = np.diff(bounds)
        lasts = np.maximum(bounds[1:] - 1, bounds[:-1])
        keys = [
            slice_codes(data, item_bounds[lasts], item_bounds[bounds[1:]])[0]
            for item_bounds, data, _ in (names, values)
        ]
        groups, examples = group_rows(len(sets), [sizes, *keys])
        results = np.zeros((3, len(examples)), np.int64)
        for group, headers in enumerate(map(sets.__getitem__, examples.tolist())):
            nanos = streams.pushed_nanos(headers)
            if nanos is not None:
                _, metadata = streams.split_headers(headers)
                results[:, group] = True, len(headers) - 1 - len(metadata), nanos
        is_pushed, label_counts, all_nanos = results[:, groups]
        return cls(is_pushed.astype(bool), label_counts, all_nanos)


def _alike(sets: DistinctHeaders) -> Integers:
    """Return a code for each set, which ignores the values of metadata that no origin keeps. A
    trace id in the metadata would otherwise make the parser read every line's headers."""
    if len(sets) < _ALIKE_SETS_MIN:
        return np.arange(len(sets))
    bounds, names, values = headers_of(sets.array)
    name_codes, distinct_names = slice_codes(names.data, names.bounds[:-1], names.bounds[1:])
    value_codes, _ = slice_codes(values.data, values.bounds[:-1], values.bounds[1:])
    is_kept = booleans_of(map(_is_kept, listed(distinct_names, b"")))[name_codes]
    label_ends = bounds[:-1] + PushedSets.of(sets).label_counts
    is_kept |= np.arange(len(name_codes)) < label_ends.repeat(np.diff(bounds))
    is_kept |= np.diff(values.bounds) == 0
    items = np.column_stack([name_codes, np.where(is_kept, value_codes, -1)]).astype(np.int32)
    positions = bounds.astype(np.int64) * items.strides[0]
    codes, _ = slice_codes(items.data, positions[:-1], positions[1:])
    return codes


def _is_kept(header_name: bytes) -> bool:
    name = header_name.decode("utf-8", "replace")
    return name in (*_METADATA_KEPT, STREAM_HEADER) or bool(streams.pushed_level([(name, b"info")]))


def label_fields(fields: Iterable[str]) -> list[str]:
    """Return those fields that stand for labels."""
    return [field for field in fields if field.startswith(_PREFIXES)]


def line_fields(fields: Collection[str]) -> list[str]:
    """Replace each label field with the line's field from which it may be derived, if any."""
    labels = label_fields(fields)
    derived = filter(None, map(DERIVED_FROM.get, map(label_name, labels)))
    return [field for field in fields if field not in labels] + [each.name for each in derived]


def with_labels(
    table: FieldTable, fields: Iterable[str], origin_cells: Callable[[str], Cells]
) -> FieldTable:
    """Add a column for each label field to a table that has their ``line_fields``."""
    columns = dict(table.columns)
    for field in fields:
        cells = origin_cells(field)
        name = label_name(field)
        if name in DERIVED_FROM and None in cells.distinct:
            own = table.cells(DERIVED_FROM[name].name)
            both = Cells.of(
                [*(_derived_cell(name, cell) for cell in own.distinct), *cells.distinct]
            )
            codes = both.codes.take(own.codes)
            if len(cells.distinct) > 1:
                pushed = both.codes[len(own.distinct) :].take(cells.codes)
                codes = np.where(cells.codes == cells.distinct.index(None), codes, pushed)
            cells = Cells(codes, both.distinct)
        if name == streams.HOST and _NO_HOST in cells.distinct:
            hosts = Cells.of([None if cell == _NO_HOST else cell for cell in cells.distinct])
            cells = Cells(hosts.codes.take(cells.codes), hosts.distinct)
        columns[field] = cells
    return table._replace(columns=columns)


def _derived_cell(name: str, cell: Cell) -> Cell:
    """Return ``derived_label`` for the lines whose field has this cell."""
    if cell is IRREGULAR:
        return cell
    readings = as_readings(cell)
    if name == streams.DETECTED_LEVEL:
        # A cell does not show which of its texts are mentions, so they must agree.
        rank = rank_of(readings.value or "")
        labels = {streams.level_label(rank, [text]) for text in readings.texts or [""]}
        return labels.pop() if len(labels) == 1 else IRREGULAR
    return streams.source_label(name, readings.value) or None


def label_name(field: str) -> str:
    """Return the name of the label for which a field stands."""
    return field.partition(":")[2]
