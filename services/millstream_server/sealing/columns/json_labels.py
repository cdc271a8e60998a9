"""The label summary of a row group: where the field columns have the labels of LogQL's ``| json``.

A cell does not show where its value came from. The cell ``"200"`` of ``res.status`` may stand for a
header or a pair in the message, which give no label, and ``{"res_status":500}`` gives that label
without any cell. The summary therefore has a *state* for each row and label.

Rows with the same kind and the same states share a *shape*, so each row needs only one number. A
summary is a compressed ``_LabelSummary`` in MessagePack. It is empty if nothing is known.

The bulk parser has already found the members of each column, so the summary adds about 1 % to the
CPU time of sealing. A row group keeps its summary in a merge, so ``| json`` parses its lines for a
column that the merge adds.
"""

import zlib
from collections.abc import Collection, Sequence

import msgspec
import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Cell, CellReadings
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.fields.bulk.label_states import (
    ABSENT,
    IN_CELL,
    IN_LINE,
    NO_FIELD,
    OBJECT,
    TEXT,
    UNUSUAL,
    LabelStates,
    States,
    row_kinds,
)
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.loki.streams import JSON_OBJECT_FIELD, JSON_PREFIX

# The cell of ``JSON_OBJECT_FIELD`` for each kind of row.
_KIND_CELLS: Sequence[Cell] = ("true", None, IRREGULAR)
_SHAPES_MAX = 256


class _Label(msgspec.Struct, array_like=True):
    #: The field whose column has the label, or ``NO_FIELD``.
    field: str
    #: The state in each shape.
    states: bytes


class _LabelSummary(msgspec.Struct, array_like=True):
    #: The shape of each row.
    shapes: bytes
    #: The kind of each shape.
    kinds: bytes
    labels: dict[str, _Label]


_decode_summary = msgspec.msgpack.Decoder(_LabelSummary).decode


def summarize_labels(table: FieldTable, lines: ParsedLines) -> bytes:
    """Return the summary of some lines, given their field columns."""
    kinds = row_kinds(lines)
    is_object = kinds == OBJECT
    labels = LabelStates(table, lines, is_object).of_all() if is_object.any() else {}
    varying = [states for _, states in labels.values() if states.any()]
    shapes, examples = group_rows(len(lines), [kinds, *varying])
    if len(examples) > _SHAPES_MAX:
        return b""
    stored = {
        label: _Label(field, states[examples].tobytes())
        for label, (field, states) in labels.items()
    }
    return _encoded(
        _LabelSummary(shapes.astype(np.uint8).tobytes(), kinds[examples].tobytes(), stored)
    )


def labels_of_fields(summary: bytes, fields: Collection[str]) -> bytes:
    """Return a summary without the labels of other fields, whose names may have been erased."""
    if not summary:
        return summary
    decoded = _decoded(summary)
    kept = {NO_FIELD, *fields}
    decoded.labels = {name: label for name, label in decoded.labels.items() if label.field in kept}
    return _encoded(decoded)


def _encoded(summary: _LabelSummary) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(summary), 1)


def _decoded(summary: bytes) -> _LabelSummary:
    return _decode_summary(zlib.decompress(summary))


class RowLabels:
    """Derives the cells of ``JSON_OBJECT_FIELD`` and of each ``json_field`` from field columns."""

    def __init__(self, groups: Sequence[tuple[bytes, int]]) -> None:
        """``groups`` has the summary and the row count of each row group."""
        self._summaries = [
            _decoded(summary) if summary else _LabelSummary(bytes(count), bytes([UNUSUAL]), {})
            for summary, count in groups
        ]
        self._shapes = [_bytes_of(summary.shapes).astype(np.intp) for summary in self._summaries]

    def sources(self, names: Collection[str]) -> set[str]:
        """Return the fields whose columns ``cells`` needs for these names."""
        labels = [name.removeprefix(JSON_PREFIX) for name in names]
        found = (summary.labels.get(label) for summary in self._summaries for label in labels)
        return {label.field for label in found if label} - {NO_FIELD}

    def cells(self, name: str, table: FieldTable) -> Cells:
        """Return one column, given a table with its ``sources``."""
        if name == JSON_OBJECT_FIELD:
            kinds = [_bytes_of(summary.kinds) for summary in self._summaries]
            return Cells(np.concatenate(list(map(np.take, kinds, self._shapes))), _KIND_CELLS)
        distinct: list[Cell] = [None, IRREGULAR]
        cell_codes: dict[str, Integers] = {NO_FIELD: np.zeros(table.row_count, np.int32)}
        for field in self.sources([name]):
            cells = table.cells(field)
            cell_codes[field] = cells.codes.astype(np.int32) + len(distinct)
            distinct += map(_label_in, cells.distinct)
        codes = np.empty(table.row_count, np.int32)
        start = 0
        for summary, shapes in zip(self._summaries, self._shapes, strict=True):
            field, states = _shape_states(summary, name.removeprefix(JSON_PREFIX))
            states = states.take(shapes)
            rows = slice(start, start + len(shapes))
            codes[rows] = np.where(states == IN_CELL, cell_codes[field][rows], states == IN_LINE)
            start = rows.stop
        return Cells(codes, distinct)


def _shape_states(summary: _LabelSummary, name: str) -> tuple[str, States]:
    """Return the field of a label, and its state in the shapes of all kinds."""
    kinds = _bytes_of(summary.kinds)
    label = summary.labels.get(name) or _Label(NO_FIELD, bytes([IN_LINE]) * len(kinds))
    states = _bytes_of(label.states).copy()
    states[kinds == TEXT] = ABSENT
    states[kinds == UNUSUAL] = IN_LINE
    return label.field, states


def _label_in(cell: Cell) -> Cell:
    """Return the label of a row whose state is ``IN_CELL``."""
    if not isinstance(cell, CellReadings):
        return IRREGULAR if cell == "null" else cell  # A header may spell JSON's null as a text.
    if cell.texts == ("null",):
        return IRREGULAR if cell.exists else None
    return cell.texts[0] if len(cell.texts) == 1 else IRREGULAR


def _bytes_of(data: bytes) -> States:
    return np.frombuffer(data, np.uint8)
