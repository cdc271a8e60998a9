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

from millstream_server.logs.columns.cells import IRREGULAR, Cell, as_readings
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.line import streams
from millstream_server.logs.line.fields import SOURCE_HEADERS
from millstream_server.logs.line.levels import rank_of
from millstream_server.logs.line.streams import DERIVED_FROM, PUSHED_FIELD, Headers

Pairs = tuple[tuple[str, str], ...]
# Grafana's histogram groups by `level`. Other metadata may differ in every line.
_METADATA_KEPT = ("level", *SOURCE_HEADERS)
_CACHED_FIELDS_MAX = 16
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

        used, examples = group_rows(len(headers.codes), [headers.codes])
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
        return Cells(codes.take(self.codes), distinct)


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
        return streams.level_label(rank_of(readings.value or ""), readings.texts)
    return streams.source_label(name, readings.value) or None


def label_name(field: str) -> str:
    """Return the name of the label for which a field stands."""
    return field.partition(":")[2]
