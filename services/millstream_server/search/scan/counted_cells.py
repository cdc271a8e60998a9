"""Finds the values under which the rows of a block are counted, for any field. No I/O.

A count needs less than a filter: one value for each line, but of any length. So a count by
``message`` gets a column although that field has no cells, and a count by ``level`` rarely reads
more than the outermost layers. Only lines with several values, such as an array, stay irregular.
"""

from collections.abc import Collection, Sequence

import numpy as np

from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.fields.bulk.origins import label_fields
from millstream_server.logs.fields.bulk.parsed_lines import (
    counted_field,
    has_cells,
)
from millstream_server.logs.fields.layers import MESSAGE
from millstream_server.logs.fields.line_field import LineField
from millstream_server.search.derived_fields.fields import derived_field
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.header_cells import counted_header_cells
from millstream_server.search.scan.selected_rows import SelectedRows

_KEY = "key"
_EXCEPTION = "exception"


def counted_table(
    rows: SelectedRows, names: Sequence[str], as_numbers: Collection[str]
) -> FieldTable:
    """Like ``SelectedRows.table``, but the cells may be those of ``counted_cell``."""
    stored = rows.stored_table(names, as_numbers)
    known = {*stored.columns, *label_fields(names), *filter(derived_field, names)}
    table = rows.table([name for name in names if name in known], as_numbers)
    if len(rows) <= selected_rows.HANDFUL:
        return table
    columns = dict(table.columns)
    for name in set(names) - known:
        if has_cells(name):
            columns[name] = _named(rows, name)
        elif name in _READERS:
            columns[name] = _READERS[name](rows)
    return table._replace(columns=columns)


def _named(rows: SelectedRows, name: str) -> Cells:
    cells = counted_header_cells(rows, LineField(name))
    if cells is not None:
        return cells
    return rows.table([counted_field(name)]).cells(counted_field(name))


def _messages(rows: SelectedRows) -> Cells:
    return rows.lines.column(MESSAGE).counted_cells


def _exceptions(rows: SelectedRows) -> Cells:
    return rows.lines.column(_EXCEPTION).counted_cells


def _keys(rows: SelectedRows) -> Cells:
    return rows.lines.key_column(rows.keys).counted_cells


def _topics(rows: SelectedRows) -> Cells:
    return Cells(np.zeros(len(rows), np.uint8), [rows.context.topic])


#: The fields that are not only found by their names.
_READERS = {MESSAGE: _messages, _EXCEPTION: _exceptions, _KEY: _keys, "@topic": _topics}
