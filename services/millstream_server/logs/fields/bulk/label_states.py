"""Finds the lines in which the cell of a field is also a label of LogQL's ``| json``.

A label comes from a member of the outermost object, whether or not that is the line's own value. If
the member has any role, it is among the texts of the cell, so a cell with one text is the label.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.lists import identical_to
from millstream_server.logs.columns.table import FieldTable, Integers
from millstream_server.logs.fields.bulk.members.flat import MISSING
from millstream_server.logs.fields.bulk.members.label_members import (
    LabelMember,
    label_members,
    may_have_too_many_labels,
)
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.locations import FieldLocation, Role, Source
from millstream_server.logs.fields.loki.streams import sanitized

# Sealed files store these numbers.
# The kinds of rows. Only the line shows what `| json` does with an unusual row, such as an object
# that is indented, repeats a key, or is rearranged by its format.
OBJECT, TEXT, UNUSUAL = range(3)
# The states of a label in an object. The first also applies if both the cell and the label are
# missing, so that optional members add no shapes.
IN_CELL, ABSENT, IN_LINE = range(3)
# Every query reads these labels, and a member could supply them.
_ERROR_LABELS = ("__error__", "__error_details__")
NO_FIELD = ""
_TEXT_STARTS = bytes(range(ord("!"), ord("~") + 1)).replace(b"{", b"")
# Each member that is examined may cost a pass over the objects.
_MEMBERS_MAX = 256

States = NDArray[np.uint8]


def row_kinds(lines: ParsedLines) -> States:
    """Return the kind of each row."""
    is_object = np.zeros(len(lines), bool)
    for group in filter(lines.layers.is_written, lines.layers.outermost):
        is_object[group.rows] = True
    is_object &= ~may_have_too_many_labels(lines.raw.values, is_object)
    kinds = np.full(len(lines), UNUSUAL, np.uint8)
    kinds[lines.raw.starting_with(_TEXT_STARTS) | (lines.raw.sizes == 0)] = TEXT
    kinds[is_object] = OBJECT
    return kinds


class LabelStates:
    """Compares the labels of the plain objects among some lines with their cells."""

    def __init__(self, table: FieldTable, lines: ParsedLines, is_object: Booleans) -> None:
        self._table = table
        self._lines = lines
        self._is_object = is_object

    def of_all(self) -> dict[str, tuple[str, States]]:
        """Return the field and the states of each label that a column may have."""
        fields = dict.fromkeys(_ERROR_LABELS, NO_FIELD)
        own_paths = defaultdict(set)
        for field in self._table.columns:
            paths = {each.path for each in self._lines.column(field).locations if _is_member(each)}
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
    ) -> States:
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
                is_in_line |= has_label & ~self._has_text(field, path)
            else:
                is_in_line[rows[~identical_to(holders.values(path[-1]), MISSING)]] = True
        states = np.full(len(self._lines), IN_CELL, np.uint8)
        is_absent = self._is_object & ~is_in_cell
        if field != NO_FIELD and is_absent.any():
            states[is_absent & ~self._table.cells(field).missing()] = ABSENT
        states[is_in_line & self._is_object] = IN_LINE
        return states

    def _has_text(self, field: str, path: tuple[str, ...]) -> Booleans:
        """Return the lines whose cell has their member at a path. One alias may hide another."""

        def is_compared(location: FieldLocation, role: Role | None) -> bool:
            return role is not None and _is_member(location) and location.path == path

        column = self._lines.column(field)
        return column.rows_with(column.where(is_compared))


def _is_member(location: FieldLocation) -> bool:
    return location.source is Source.LAYER and location.depth == 0
