"""Summaries of a row group, which let a search skip it or count it without reading its rows.

A summary is MessagePack. It names its fields, so it stays valid in a file with other columns.

The *value summary* lists the distinct cells of each field that has few. If ``service`` is only ever
``shop``, a search for ``service=mail`` skips the row group. The *count summary* has the number of
rows for each period, level and service, which is all that a histogram of errors needs. From format
4 on, it also has the bytes of these rows, for ``millstream usage``.
"""

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from itertools import chain

import msgspec
import numpy as np

from millstream_server.logs.columns.cells import IRREGULAR, Cell, CellReadings, MatchVerdict
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows

LAYOUT_VERSION = 1

_VALUES_MAX = 64
_FIELD_BYTES_MAX = 1024
_COUNTED_FIELDS = ("level", "service")
# The first length that gives few enough counts applies.
_PERIODS_MS = (30_000, 60_000, 300_000, 900_000, 3_600_000, 86_400_000, 1 << 62)
_COUNTS_MAX = 1024
# The shortest period serves the histogram of an hour, and must not enlarge that of a month much.
_FINEST_COUNTS_MAX = 256
_COUNTS_BYTES_MAX = 8192


class _CountSummary(msgspec.Struct, array_like=True, omit_defaults=True):
    #: The combinations of cells of ``_COUNTED_FIELDS``.
    combinations: list[tuple[Cell, ...]]
    #: The smallest and the largest timestamp in each period.
    first_ms: list[int]
    last_ms: list[int]
    #: For each count, the index of its period and of its combination.
    period_indexes: list[int]
    combination_indexes: list[int]
    counts: list[int]
    #: For each count, the total size of its values.
    value_bytes: list[int] | None = None


_encode = msgspec.msgpack.Encoder().encode
_decode_counts = msgspec.msgpack.Decoder(_CountSummary).decode
_decode_fields = msgspec.msgpack.Decoder(dict[str, msgspec.Raw]).decode
_decode_cells = msgspec.msgpack.Decoder(list[Cell]).decode


def summarize_values(table: FieldTable) -> bytes:
    """Return the distinct cells of each field that has few."""
    fields = {}
    for field, (codes, distinct) in sorted(table.columns.items()):
        used = np.flatnonzero(np.bincount(codes)).tolist()
        if 0 < len(used) <= _VALUES_MAX:
            data = _encode(sorted({distinct[code] for code in used}, key=_encode))
            if len(data) <= _FIELD_BYTES_MAX:
                fields[field] = msgspec.Raw(data)
    return _encode(fields)


def summarize_counts(table: FieldTable, sort_ms: Integers, sizes: Integers) -> bytes:
    """Return the number of rows by period, level and service. If that is too large, the periods
    become longer, and then the service and the level become irregular. ``sizes`` are those of the
    values."""
    fields = list(_COUNTED_FIELDS)
    while True:
        kept = FieldTable(table.row_count, {field: table.cells(field) for field in fields})
        codes, combinations = _combinations(kept)
        for period_ms in _PERIODS_MS:
            if data := _encoded_counts(codes, combinations, sort_ms, sizes, period_ms):
                return data
        fields.pop()


def _combinations(table: FieldTable) -> tuple[Integers, list[tuple[Cell, ...]]]:
    """Return a code for each row, and their cells. Sorting makes summaries compress together."""
    columns = [table.cells(field) for field in _COUNTED_FIELDS]
    groups, rows = group_rows(table.row_count, [cells.codes for cells in columns])
    found = list(zip(*(cells.at(rows) for cells in columns), strict=True))
    codes = {cells: code for code, cells in enumerate(sorted(set(found), key=_encode))}
    return np.array([codes[cells] for cells in found], np.intp).take(groups), list(codes)


def _encoded_counts(
    codes: Integers,
    combinations: list[tuple[Cell, ...]],
    sort_ms: Integers,
    sizes: Integers,
    period_ms: int,
) -> bytes | None:
    periods, period_rows = group_rows(len(codes), [sort_ms // period_ms])
    groups, rows = group_rows(len(codes), [periods, codes])
    if len(rows) > _COUNTS_MAX or (period_ms == _PERIODS_MS[0] and len(rows) > _FINEST_COUNTS_MAX):
        return None
    first_ms = sort_ms[period_rows]
    last_ms = sort_ms[period_rows]
    np.minimum.at(first_ms, periods, sort_ms)
    np.maximum.at(last_ms, periods, sort_ms)
    arrays = (first_ms, last_ms, periods[rows], codes[rows], np.bincount(groups))
    summary = _CountSummary(combinations, *(array.tolist() for array in arrays))
    if len(_encode(summary)) > _COUNTS_BYTES_MAX:
        return None
    summary.value_bytes = np.bincount(groups, sizes).astype(np.int64).tolist()
    return _encode(summary)


class ValueSummaries:
    """A ``CellTable`` with an entry for each row group, which is certain if all its rows match."""

    def __init__(self, sections: Sequence[bytes]) -> None:
        self._sections = sections
        # The cells of all row groups, and the position at which each row group begins.
        self._columns: dict[str, tuple[Cells, Integers]] = {}

    @cached_property
    def _groups(self) -> list[dict[str, msgspec.Raw]]:
        return list(map(_decode_fields, self._sections))

    def test(self, field: str, accepts: Callable[[CellReadings], bool]) -> MatchVerdict:
        """Return the row groups in which all cells are accepted, and those in which any may be."""
        if field not in self._columns:
            if not any(field in group for group in self._groups):
                return self.undecided()
            lists: list[list[Cell]] = [
                _decode_cells(group[field]) if field in group else [IRREGULAR]
                for group in self._groups
            ]
            self._columns[field] = Cells.of(list(chain(*lists))), _starts(map(len, lists))
        cells, starts = self._columns[field]
        certain, possible = cells.test(accepts)
        return MatchVerdict(
            np.logical_and.reduceat(certain, starts), np.logical_or.reduceat(possible, starts)
        )

    def undecided(self) -> MatchVerdict:
        """Return the verdict that any row group may match."""
        return FieldTable(len(self._sections), {}).undecided()

    def events(self) -> MatchVerdict:
        """Return the verdict that any row group may have events."""
        return self.undecided()


class CountSummaries:
    """The counts of some row groups. Each array has an element for each row of ``table``."""

    def __init__(self, sections: Sequence[bytes]) -> None:
        groups = list(map(_decode_counts, sections))
        self.row_groups = np.repeat(np.arange(len(groups)), [len(each.counts) for each in groups])
        self.counts = _joined(each.counts for each in groups)
        #: The total size of the counted values, or -1 if the summary lacks it.
        self.value_bytes = _joined(each.value_bytes or [-1] * len(each.counts) for each in groups)
        periods = _joined(each.period_indexes for each in groups)
        periods += _starts(len(each.first_ms) for each in groups)[self.row_groups]
        #: The timestamps of the counted lines lie between these two, inclusive.
        self.first_ms = _joined(each.first_ms for each in groups)[periods]
        self.last_ms = _joined(each.last_ms for each in groups)[periods]
        combinations = _joined(each.combination_indexes for each in groups)
        combinations += _starts(len(each.combinations) for each in groups)[self.row_groups]
        columns = {}
        for index, field in enumerate(_COUNTED_FIELDS):
            cells = Cells.of([row[index] for each in groups for row in each.combinations])
            columns[field] = Cells(cells.codes[combinations], cells.distinct)
        self.table = FieldTable(len(self.counts), columns)


def _joined(lists: Iterable[list[int]]) -> Integers:
    return np.fromiter(chain.from_iterable(lists), np.int64)


def _starts(lengths: Iterable[int]) -> Integers:
    return np.cumsum([0, *lengths])[:-1]
