"""The rows of one row group. Each column is read when a scan first needs it."""

from collections.abc import Iterator
from functools import cached_property
from itertools import islice, repeat

import numpy as np

from millstream_server.logs.columns.buffers import (
    Headers,
    Numbers,
    Strings,
    headers_of,
    numbers_of,
    strings_of,
)
from millstream_server.logs.columns.cells import Mask
from millstream_server.sealing.format.manifest import RowGroup
from millstream_server.sealing.rows import schema
from millstream_server.search.scan.prefilter.literals import CASE_BIT, Prefilter
from millstream_server.search.scan.sealed.read_ahead import HIT_NUMBERS
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.source import Candidate

# The prefilter passes over its data several times, so that data should fit in the cache.
_SLICE_BYTES = 1024 * 1024
# A scan may stop at any row, so rows are decoded in lists of this many.
_DECODED_TOGETHER = 256
# Parsing a line takes as long as searching about this many lines for literals.
_ROWS_PER_PARSE = 100


def is_in_offsets(group: RowGroup, offsets: range) -> bool:
    """True if all rows of a row group are at these offsets."""
    return offsets.start <= group.first_offset and group.next_offset <= offsets.stop


def is_in_times(group: RowGroup, times_ms: range) -> bool:
    """True if all rows of a row group sort within this time range."""
    return times_ms.start <= group.min_sort_ms and group.max_sort_ms < times_ms.stop


def within(numbers: Numbers, wanted: range) -> Mask:
    """Return which numbers lie in a range."""
    return (numbers >= wanted.start) & (numbers < wanted.stop)


class GroupRows:
    """A row group. With ``cached``, later scans need not decompress it again."""

    def __init__(self, segment: SearchedSegment, number: int, *, cached: bool) -> None:
        self.number = number
        self._segment = segment
        self._group = segment.groups[number]
        self._is_cached = cached

    @cached_property
    def offsets(self) -> Numbers:
        """The offset of each row."""
        group = self._group
        if group.next_offset - group.first_offset == group.row_count:
            return np.arange(group.first_offset, group.next_offset)
        return self._segment.numbers([self.number], schema.OFFSET)

    @property
    def sort_ms(self) -> Numbers:
        """The timestamp by which each row sorts."""
        return self._numbers[0]

    def selected(self, offsets: range, times_ms: range) -> Mask:
        """Return the rows at some offsets and in a time range."""
        rows = np.ones(self._group.row_count, bool)
        if not is_in_offsets(self._group, offsets):
            rows &= within(self.offsets, offsets)
        if not is_in_times(self._group, times_ms):
            rows &= within(self.sort_ms, times_ms)
        return rows

    def candidates(
        self, wanted: Mask, prefilter: Prefilter | None, *, backwards: bool
    ) -> Iterator[Candidate]:
        """Yield the wanted rows, except some of those that the prefilter excludes."""
        group = self._group
        direction = -1 if backwards else 1
        step = 1 + group.row_count // max(1, round(group.size_bytes / _SLICE_BYTES))
        for start in range(0, group.row_count, step)[::direction]:
            rows: Numbers = start + wanted[start : start + step].nonzero()[0]
            if prefilter and len(rows) and len(rows) * _ROWS_PER_PARSE > rows[-1] - rows[0]:
                found = self._with_literals(prefilter, rows[0], rows[-1] + 1)
                rows = rows if found is None else found[wanted[found]]
            for at in range(0, len(rows), _DECODED_TOGETHER):
                yield from self._decoded(rows[::direction][at : at + _DECODED_TOGETHER])

    def values(self, rows: Numbers) -> list[bytes | None]:
        """Return the values of some rows."""
        return _items(self._contents[1], rows)

    @cached_property
    def _numbers(self) -> list[Numbers]:
        columns = self._segment.read([self.number], HIT_NUMBERS, cached=self._is_cached)
        return [numbers_of(columns[name]) for name in HIT_NUMBERS]

    @cached_property
    def _contents(self) -> tuple[Strings | None, Strings, Headers | None]:
        group = self._group
        is_used = {
            schema.KEY: group.has_keys,
            schema.VALUE: True,
            schema.HEADERS: group.has_headers,
        }
        names = [name for name in is_used if is_used[name]]
        columns = self._segment.read([self.number], names, cached=self._is_cached)
        return (
            strings_of(columns[schema.KEY]) if group.has_keys else None,
            strings_of(columns[schema.VALUE]),
            headers_of(columns[schema.HEADERS]) if group.has_headers else None,
        )

    def _with_literals(self, prefilter: Prefilter, start: int, end: int) -> Numbers | None:
        """Return the rows of a range in which a literal begins, or None if any row may match."""
        keys, values, headers = self._contents
        parts = [(part.data, part.bounds[start : end + 1]) for part in (values, keys) if part]
        if headers:
            items = headers.bounds[start : end + 1]
            parts += [(part.data, part.bounds[items]) for part in (headers.names, headers.values)]
        pieces = [data[bounds[0] : bounds[-1]] for data, bounds in parts]
        # The prefilter may choose other literals in each call, so it must see all parts at once.
        joined = b"".join(pieces) if pieces[1:] else pieces[0].cast("B")
        caseless = None
        if not self._segment.may_have_escapes(self.number):
            caseless = (np.frombuffer(joined, np.uint8) | CASE_BIT).data
        found = prefilter.positions_in(joined, caseless)
        if found is None:
            return None
        positions = np.array(found, np.int64)
        has_literal = np.zeros(end - start, bool)
        for (_, bounds), piece in zip(parts, pieces, strict=True) if found else ():
            inside = positions[within(positions, range(len(piece)))] + bounds[0]
            has_literal[bounds.searchsorted(inside, "right") - 1] = True
            positions -= len(piece)
        return start + has_literal.nonzero()[0]

    def _decoded(self, rows: Numbers) -> Iterator[Candidate]:
        keys, values, headers = self._contents
        sort_ms, times_ms, epochs = (column[rows].tolist() for column in self._numbers)
        fields = zip(
            repeat(0),
            repeat(0),
            _items(keys, rows) if keys else repeat(None),
            _items(values, rows),
            _headers(headers, rows) if headers else repeat(()),
        )
        return zip(sort_ms, times_ms, self.offsets[rows].tolist(), epochs, fields, strict=True)


def _items(strings: Strings, indexes: Numbers) -> list[bytes | None]:
    bounds, data, is_null = strings
    places = zip(bounds[indexes].tolist(), bounds[indexes + 1].tolist(), strict=True)
    items: list[bytes | None] = [data[start:end].tobytes() for start, end in places]
    if is_null is not None:
        for position in np.flatnonzero(is_null[indexes]).tolist():
            items[position] = None
    return items


def _are_equal(headers: Headers, start: int, end: int) -> bool:
    """True if a range of rows certainly has the same headers, as the lines of one file do."""
    items = headers.bounds[start : end + 1]
    first = items[0]
    last = items[-1]
    count = items[1] - items[0]
    if not count or (np.diff(items) != count).any():
        return False
    for bounds, data, is_null in (headers.names, headers.values):
        sizes = np.diff(bounds[first : last + 1])
        repeated = data[bounds[first] : bounds[first + count]].tobytes()
        if (
            (is_null is not None and is_null[first:last].any())
            or (sizes[count:] != sizes[:-count]).any()
            or data[bounds[first] : bounds[last]].tobytes() != repeated * int(end - start)
        ):
            return False
    return True


def _headers(headers: Headers, rows: Numbers) -> list[list[tuple[str, bytes | None]]]:
    if len(rows) > 1 and _are_equal(headers, rows.min(), rows.max() + 1):
        return _headers(headers, rows[:1]) * len(rows)
    ends = headers.bounds[rows + 1]
    counts = ends - headers.bounds[rows]
    indexes = np.repeat(ends - counts.cumsum(), counts) + np.arange(counts.sum())
    names = [(name or b"").decode("utf-8", "replace") for name in _items(headers.names, indexes)]
    pairs = zip(names, _items(headers.values, indexes), strict=True)
    return [list(islice(pairs, count)) for count in counts.tolist()]
