"""A *cell* is everything that queries and counts can learn about one field of one line.

In the line ``{"status": 200}``, the cell of ``status`` is ``"200"``, and that of ``user`` is None.
In ``{"level": "err"}``, the cell of ``level`` needs the general form, because the line is counted
under ``ERROR`` but a query may also compare the text ``err``. An array of several values is
``IRREGULAR``: only the parser can decide about its line.
"""

from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol, TypeAlias

import msgspec

from millstream_server.logs.line.fields import LineField, ParsedLine, without_surrogates
from millstream_server.logs.line.levels import LEVELS, layer_rank, line_rank, rank_of

if TYPE_CHECKING:  # The broker parses queries, and must not import numpy.
    import numpy as np
    from numpy.typing import NDArray

Mask: TypeAlias = "NDArray[np.bool_]"

TEXT_LENGTH_MAX = 256
_TEXTS_MAX = 8


class CellReadings(msgspec.Struct, frozen=True, array_like=True):
    """A cell in its general form."""

    #: The value under which the line is counted. For a known level, this is its usual name.
    value: str | None
    #: The distinct results of ``LineField.texts``, sorted.
    texts: tuple[str, ...]
    exists: bool


class Irregular(Enum):
    """The type of ``IRREGULAR``."""

    IRREGULAR = 0


#: The line must be parsed, for example because the field is an array or a long text.
IRREGULAR: Final = Irregular.IRREGULAR
#: None stands for a missing field, and a text for a field with only this value.
Cell = str | None | CellReadings | Irregular


class MatchVerdict(NamedTuple):
    """The entries of a table that certainly match, and those that may. The latter include the
    former."""

    certain: Mask
    possible: Mask


class CellTable(Protocol):
    """Cells on which a query can be evaluated. An entry stands for one line, or for several."""

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the entries whose lines have an accepted cell."""

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any entry may match."""


def cell_of(field: LineField, line: ParsedLine) -> Cell:
    """Return the parser's results for a field."""
    if line.is_too_deep:  # A scan reports such a line when it parses it.
        return IRREGULAR
    rank = line_rank(line, field)[0] if field.is_level else None
    shown = field.shown_texts(line) if rank is None else [LEVELS[rank][0].upper()]
    texts = set(map(str, field.texts(line)))  # A Number is a subclass, which cannot be encoded.
    if len(shown) > 1 or len(texts) > _TEXTS_MAX or not all(map(fits_cell, texts)):
        return IRREGULAR
    # The rank of a cell is that of its value.
    if field.is_level and rank is None and shown and rank_of(shown[0]) is not None:
        return IRREGULAR
    value = str(shown[0]) if shown else None
    return as_cell(CellReadings(value, tuple(sorted(texts)), field.exists(line)))


def counted_cell(field: LineField, line: ParsedLine) -> Cell:
    """Return a cell with only the parts that counts and statistics read: the value, which may have
    any length, and whether a field without one exists."""
    if line.is_too_deep:
        return IRREGULAR
    rank = line_rank(line, field)[0] if field.is_level else None
    if rank is not None:
        return LEVELS[rank][0].upper()
    shown = field.shown_texts(line)
    if not shown:
        return CellReadings(None, (), True) if field.exists(line) else None
    # The statistics of a level use its label, which may be abbreviated.
    if len(shown) > 1 or (field.is_level and not fits_cell(shown[0])):
        return IRREGULAR
    return str(shown[0])


def stated_level(line: ParsedLine, depth_count: int) -> str | None:
    """Return the line's level if one of its first layers states it, other than a wrapper."""
    layers = [line.outermost] if depth_count == 1 else line.layers[:depth_count]
    for layer in layers:
        rank = None if layer is None or layer.format.is_wrapper else layer_rank(layer)
        if rank is not None:
            return LEVELS[rank][0].upper()
    return None


def main_value(field: LineField, line: ParsedLine) -> str | None:
    """Return one value for a field that may have several, unless a cell cannot hold it."""
    rank = line_rank(line, field)[0] if field.is_level else None
    if rank is not None:
        return LEVELS[rank][0].upper()
    texts = field.shown_texts(line)
    # A pair in a sentence does not override a header.
    in_headers = [text for text, _ in field.locate_in_envelope(line) if text in texts]
    text = next(iter(in_headers or texts), None)
    return str(text) if text is not None and fits_cell(text) else None


def fits_cell(text: str) -> bool:
    """True if a cell may have this text. A final line break is read differently in some lines."""
    return len(text) <= TEXT_LENGTH_MAX and text[-1:] != "\n" and without_surrogates(text) == text


def as_readings(cell: str | CellReadings | None) -> CellReadings:
    """Return the general form of a cell."""
    if cell is None:
        return CellReadings(None, (), False)
    return CellReadings(cell, (cell,), True) if isinstance(cell, str) else cell


def as_cell(readings: CellReadings) -> Cell:
    """Return the shortest form of a cell."""
    return readings.value if readings == as_readings(readings.value) else readings
