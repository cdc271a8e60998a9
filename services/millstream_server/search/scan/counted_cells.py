"""Finds the values under which the rows of a block are counted, for any field. No I/O.

Most rows count by the same cells that filters use. The table of occurrences supplies the others,
such as messages and long values. Only lines with several values, such as an array, stay irregular.
"""

from collections.abc import Collection, Sequence

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.derived_fields.fields import OWN_LEVEL
from millstream_server.logs.fields.levels import LEVEL
from millstream_server.logs.fields.names import KEY, TOPIC
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.counting.columns import has_occurrences, needs_occurrences
from millstream_server.search.scan.header_cells import header_cells
from millstream_server.search.scan.selected_rows import SelectedRows


def counted_table(
    rows: SelectedRows, names: Sequence[str], as_numbers: Collection[str]
) -> FieldTable:
    """Like ``SelectedRows.table``, but with the values of ``counted_cell``."""
    own_names = set(filter(has_occurrences, names))
    stored = rows.stored_table(names, as_numbers)
    if not any(needs_occurrences(name, stored.cells(name), as_numbers).any() for name in names):
        return stored
    unstored = own_names.difference(stored.columns)
    from_headers = {name: known for name in unstored if (known := header_cells(rows, name))}
    wanted = [name for name in names if name not in from_headers]
    needs_levels = LEVEL.name in wanted and stored.cells(LEVEL.name).irregular().all()
    if needs_levels:
        wanted = [OWN_LEVEL.name if name == LEVEL.name else name for name in wanted]
    table = rows.table(wanted, as_numbers)
    columns = dict(table.columns)
    if needs_levels:
        columns[LEVEL.name] = table.cells(OWN_LEVEL.name)
        own_names.remove(LEVEL.name)
    for name in own_names:
        if name in from_headers:
            cells, others = from_headers[name]
        else:
            cells = table.cells(name)
            others = np.flatnonzero(needs_occurrences(name, cells, as_numbers))
        if len(others):
            found = _counted_cells(rows.take(others), name)
            cells = found if len(others) == len(rows) else cells.replaced(others, found)
        columns[name] = cells
    return table._replace(columns=columns)


def _counted_cells(rows: SelectedRows, name: str) -> Cells:
    if name == TOPIC:
        return Cells(np.zeros(len(rows), np.uint8), [rows.context.topic])
    if len(rows) <= selected_rows.HANDFUL:
        return Cells(np.zeros(len(rows), np.uint8), [IRREGULAR])
    column = rows.lines.key_column(rows.keys) if name == KEY else rows.lines.column(name)
    return column.counted_cells
