"""Keeps the members of an array's objects out of the columns. No I/O.

``{"items": {"sku": "tea", "price": 40}}`` and ``{"items": [{"sku": "tea"}, {"price": 40}]}`` have
the same cells, but only the first line adds 40 to a sum for tea. The second one must be parsed.
A tally block shows which fields lie in arrays, so only a row group without one needs this.
"""

from collections.abc import Sequence

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Booleans
from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.fields.extraction.locations import Position
from millstream_server.logs.fields.extraction.members import first_keys


def table_for_columns(lines: ParsedLines, names: Sequence[str], *, has_tallies: bool) -> FieldTable:
    """Like ``ParsedLines.table_to_store``, with irregular cells for such members."""
    table = lines.table_to_store(names)
    if has_tallies:
        return table
    columns = dict(table.columns)
    for name, cells in table.columns.items():
        if "." not in name or not (is_element := _rows_with_elements(lines, name)).any():
            continue
        parents = lines.table_to_store(first_keys(name)[:-1]).columns
        in_array = np.logical_or.reduce([_rows_with_elements(lines, each) for each in parents])
        rows = np.flatnonzero(is_element & in_array)
        columns[name] = cells.replaced(rows, Cells(np.zeros(len(rows), np.uint8), [IRREGULAR]))
    return table._replace(columns=columns)


def _rows_with_elements(lines: ParsedLines, name: str) -> Booleans:
    column = lines.column(name)
    return column.rows_with(column.where(lambda location, _: location.position is Position.ELEMENT))
