"""Reduces the values of a field in a line to a cell."""

from millstream_server.logs.columns.cells import IRREGULAR, Cell, CellReadings, as_cell, fits_cell
from millstream_server.logs.fields.own_values.counted_texts import counted_texts
from millstream_server.logs.fields.own_values.values import LineValues

_TEXTS_MAX = 8


def cell_of(values: LineValues) -> Cell:
    """Return the cell for queries and counts."""
    own = values.own_texts
    # A JsonNumber is a subclass of str, which cannot be encoded.
    texts = set(map(str, values.texts(with_mentions=True)))
    exists = values.exists(with_mentions=True)
    if len(own) > 1 or len(texts) > _TEXTS_MAX or not all(map(fits_cell, texts)):
        return IRREGULAR
    if exists != values.exists(with_mentions=False):
        return IRREGULAR
    return as_cell(CellReadings(str(own[0]) if own else None, tuple(sorted(texts)), exists))


def counted_cell(values: LineValues) -> Cell:
    """Return a cell with only the parts that counts and statistics read: the own value, which may
    have any length, and whether a field without one is an object."""
    own = counted_texts(values)
    if not own:
        return CellReadings(None, (), True) if values.exists(with_mentions=False) else None
    return IRREGULAR if len(own) > 1 else str(own[0])


def main_cell(values: LineValues) -> Cell:
    """Return one value for a field that may have several, unless a cell cannot hold it."""
    text = values.main_text
    return str(text) if text is not None and fits_cell(text) else None
