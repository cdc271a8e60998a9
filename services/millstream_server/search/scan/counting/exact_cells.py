"""Applies ``counted_label`` to the cells of many lines. No I/O."""

from collections.abc import Sequence
from itertools import compress, count
from operator import itemgetter, ne

import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Booleans, Cell, CellReadings
from millstream_server.logs.columns.table import Cells
from millstream_server.logs.fields.own_values.value_groups import group_texts
from millstream_server.logs.fields.parsing.numbers import without_zero_sign
from millstream_server.search.scan.counting.bulk import other_notations
from millstream_server.search.terms.values import EMPTY_TEXT, EXACT_MARK, exact

# The first characters of the values for which ``event_label`` has rules of its own.
_SPECIAL_STARTS = {"", "null", "-0.0"}
_start_of = itemgetter(slice(4))


def values_in(cells: Sequence[Cell]) -> list[str]:
    """Return the own value of each cell, or an empty text."""
    return [
        cell if isinstance(cell, str) else (type(cell) is CellReadings and cell.value) or ""
        for cell in cells
    ]


def needs_exact_label(cells: Cells, is_exact: Booleans | None, is_number: Booleans) -> Booleans:
    """Return the rows whose label may need the mark of ``exact``. ``is_exact`` has the rows with
    exact values. ``is_number`` must be right for the values in ``other_notations``."""
    values = values_in(cells.distinct)
    always = other_notations(values)
    if EXACT_MARK in "".join(values):
        always += [code for code, text in enumerate(values) if text.startswith(EXACT_MARK)]
    is_marked = np.isin(cells.codes, always) if always else np.zeros(len(is_number), bool)
    if is_exact is not None:
        folded = list(compress(count(), map(ne, values, group_texts(values))))
        is_marked |= is_exact & np.isin(cells.codes, folded)
    return is_marked & ~is_number


def with_exact_labels(cells: Cells, is_marked: Booleans) -> Cells:
    """Replace the values of some rows with the results of ``exact``."""
    rows = np.flatnonzero(is_marked)
    if not len(rows):
        return cells
    used, codes = np.unique(cells.codes[rows], return_inverse=True)
    values = values_in([cells.distinct[code] for code in used.tolist()])
    return cells.replaced(rows, Cells(codes, list(map(exact, values))))


def with_event_labels(cells: Cells, is_event: Booleans) -> Cells:
    """Given the result of ``with_exact_labels``, apply the further rules of ``event_label``."""
    replaced: dict[int, Cell] = {}
    values = values_in(cells.distinct)
    for code in compress(count(), map(_SPECIAL_STARTS.__contains__, map(_start_of, values))):
        cell, value = cells.distinct[code], values[code]
        if value == "null":
            # The statistics of columns take the text for null, so they must not receive it.
            replaced[code] = None if type(cell) is CellReadings and not cell.exists else IRREGULAR
        elif value != without_zero_sign(value):  # A text would have the mark of ``exact``.
            replaced[code] = without_zero_sign(value)
        elif (cell.value if type(cell) is CellReadings else cell) == "":
            replaced[code] = EMPTY_TEXT
    if not replaced:
        return cells
    rows = np.flatnonzero(is_event & np.isin(cells.codes, list(replaced)))
    codes = np.searchsorted(list(replaced), cells.codes[rows])
    return cells.replaced(rows, Cells(codes, list(replaced.values())))
