"""The label summary of a row group: where the field columns have the labels of LogQL's ``| json``.

A cell does not show where its value came from. The cell ``"200"`` of ``res.status`` may stand for a
header or a pair in the message, which give no label, and ``{"res_status":500}`` gives that label
without any cell. The summary therefore has a *state* for each row and label.

It relies on one rule of the parser: if a line's outermost object has exactly one member under a
field's names, the texts of the cell include that member. A cell with one text is then the label.

Rows with the same kind and the same states share a *shape*, so each row needs only one number. A
summary is a compressed ``_LabelSummary`` in MessagePack. It is empty if nothing is known.
"""

import zlib
from collections import defaultdict
from collections.abc import Collection, Sequence

import msgspec
import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import IRREGULAR, Cell, CellReadings, Mask
from millstream_server.logs.columns.lists import identical_to
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.bulk.members.label_members import (
    LabelMember,
    label_members,
    may_have_too_many_labels,
)
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.layers import MESSAGE
from millstream_server.logs.fields.line_field import LineField
from millstream_server.logs.fields.members import NESTED
from millstream_server.logs.fields.places import Kind, Place, Role, Source
from millstream_server.logs.fields.streams import JSON_OBJECT_FIELD, JSON_PREFIX, sanitized

# The kinds of rows. Only the line shows what `| json` does with an unusual row, such as an object
# that is indented, repeats a key, or is rearranged by its format.
_OBJECT, _TEXT, _UNUSUAL = range(3)
_KIND_CELLS: Sequence[Cell] = ("true", None, IRREGULAR)
# The states of a label in an object. The first also applies if both the cell and the label are
# missing, so that optional members add no shapes.
_IN_CELL, _ABSENT, _IN_LINE = range(3)
# Every query reads these labels, and a member could supply them.
_ERROR_LABELS = ("__error__", "__error_details__")
_NO_FIELD = ""
_TEXT_STARTS = bytes(range(ord("!"), ord("~") + 1)).replace(b"{", b"")
_SHAPES_MAX = 256
# Each member that is examined may cost a pass over the objects.
_MEMBERS_MAX = 256

_States = NDArray[np.uint8]


class _Label(msgspec.Struct, array_like=True):
    #: The field whose column has the label, or ``_NO_FIELD``.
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
    is_object = np.zeros(len(lines), bool)
    for group in filter(lines.layers.is_written, lines.layers.outermost):
        is_object[group.rows] = True
    is_object &= ~may_have_too_many_labels(lines.raw.values, is_object)
    kinds = np.full(len(lines), _UNUSUAL, np.uint8)
    kinds[lines.raw.starting_with(_TEXT_STARTS) | (lines.raw.sizes == 0)] = _TEXT
    kinds[is_object] = _OBJECT
    labels = _LabelStates(table, lines, is_object).of_all() if is_object.any() else {}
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
    kept = {_NO_FIELD, *fields}
    decoded.labels = {name: label for name, label in decoded.labels.items() if label.field in kept}
    return _encoded(decoded)


def _encoded(summary: _LabelSummary) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(summary), 1)


def _decoded(summary: bytes) -> _LabelSummary:
    return _decode_summary(zlib.decompress(summary))


class _LabelStates:
    """Compares the labels of the plain objects among some lines with their cells."""

    def __init__(self, table: FieldTable, lines: ParsedLines, is_object: Mask) -> None:
        self._table = table
        self._lines = lines
        self._is_object = is_object

    def of_all(self) -> dict[str, tuple[str, _States]]:
        """Return the field and the states of each label that a column may have."""
        fields = dict.fromkeys(_ERROR_LABELS, _NO_FIELD)
        own_paths = defaultdict(set)
        for field in self._table.columns:
            members_of_field = filter(_is_member, self._lines.column(field).places)
            paths = {each.path for each in members_of_field if _is_named(each.path, field)}
            fields.setdefault(sanitized(field), field)
            for path in sorted(paths):
                label = sanitized("_".join(path))
                if fields.setdefault(label, field) == field:
                    own_paths[label].add(path)
        members = defaultdict(list)
        for objects, rows in self._lines.layers.written.items():
            for number, member in enumerate(label_members(objects, fields)):
                if number == _MEMBERS_MAX:
                    return {}
                members[member.label].append((rows, member))
        return {
            label: (field, self._states(field, members[label], own_paths[label]))
            for label, field in fields.items()
        }

    def _states(
        self,
        field: str,
        members: Sequence[tuple[Integers, LabelMember]],
        own_paths: Collection[tuple[str, ...]],
    ) -> _States:
        """Return the states of one label. ``members`` give that label, in the objects of some
        rows. The field's cells include the members that have ``own_paths``."""
        is_in_cell = np.zeros(len(self._lines), bool)
        is_in_line = is_in_cell.copy()
        for rows, (_, path, holders) in members:
            if path in own_paths:
                has_label = np.zeros(len(self._lines), bool)
                is_present = ~identical_to(holders.values(path[-1]), MISSING)
                has_label[rows] = is_present & ~holders.containers(path[-1])
                is_in_cell |= has_label
                is_in_line |= has_label & self._may_differ(field, path)
            else:
                is_in_line[rows[~identical_to(holders.values(path[-1]), MISSING)]] = True
        states = np.full(len(self._lines), _IN_CELL, np.uint8)
        is_absent = self._is_object & ~is_in_cell
        if field != _NO_FIELD and is_absent.any():
            states[is_absent & ~self._table.cells(field).missing()] = _ABSENT
        states[is_in_line & self._is_object] = _IN_LINE
        return states

    def _may_differ(self, field: str, path: tuple[str, ...]) -> Mask:
        """Return the lines whose cell may have another value than their member at a path."""

        def is_doubtful(place: Place, role: Role | None) -> bool:
            is_own = role in (Role.OWN, Role.VARIANT) and place.kind is not Kind.ZERO_ID
            return _is_member(place) and not (is_own and place.path == path)

        column = self._lines.column(field)
        return column.rows_with(column.where(is_doubtful))


def _is_member(place: Place) -> bool:
    return place.source is Source.LAYER and place.depth == 0


def _is_named(path: tuple[str, ...], field: str) -> bool:
    """True if a path ends at one of a field's names. Other places are on the way to a name."""
    names = LineField(field).names
    is_nested = path[0] in (*NESTED, MESSAGE)
    return ".".join(path) in names or (is_nested and ".".join(path[1:]) in names)


class RowLabels:
    """Derives the cells of ``JSON_OBJECT_FIELD`` and of each ``json_field`` from field columns."""

    def __init__(self, groups: Sequence[tuple[bytes, int]]) -> None:
        """``groups`` has the summary and the row count of each row group."""
        self._summaries = [
            _decoded(summary) if summary else _LabelSummary(bytes(count), bytes([_UNUSUAL]), {})
            for summary, count in groups
        ]
        self._shapes = [_bytes_of(summary.shapes).astype(np.intp) for summary in self._summaries]

    def sources(self, names: Collection[str]) -> set[str]:
        """Return the fields whose columns ``cells`` needs for these names."""
        labels = [name.removeprefix(JSON_PREFIX) for name in names]
        found = (summary.labels.get(label) for summary in self._summaries for label in labels)
        return {label.field for label in found if label} - {_NO_FIELD}

    def cells(self, name: str, table: FieldTable) -> Cells:
        """Return one column, given a table with its ``sources``."""
        if name == JSON_OBJECT_FIELD:
            kinds = [_bytes_of(summary.kinds) for summary in self._summaries]
            return Cells(np.concatenate(list(map(np.take, kinds, self._shapes))), _KIND_CELLS)
        distinct: list[Cell] = [None, IRREGULAR]
        cell_codes: dict[str, Integers] = {_NO_FIELD: np.zeros(table.row_count, np.int32)}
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
            codes[rows] = np.where(states == _IN_CELL, cell_codes[field][rows], states == _IN_LINE)
            start = rows.stop
        return Cells(codes, distinct)


def _shape_states(summary: _LabelSummary, name: str) -> tuple[str, _States]:
    """Return the field of a label, and its state in the shapes of all kinds."""
    kinds = _bytes_of(summary.kinds)
    label = summary.labels.get(name) or _Label(_NO_FIELD, bytes([_IN_LINE]) * len(kinds))
    states = _bytes_of(label.states).copy()
    states[kinds == _TEXT] = _ABSENT
    states[kinds == _UNUSUAL] = _IN_LINE
    return label.field, states


def _label_in(cell: Cell) -> Cell:
    """Return the label of a row whose state is ``_IN_CELL``."""
    if not isinstance(cell, CellReadings):
        return IRREGULAR if cell == "null" else cell  # A header may spell JSON's null as a text.
    if cell.texts == ("null",):
        return IRREGULAR if cell.exists else None
    return cell.texts[0] if len(cell.texts) == 1 else IRREGULAR


def _bytes_of(data: bytes) -> _States:
    return np.frombuffer(data, np.uint8)
