"""Counts the lines and bytes of each stream.

The counts are kept as a matrix of integers, whose columns are called *entries*. An entry has the
codes of an origin and of each derived label, followed by two amounts: lines and bytes. For example,
the entries ``(0, ..., 1, 80)`` and ``(0, ..., 1, 120)`` merge into ``(0, ..., 2, 200)``.
"""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans, Cell
from millstream_server.logs.columns.table import Cells, FieldTable, Integers, group_rows
from millstream_server.logs.fields.bulk.origins import LineOrigin, RowOrigins, with_labels
from millstream_server.logs.fields.loki.streams import DERIVED_FROM, Labels, label_field

#: The fields of the labels that a line can have without a push.
DERIVED_FIELDS = [label_field(name) for name in DERIVED_FROM]
# An entry ends with a number of lines and their size.
_AMOUNTS = 2
#: The numbers in an entry.
ENTRY_LENGTH = 1 + len(DERIVED_FIELDS) + _AMOUNTS


class StreamCount(NamedTuple):
    """Some lines of a stream. A list may have several entries with the same labels."""

    #: All labels except ``topic``.
    labels: Labels
    lines: int
    #: The size of the records' values.
    size_bytes: int


def count_streams(
    table: FieldTable, origins: RowOrigins, sizes: Integers, wanted: Booleans
) -> tuple[list[StreamCount], Booleans]:
    """Count the wanted rows, given their standard fields. Also returns the rows that were left
    out because their lines must be parsed."""
    columns = derived_columns(table, origins)
    left = wanted & np.any([cells.irregular() for cells in columns], axis=0)
    entries = row_entries(origins, columns, sizes)[:, wanted & ~left]
    return listed(merged(entries), origins.distinct, [cells.distinct for cells in columns]), left


def derived_columns(table: FieldTable, origins: RowOrigins) -> list[Cells]:
    """Return the cells of ``DERIVED_FIELDS``."""
    return list(map(with_labels(table, DERIVED_FIELDS, origins.cells).cells, DERIVED_FIELDS))


def row_entries(origins: RowOrigins, columns: Sequence[Cells], sizes: Integers) -> Integers:
    """Return a matrix with an entry for each line."""
    codes = [cells.codes for cells in columns]
    return np.array([origins.codes, *codes, np.ones_like(sizes), sizes], np.int64)


def merged(entries: Integers) -> Integers:
    """Add up the entries that have the same codes."""
    codes = entries[:-_AMOUNTS]
    groups, examples = group_rows(entries.shape[1], list(codes))
    totals = [np.bincount(groups, amounts) for amounts in entries[-_AMOUNTS:]]
    return np.array([*codes[:, examples], *totals], np.int64)


def listed(
    entries: Integers, origins: Sequence[LineOrigin], values: Sequence[Sequence[Cell]]
) -> list[StreamCount]:
    """Decode entries, given what their codes stand for."""
    counts = []
    for origin, *codes, lines, size_bytes in entries.T.tolist():
        labels = dict(origins[origin].labels or ())
        for name, cells, code in zip(DERIVED_FROM, values, codes, strict=True):
            cell = cells[code]
            if isinstance(cell, str):
                labels[name] = cell
        counts.append(StreamCount(labels, lines, size_bytes))
    return counts
