"""Counts the values of derived fields for a list of fields."""

from collections import Counter
from collections.abc import Callable, Collection
from copy import copy

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.cells import IRREGULAR, Booleans, as_readings
from millstream_server.logs.derived_fields.derived_cells import table_of
from millstream_server.logs.derived_fields.fields import SIZE_FIELD, DerivedField
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.search.scan.counting.exact_cells import needs_exact_label, with_exact_labels
from millstream_server.search.terms.values import exact


def derived_values(
    lines: ParsedLines,
    fields: Collection[DerivedField],
    read_keys: Callable[[], pa.Array],
    is_exact: Booleans | None,
) -> dict[str, Counter[str]]:
    """Return the number of lines with each value, for those fields that any line has. The
    values in the rows of ``is_exact`` are results of ``exact``."""
    parsed_fields = [field for field in fields if field is not SIZE_FIELD]
    table = table_of(lines, [field.name for field in parsed_fields])
    found = {}
    if SIZE_FIELD in fields and len(lines):
        found[SIZE_FIELD.shown_name] = Counter(map(str, lines.written.raw.sizes.tolist()))
    for field in parsed_fields:
        column = table.cells(field.name)
        if is_exact is not None:
            column = with_exact_labels(column, needs_exact_label(column, is_exact, ~is_exact))
        cells = Counter(column.at(np.arange(len(lines))))
        counts: Counter[str] = Counter()
        if irregular := np.flatnonzero(column.irregular()).tolist():
            keys = read_keys()
            for row in irregular:
                line = copy(lines.line(row))
                line.key = keys[row].as_py()
                texts = filter(None, set(field.read(line).own_texts))
                is_marked = is_exact is not None and is_exact[row]
                counts.update(map(exact, texts) if is_marked else texts)
        for cell, count in cells.items():
            if cell is not IRREGULAR and (value := as_readings(cell).value):
                counts[value] += count
        if counts:
            found[field.shown_name] = counts
    return found
