"""Columns of cells in memory. A condition is evaluated once for each distinct cell.

A column is dictionary-encoded. For example, the levels INFO, INFO, ERROR are the codes
``[0, 0, 1]`` and two distinct cells, so ``level>=error`` is evaluated twice, even for many rows.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import chain, compress, count, repeat
from operator import attrgetter, is_
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.columns.cells import (
    IRREGULAR,
    Booleans,
    Cell,
    CellReadings,
    MatchVerdict,
    as_readings,
)
from millstream_server.logs.columns.text_column import accepted_texts
from millstream_server.logs.columns.text_tests import CellTest

Integers = NDArray[np.integer[Any]]
Floats = NDArray[np.float64]
# Up to this many comparisons are faster than a lookup for each row.
_COMPARISONS_MAX = 8
_BULK_CELLS_MIN = 64


class Cells(NamedTuple):
    """The cells of one field."""

    #: For each row, an index in ``distinct``.
    codes: Integers
    #: May include cells that no row has.
    distinct: Sequence[Cell]

    @classmethod
    def of(cls, cells: Sequence[Cell]) -> "Cells":
        """Return the column that has these cells in its rows."""
        codes: dict[Cell, int] = defaultdict(count().__next__)
        numbers = np.fromiter(map(codes.__getitem__, cells), np.intp, len(cells))
        return cls(numbers, list(codes))

    def at(self, rows: Integers) -> list[Cell]:
        """Return the cells of some rows."""
        return list(map(self.distinct.__getitem__, self.codes[rows].tolist()))

    def replaced(self, rows: Integers, others: "Cells") -> "Cells":
        """Return a column in which some rows have the cells of a shorter column."""
        both = Cells.of([*self.distinct, *others.distinct])
        codes = both.codes.take(self.codes)
        codes[rows] = both.codes[len(self.distinct) :].take(others.codes)
        return Cells(codes, both.distinct)

    def irregular(self) -> Booleans:
        """Return the rows whose lines must be parsed."""
        return self._rows_with(_identical(self.distinct, IRREGULAR))

    def missing(self) -> Booleans:
        """Return the rows that lack the field."""
        return self._rows_with(_identical(self.distinct, None))

    def test(self, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the rows with an accepted cell."""
        if isinstance(accepts, CellTest) and len(self.distinct) >= _BULK_CELLS_MIN:
            is_accepted = _accepted_cells(self.distinct, accepts)
        else:
            is_accepted = np.array(
                [cell is not IRREGULAR and accepts(as_readings(cell)) for cell in self.distinct],
                bool,
            )
        certain = self._rows_with(is_accepted)
        possible = certain | self.irregular()
        if isinstance(accepts, CellTest) and not accepts.with_mentions and is_accepted.any():
            certain &= ~self._rows_with(self._unproven(is_accepted, accepts))
        return MatchVerdict(certain, possible)

    def _unproven(self, is_accepted: Booleans, test: CellTest) -> Booleans:
        """Return the accepted distinct cells whose own value the test does not accept."""
        is_unproven = is_accepted & _identical(list(map(type, self.distinct)), CellReadings)
        if is_unproven.any():
            values = list(map(attrgetter("value"), compress(self.distinct, is_unproven.tolist())))
            is_own = accepted_texts(test.text_test, [value or "" for value in values])
            is_unproven[np.flatnonzero(is_unproven)] = ~is_own | _identical(values, None)
        return is_unproven

    def _rows_with(self, is_chosen: Booleans) -> Booleans:
        if np.count_nonzero(is_chosen) > _COMPARISONS_MAX:
            return is_chosen.take(self.codes)
        rows = np.zeros(len(self.codes), bool)
        for code in np.flatnonzero(is_chosen).tolist():
            rows |= self.codes == code
        return rows


def _accepted_cells(cells: Sequence[Cell], test: CellTest) -> Booleans:
    """Test the texts of many cells in one call of the test's kernel."""
    is_missing = _identical(cells, None)
    is_general = _identical(list(map(type, cells)), CellReadings)
    is_plain = ~(is_missing | is_general | _identical(cells, IRREGULAR))
    texts: list[Any] = list(compress(cells, is_plain.tolist()))
    general = list(compress(cells, is_general.tolist()))
    owners = np.flatnonzero(is_general)
    if test.is_for_value:
        values = list(map(attrgetter("value"), general))
        texts += map({None: ""}.get, values, values)
    else:
        readings = list(map(attrgetter("texts"), general))
        texts += chain.from_iterable(readings)
        owners = owners.repeat(np.fromiter(map(len, readings), np.intp, len(readings)))
    owners = np.append(np.flatnonzero(is_plain), owners)
    is_accepted = is_missing & test(as_readings(None))
    is_accepted[owners[accepted_texts(test.text_test, texts)]] = True
    return is_accepted


def _identical(items: Sequence[object], wanted: object) -> Booleans:
    return np.frombuffer(bytearray(map(is_, items, repeat(wanted))), bool)


class FieldTable(NamedTuple):
    """A ``CellTable`` with a column for some fields."""

    row_count: int
    columns: Mapping[str, Cells]
    #: For these fields, a row has either a number here, or NaN and its cell in ``columns``.
    numbers: Mapping[str, Floats] = {}
    #: The rows that are events, if that is known.
    is_event: Booleans | None = None

    def with_events(self, is_event: Booleans | None) -> "FieldTable":
        """Return a table that knows its events. Here, None stands for no row."""
        return self._replace(
            is_event=np.zeros(self.row_count, bool) if is_event is None else is_event
        )

    def cells(self, field: str) -> Cells:
        """Return the cells of any field. Without a column, they are all irregular."""
        return self.columns.get(field) or Cells(np.zeros(self.row_count, np.uint8), [IRREGULAR])

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the rows with an accepted cell."""
        return self.cells(field).test(accepts)

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any row may match."""
        return MatchVerdict(np.zeros(self.row_count, bool), np.ones(self.row_count, bool))

    def events(self) -> MatchVerdict:
        """Return the rows that are events, and those that may be."""
        if self.is_event is None:
            return self.undecided()
        return MatchVerdict(self.is_event, self.is_event)


def group_rows(row_count: int, columns: Sequence[Integers]) -> tuple[Integers, Integers]:
    """Group the rows that are equal in all columns. Returns the group of each row, and a row of
    each group. The groups are numbered in the order of their values."""
    keys: Integers = np.zeros(row_count, np.int64)
    if not row_count:
        return keys, keys
    # Sorting is needed only if an array with an element for each possible key would be too large.
    key_count = 1
    dense_max = 2 * row_count + 4096
    for column in columns:
        # On short arrays, these calls take a fifth of the time of `min` and `max`.
        low = int(column.item(column.argmin()))
        size = int(column.item(column.argmax())) - low + 1
        if size == 1:
            continue
        if size > dense_max:
            codes, size = _ranks(column)
        else:
            codes = column - low if low else column
        if key_count > 1:
            keys *= size
        keys += codes
        key_count *= size
        if key_count > dense_max:
            keys, key_count = _ranks(keys)
    if key_count == 1:
        return keys, np.array([row_count - 1])
    by_key = np.zeros(key_count, np.intp)
    by_key[keys] = np.arange(1, row_count + 1)
    used = by_key.nonzero()[0]
    examples = by_key.take(used) - 1
    if len(used) == key_count:
        return keys, examples
    by_key[used] = np.arange(len(used))
    return by_key.take(keys), examples


def _ranks(numbers: Integers) -> tuple[Integers, int]:
    distinct, ranks = np.unique(numbers, return_inverse=True)
    return ranks, len(distinct)


def occurrence_numbers(keys: Integers) -> Integers:
    """Return how many equal keys precede each key. Equal keys must be adjacent."""
    indexes = np.arange(len(keys))
    is_first = np.ones(len(keys), bool)
    is_first[1:] = keys[1:] != keys[:-1]
    return indexes - np.maximum.accumulate(indexes * is_first)
