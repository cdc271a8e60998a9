"""A *cell* is everything that queries and counts can learn about one field of one line.

In the line ``{"status": 200}``, the cell of ``status`` is ``"200"``, and that of ``user`` is None.
In ``{"level": "err"}``, the cell of ``level`` needs the general form, because the line is counted
under ``ERROR`` but a query may also compare the text ``err``. An array of several values is
``IRREGULAR``: only the parser can decide about its line.
"""

from collections.abc import Callable
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol

import msgspec

from millstream_server.logs.formats.text import without_surrogates

if TYPE_CHECKING:  # The broker parses queries, and must not import numpy.
    import numpy as np
    from numpy.typing import NDArray

    type Booleans = NDArray[np.bool_]
else:
    Booleans = object

TEXT_LENGTH_MAX = 256


class CellReadings(msgspec.Struct, frozen=True, array_like=True):
    """A cell in its general form."""

    #: The line's own value. For a known level, this is its usual name.
    value: str | None
    #: The distinct results of ``LineValues.texts`` with the mentions, sorted.
    texts: tuple[str, ...]
    #: The result of ``field=*``. A cell is irregular if that depends on the mentions.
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

    certain: Booleans
    possible: Booleans


class CellTable(Protocol):
    """Cells on which a query can be evaluated. An entry stands for one line, or for several."""

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the entries whose lines have an accepted cell."""

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any entry may match."""

    def events(self) -> MatchVerdict:
        """Return the entries that have only events, and those that may have any."""


def fits_cell(text: str) -> bool:
    """True if a cell may have this text. One with a final line break has a second reading."""
    return len(text) <= TEXT_LENGTH_MAX and text[-1:] != "\n" and without_surrogates(text) == text


def as_readings(cell: str | CellReadings | None) -> CellReadings:
    """Return the general form of a cell."""
    if cell is None:
        return CellReadings(None, (), False)
    return CellReadings(cell, (cell,), True) if isinstance(cell, str) else cell


def as_cell(readings: CellReadings) -> Cell:
    """Return the shortest form of a cell."""
    return readings.value if readings == as_readings(readings.value) else readings
