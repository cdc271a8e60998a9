"""Finds the values under which the rows of a block are counted, for any field. No I/O.

A count needs less than a filter: one value for each line, but of any length. So a count by
``message`` gets a column although that field has no cells, and a count by ``level`` rarely reads
more than the outermost layers. Only lines with several values, such as an array, stay irregular.
"""

from collections.abc import Collection, Sequence

import numpy as np

from millstream_server.logs.columns.buffers import string_array, taken
from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.columns.lists import identical_to, objects_of
from millstream_server.logs.columns.origins import label_fields
from millstream_server.logs.columns.parsing.members.places import Place
from millstream_server.logs.columns.parsing.parsed_lines import (
    counted_field,
    has_cells,
)
from millstream_server.logs.columns.table import Cells, FieldTable
from millstream_server.logs.columns.text_column import TextColumn
from millstream_server.logs.line.fields import LineField
from millstream_server.logs.line.layers import MESSAGE
from millstream_server.search.derived_fields.fields import derived_field
from millstream_server.search.scan import selected_rows
from millstream_server.search.scan.filtering.field_texts import LineMessages, counted_messages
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
    return counted_messages(rows.lines)


def _exceptions(rows: SelectedRows) -> Cells:
    traces = LineMessages(rows.lines).traces
    return rows.lines.counted_cells(_EXCEPTION, [Place(traces.rows, traces.texts.tolist())])


def _keys(rows: SelectedRows) -> Cells:
    named = rows.lines.counted_cells(_KEY)
    keys = rows.block.keys
    if keys is None:
        return named
    keyed = np.arange(len(rows))
    if keys.is_null is not None:
        keyed = keyed[~keys.is_null[rows.rows]]
    texts = np.full(len(keyed), IRREGULAR, object)
    is_only_value = identical_to(named.distinct, None)[named.codes[keyed]]
    own = taken(string_array(keys), rows.rows[keyed[is_only_value]])
    texts[is_only_value] = objects_of(TextColumn.decoded(own).texts(), len(own))
    return named.replaced(keyed, Cells.of(texts.tolist()))


def _topics(rows: SelectedRows) -> Cells:
    return Cells(np.zeros(len(rows), np.uint8), [rows.context.topic])


#: The fields that are not only found by their names.
_READERS = {MESSAGE: _messages, _EXCEPTION: _exceptions, _KEY: _keys, "@topic": _topics}
