"""Slices, joins and measures rows, and divides a stream of them into row groups."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import Numbers, numbers_of, strings_of
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.schema import Rows

# A batch stores about two numbers for each record, and for each header.
_ITEM_BYTES = 8
# A record counts as at least this large, which limits the rows of a group.
_RECORD_BYTES_MIN = 32
# With their headers, the records of a row group are at most this many times its target size. This
# limits the memory that rebuilding their batches takes.
_HEADER_GROWTH_MAX = 3


def sliced(rows: Rows, start: int, end: int | None = None) -> Rows:
    """Return a view of some rows."""
    return {name: column[start:end] for name, column in rows.items()}


def between(rows: Rows, start_offset: int, end_offset: int) -> Rows:
    """Return a view of the rows in a range of offsets."""
    return sliced(rows, *_row_bounds(rows, start_offset, end_offset))


def _row_bounds(rows: Rows, start_offset: int, end_offset: int) -> tuple[int, int]:
    start, end = numbers_of(rows[schema.OFFSET]).searchsorted((start_offset, end_offset)).tolist()
    return start, end


def concatenated(parts: Sequence[Rows]) -> Rows:
    """Copy rows into new arrays, whose buffers hold no other rows."""
    return {name: pa.concat_arrays([part[name] for part in parts]) for name in parts[0]}


class RecordRows(NamedTuple):
    """Records whose headers are held once for each source of lines, instead of in every row."""

    #: The columns ``schema.WITHOUT_HEADERS``.
    columns: Rows
    headers: HeaderSets

    @classmethod
    def of(cls, rows: Rows) -> "RecordRows":
        """Return the records that have these columns of ``schema.RECORDS``."""
        columns = {name: rows[name] for name in schema.WITHOUT_HEADERS}
        return cls(columns, HeaderSets.from_arrow(rows[schema.HEADERS]))

    @classmethod
    def concatenated(cls, parts: Sequence["RecordRows"]) -> "RecordRows":
        """Copy records into new arrays, which hold nothing of other records."""
        columns = concatenated([part.columns for part in parts])
        return cls(columns, HeaderSets.concatenated([part.headers for part in parts]))

    def sliced(self, start: int, end: int | None = None) -> "RecordRows":
        """Return a view of some records."""
        return RecordRows(sliced(self.columns, start, end), self.headers.take(slice(start, end)))

    def between(self, start_offset: int, end_offset: int) -> "RecordRows":
        """Return a view of the records in a range of offsets."""
        return self.sliced(*_row_bounds(self.columns, start_offset, end_offset))

    def sizes(self) -> Numbers:
        """Estimate the size of each record in an uncompressed batch."""
        sizes: Numbers = self._sizes_without_headers() + self.headers.sizes(_ITEM_BYTES)
        return np.maximum(sizes, _RECORD_BYTES_MIN)

    def weights(self) -> Numbers:
        """Return the bytes that each record counts towards the size of its row group. Labels are
        often as long as their lines but take almost no space, so usual headers do not count."""
        sizes = np.maximum(self._sizes_without_headers(), _RECORD_BYTES_MIN)
        weights: Numbers = np.maximum(sizes, self.sizes() // _HEADER_GROWTH_MAX)
        return weights

    def _sizes_without_headers(self) -> Numbers:
        keys = strings_of(self.columns[schema.KEY])
        values = strings_of(self.columns[schema.VALUE])
        sizes: Numbers = np.diff(keys.bounds.astype(np.int64) + values.bounds) + _ITEM_BYTES
        return sizes


def is_full(weight_bytes: int, group_bytes: int) -> bool:
    """Return True if a row group is too near the target size to be worth merging with others."""
    return 3 * weight_bytes >= group_bytes


class RowGrouper:
    """Forms row groups of a target weight. It holds back half a group, so that the last group is
    not small unless it is the only one. With a target of 4 MiB, 9 MiB become groups of 4 and 5."""

    def __init__(self, group_bytes: int) -> None:
        self._group_bytes = group_bytes
        self._parts: list[tuple[RecordRows, Numbers]] = []
        self.pending_bytes = 0

    def add(self, records: RecordRows) -> Iterator[RecordRows]:
        """Add records, and yield the groups that are complete."""
        weights = records.weights()
        if len(weights):
            self._parts.append((records, weights))
            self.pending_bytes += int(weights.sum())
        while 2 * self.pending_bytes >= 3 * self._group_bytes:
            yield self._take(self._group_bytes)

    def finish(self) -> Iterator[RecordRows]:
        """Yield the pending records as a group, if there are any."""
        if self._parts:
            yield self._take(self.pending_bytes)

    def _take(self, weight_bytes: int) -> RecordRows:
        taken = []
        rest_bytes = self.pending_bytes - weight_bytes
        while self.pending_bytes > rest_bytes:
            records, weights = self._parts.pop(0)
            count = int(weights.cumsum().searchsorted(self.pending_bytes - rest_bytes)) + 1
            taken.append(records.sliced(0, count))
            self.pending_bytes -= int(weights[:count].sum())
            if count < len(weights):
                self._parts.insert(0, (records.sliced(count), weights[count:]))
        return RecordRows.concatenated(taken)
