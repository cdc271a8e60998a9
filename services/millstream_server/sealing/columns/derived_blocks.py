"""Computes the cell blocks of the derived fields that sealing stores. No I/O.

A merge copies the blocks of full row groups, except for those with other rules. An erasure or a
trim derives all again. A search parses the lines instead if a row group has no block, if the block
has other rules or another ``PARSER_VERSION``, or if an extraction of the query supplies a source of
the field, such as ``path``.
"""

from collections.abc import Collection

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR
from millstream_server.logs.columns.table import Cells
from millstream_server.logs.derived_fields.derived_cells import table_of
from millstream_server.logs.derived_fields.fields import (
    DURATION,
    PATTERN,
    ROUTE,
    DerivedField,
    field_for,
)
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.sealing.columns.cell_blocks import encode_cells

#: Increase a field's version whenever its rules give any parsed line another value. Searches then
#: ignore its blocks of other versions, and rewrites replace them.
RULES_VERSIONS = {ROUTE: 1, DURATION: 2, PATTERN: 3}
#: The fields by their internal names. An extraction that affects a field gives it another name.
STORED_FIELDS = {
    field.name: field
    for field in (field_for(name, ()) for name in RULES_VERSIONS)
    if isinstance(field, DerivedField)
}
# A search parses fewer lines in about the time that the bulk parser needs to start.
_ROWS_MIN = 64
# The line parser completes up to this many irregular cells. Even one makes a search read the lines.
_SINGLE_LINES_MAX = 256
# If nearly every line has another long value, a block would store the lines a second time.
_LINE_BYTES_PER_BLOCK_BYTE = 25
_SMALL_BLOCK_BYTES = 4096


def derived_blocks(lines: ParsedLines, names: Collection[str] = RULES_VERSIONS) -> dict[str, bytes]:
    """Return the blocks of a row group that are worth storing, by the names of their fields."""
    rows = np.flatnonzero(~lines.is_unread)
    if len(rows) < _ROWS_MIN:
        return {}
    read = lines if len(rows) == len(lines) else ParsedLines(lines.raw.take(rows))
    fields = {name: field for name, field in STORED_FIELDS.items() if field.shown_name in names}
    table = table_of(read, list(fields))
    unknown = Cells(np.zeros(len(lines), np.intp), [IRREGULAR])
    bytes_max = max(_SMALL_BLOCK_BYTES, int(lines.raw.sizes.sum()) // _LINE_BYTES_PER_BLOCK_BYTE)
    blocks = {}
    for name, field in fields.items():
        block = encode_cells(unknown.replaced(rows, _completed(table.cells(name), field, read)))
        if len(block) <= bytes_max:
            blocks[field.shown_name] = block
    return blocks


def _completed(cells: Cells, field: DerivedField, lines: ParsedLines) -> Cells:
    rows = np.flatnonzero(cells.irregular())
    if not 0 < len(rows) <= _SINGLE_LINES_MAX:
        return cells
    texts = [field.first_text(lines.line(row)) for row in rows.tolist()]
    return cells.replaced(rows, Cells.of(texts))
