"""Limits the parsing of the collectors that read every matching line."""

import numpy as np

from millstream_server.logs.columns.table import Cells
from millstream_server.search.scan.selected_rows import HANDFUL, SelectedRows


def portion_of(rows: SelectedRows, rows_max: int, bytes_max: int) -> SelectedRows:
    """Return the nearest rows within both limits, but at least one row."""
    rows = rows.nearest(rows_max)
    bounds = rows.block.value_strings.bounds
    sizes = bounds[rows.rows + 1] - bounds[rows.rows]
    totals = np.cumsum(sizes[::-1] if rows.context.backwards else sizes)
    return rows.nearest(max(1, int(totals.searchsorted(bytes_max, "right"))))


def stored_cells(rows: SelectedRows, name: str) -> Cells | None:
    """Return the stored cells of a field, unless more than a handful of them are irregular."""
    cells = rows.stored_table([name]).cells(name)
    return cells if cells.irregular().sum() <= min(HANDFUL, len(rows) // 2) else None
