"""Divides a cell into a value of its column's type, and a *note* that has the rest.

Most cells need no note. A note does not repeat the value, so that many rows have the same note.

For example, a column of floats stores ``1.50`` as 1.5 with the note ``{"decimals": 2}``, and
``n/a`` as null with the note ``{"text": "n/a"}``.
"""

import re
from collections.abc import Collection, Iterator
from itertools import repeat

import msgspec

from millstream_server.logs.columns.cells import (
    IRREGULAR,
    Cell,
    CellReadings,
    as_cell,
    as_readings,
)
from millstream_server.sealing.columns.schema import Kind

Value = str | int | float | None
INTEGER = re.compile(r"0|-?[1-9][0-9]{0,17}")
FLOAT = re.compile(r"-?(?:0|[1-9][0-9]{0,17})(?:\.([0-9]{1,30}))?(?:[eE][-+]?[0-9]{1,2})?")


class Note(msgspec.Struct, frozen=True, omit_defaults=True):
    """The differences between a cell and its stored value."""

    #: Also set beside ``suffix``, for the readers that ignore it.
    irregular: bool = False
    #: The cell's value, if the stored value does not give its spelling.
    text: str | None = None
    #: The number of decimals, if they end with a zero.
    decimals: int | None = None
    #: Other texts that queries compare.
    also: tuple[str, ...] = ()
    #: The line does not spell the value, as with the level of an HTTP status.
    derived: bool = False
    #: The result of ``field=*``, if it does not follow from having a value.
    exists: bool | None = None
    #: Queries also compare the value with this punctuation after it.
    suffix: str = ""


NO_NOTE = Note()
IRREGULAR_NOTE = Note(irregular=True)


def kind_of(text: str) -> Kind:
    """Return the narrowest type of column for a value."""
    return "integer" if INTEGER.fullmatch(text) else "float" if FLOAT.fullmatch(text) else "text"


def split_cell(cell: Cell, kind: Kind) -> tuple[Value, Note]:
    """Return the stored form of a cell."""
    if isinstance(cell, str):
        if kind == "integer":
            return (int(cell), NO_NOTE) if INTEGER.fullmatch(cell) else (None, Note(text=cell))
        return (cell, NO_NOTE) if kind == "text" else _split_float(cell)
    if cell is None:
        return None, NO_NOTE
    if cell is IRREGULAR:
        return None, IRREGULAR_NOTE
    has_value = cell.value is not None
    # JSON's null is the text "null" for queries, but is a null for SQL.
    is_null = cell.value == "null" and not cell.exists
    value, note = (None, Note(text="null")) if is_null else split_cell(cell.value, kind)
    return value, msgspec.structs.replace(
        note,
        also=tuple(text for text in cell.texts if text != cell.value),
        derived=has_value and cell.value not in cell.texts,
        exists=None if cell.exists == has_value else cell.exists,
    )


def joined_cell(value: Value, note: Note) -> Cell:
    """Reverse ``split_cell``."""
    if note.irregular:
        return IRREGULAR
    plain = as_readings(_spelled(value, note.decimals) if note.text is None else note.text)
    texts = note.also if note.derived else tuple(sorted(plain.texts + note.also))
    exists = plain.exists if note.exists is None else note.exists
    return as_cell(CellReadings(plain.value, texts, exists))


def spellings(values: Collection[Value]) -> Iterator[str]:
    """Return the texts of stored values that have one type and no note."""
    texts = map(str, values)
    are_floats = isinstance(next(iter(values), None), float)
    return map(str.removesuffix, texts, repeat(".0")) if are_floats else texts


def _spelled(value: Value, decimals: int | None = None) -> str | None:
    if value is None:
        return None
    return next(spellings([value])) if decimals is None else f"{value:.{decimals}f}"


def _split_float(text: str) -> tuple[Value, Note]:
    found = FLOAT.fullmatch(text)
    if not found:
        return None, Note(text=text)
    number = float(text) or 0.0  # A dictionary may not keep -0.0 and 0.0 apart.
    if _spelled(number) == text:
        return number, NO_NOTE
    decimals = len(found[1] or "")
    if _spelled(number, decimals) == text:
        return number, Note(decimals=decimals)
    return number, Note(text=text)
