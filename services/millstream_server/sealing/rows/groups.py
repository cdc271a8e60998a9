"""Slices, joins and measures rows, and divides a stream of them into row groups."""

from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import Numbers, headers_of, numbers_of, strings_of
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.schema import Rows

# A batch stores about two numbers for each record, and for each header.
_ITEM_BYTES = 8
# A record counts as at least this large, which limits the rows of a group.
_RECORD_BYTES_MIN = 32


def sliced(rows: Rows, start: int, end: int | None = None) -> Rows:
    """Return a view of some rows."""
    return {name: column[start:end] for name, column in rows.items()}


def between(rows: Rows, start_offset: int, end_offset: int) -> Rows:
    """Return a view of the rows in a range of offsets."""
    start, end = numbers_of(rows[schema.OFFSET]).searchsorted((start_offset, end_offset)).tolist()
    return sliced(rows, start, end)


def concatenated(parts: Sequence[Rows]) -> Rows:
    """Copy rows into new arrays, whose buffers hold no other rows."""
    return {name: pa.concat_arrays([part[name] for part in parts]) for name in parts[0]}


def record_sizes(rows: Rows) -> Numbers:
    """Estimate the size of each record in an uncompressed batch."""
    bounds, names, values = headers_of(rows[schema.HEADERS])
    ends = _ITEM_BYTES * bounds.astype(np.int64) + names.bounds[bounds] + values.bounds[bounds]
    ends += strings_of(rows[schema.KEY]).bounds + strings_of(rows[schema.VALUE]).bounds
    sizes: Numbers = np.maximum(np.diff(ends) + _ITEM_BYTES, _RECORD_BYTES_MIN)
    return sizes


def is_full(size_bytes: int, group_bytes: int) -> bool:
    """Return True if a row group is too near the target size to be worth merging with others."""
    return 3 * size_bytes >= group_bytes


class RowGrouper:
    """Forms row groups of a target size. It holds back half a group, so that the last group is
    not small unless it is the only one. With a target of 4 MiB, 9 MiB become groups of 4 and 5."""

    def __init__(self, group_bytes: int) -> None:
        self._group_bytes = group_bytes
        self._parts: list[tuple[Rows, Numbers]] = []
        self.pending_bytes = 0

    def add(self, rows: Rows) -> Iterator[Rows]:
        """Add rows, and yield the groups that are complete."""
        sizes = record_sizes(rows)
        if len(sizes):
            self._parts.append((rows, sizes))
            self.pending_bytes += int(sizes.sum())
        while 2 * self.pending_bytes >= 3 * self._group_bytes:
            yield self._take(self._group_bytes)

    def finish(self) -> Iterator[Rows]:
        """Yield the pending rows as a group, if there are any."""
        if self._parts:
            yield self._take(self.pending_bytes)

    def _take(self, size_bytes: int) -> Rows:
        taken = []
        rest_bytes = self.pending_bytes - size_bytes
        while self.pending_bytes > rest_bytes:
            rows, sizes = self._parts.pop(0)
            count = int(sizes.cumsum().searchsorted(self.pending_bytes - rest_bytes)) + 1
            taken.append(sliced(rows, 0, count))
            self.pending_bytes -= int(sizes[:count].sum())
            if count < len(sizes):
                self._parts.insert(0, (sliced(rows, count), sizes[count:]))
        return concatenated(taken)
