"""Reads the records of a scan from a sealed segment.

Each step is more expensive than the one before, and sees only what that one could not decide: the
manifest's offsets and times, the summaries, the bitmaps, the field columns, and the needles.
"""

from collections.abc import Callable, Iterator
from functools import partial

from millstream_server.search.scan.column_counts import count_rows
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counts import Groups
from millstream_server.search.scan.sealed.counting import (
    GroupCounter,
    bucket_times,
    counted_table,
    fields_of,
    fits,
)
from millstream_server.search.scan.sealed.rows import (
    GroupRows,
    is_in_offsets,
    is_in_times,
    within,
)
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.source import Block, Decode, Selection


class SealedSource:
    """A ``RecordSource`` whose blocks are the row groups that overlap a chunk and a time range. A
    block also covers the offsets up to the next block. There may be no blocks."""

    def __init__(self, segment: SearchedSegment, offsets: range, times_ms: range) -> None:
        self._segment = segment
        self._offsets = offsets
        self._times_ms = times_ms
        numbers = list(segment.groups_in(offsets.start, offsets.stop))
        #: The row group of each block.
        self.numbers = self._overlapping(numbers, offsets, times_ms)
        self._groups = [segment.groups[number] for number in self.numbers]
        inner = [group.first_offset for group in self._groups[1:]]
        self._borders = [offsets.start, *inner, offsets.stop]
        self.block_count = len(self._groups)
        self._current: GroupRows | None = None

    def offsets(self, indexes: range) -> range:
        """Return the offsets of some blocks."""
        return range(self._borders[indexes.start], self._borders[indexes.stop])

    def size_bytes(self, indexes: range) -> int:
        """Return the uncompressed size of some row groups."""
        return sum(self._groups[index].size_bytes for index in indexes)

    def blocks(self, selection: Selection) -> Iterator[tuple[int, Decode]]:
        """Yield the row groups that the index does not rule out. Row groups that are counted
        together are yielded as the last of them."""
        numbers = self._possible(selection)
        index_of = self.numbers.index
        if selection.counting is None:
            for number in numbers:
                yield index_of(number), partial(self._filtered, number, selection)
            return
        for number, counts in GroupCounter(self._segment, selection).steps(numbers):
            if counts is None:
                yield index_of(number), partial(self._partly_counted, number, selection)
            else:
                yield index_of(number), partial(_counted, counts)

    def bound_ms(
        self, indexes: range, offsets: range, *, backwards: bool, is_late: Callable[[], bool]
    ) -> int | None:
        """Return the first timestamp of some row groups."""
        times_ms: list[int] = []
        for index in indexes:
            group = self._groups[index]
            if is_in_offsets(group, offsets):
                times_ms += group.min_sort_ms, group.max_sort_ms
            elif group.first_offset < offsets.stop and offsets.start < group.next_offset:
                rows = self._rows(self.numbers[index])
                if len(sort_ms := rows.sort_ms[within(rows.offsets, offsets)]):
                    times_ms += int(sort_ms.min()), int(sort_ms.max())
        return (max if backwards else min)(times_ms, default=None)

    def has_known_match(self, selection: Selection) -> bool:
        """True if the field columns show that a selected row matches."""
        term, fields = compiled(selection.query)[0], fields_of(selection)
        if term is None or not self._segment.columns_for(fields):
            return False
        for number in self._possible(selection):
            certain = term.decide(self._segment.fields([number], fields)).certain
            if certain.any():
                certain = certain & self._rows(number).selected(
                    selection.offsets, selection.times_ms
                )
                if certain.any():
                    return True
        return False

    def _overlapping(self, numbers: list[int], offsets: range, times_ms: range) -> list[int]:
        return [
            number
            for number in numbers
            if (group := self._segment.groups[number]).first_offset < offsets.stop
            and group.next_offset > offsets.start
            and group.min_sort_ms < times_ms.stop
            and group.max_sort_ms >= times_ms.start
        ]

    def _possible(self, selection: Selection) -> list[int]:
        """Begin a pass over the row groups that may match, and return them in its order."""
        numbers = self._overlapping(self.numbers, selection.offsets, selection.times_ms)
        numbers = self._segment.may_match(selection.query, numbers)
        numbers = numbers[:: -1 if selection.backwards else 1]
        self._segment.read_ahead.expect(numbers)
        return numbers

    def _rows(self, number: int, *, stops_early: bool = False) -> GroupRows:
        if self._current is None or self._current.number != number:
            # A row group that is scanned only in part is usually needed again soon.
            group = self._segment.groups[number]
            is_whole = is_in_offsets(group, self._offsets) and is_in_times(group, self._times_ms)
            self._current = GroupRows(self._segment, number, cached=stops_early or not is_whole)
        return self._current

    def _filtered(self, number: int, selection: Selection) -> Block:
        segment, rows = self._segment, self._rows(number, stops_early=not selection.query)
        term, prefilter = compiled(selection.query)
        wanted, is_decided = rows.selected(selection.offsets, selection.times_ms), True
        if selection.needs_nanos and segment.has_current_parser:
            wanted &= segment.record_nanos([number]) != 0
        if term is not None:
            certain, possible = term.decide(segment.fields([number], fields_of(selection)))
            wanted &= possible
            is_decided = not (wanted & ~certain).any()
        needles = None if is_decided else prefilter
        candidates = rows.candidates(wanted, needles, backwards=selection.backwards)
        return Block(len(wanted), candidates, is_decided=is_decided)

    def _partly_counted(self, number: int, selection: Selection) -> Block:
        rows, count = self._rows(number), selection.counting
        assert count is not None
        term, prefilter = compiled(selection.query)
        table = counted_table(self._segment, [number], selection)
        wanted = rows.selected(selection.offsets, selection.times_ms)
        sort_ms = None
        if count.interval_ms:
            sort_ms = bucket_times(self._segment, [number], rows.sort_ms, selection)
            if sort_ms is None:
                return self._filtered(number, selection)
        counts, left = count_rows(table, wanted, sort_ms, term, count)
        if not fits(counts, count):
            return self._filtered(number, selection)

        def count_others(offsets: range) -> Groups:
            if offsets == selection.offsets:
                return counts
            return count_rows(table, wanted & within(rows.offsets, offsets), sort_ms, term, count)[
                0
            ]

        candidates = rows.candidates(left, prefilter, backwards=selection.backwards)
        return Block(len(wanted), candidates, count_others)


def _counted(counts: Groups) -> Block:
    """Return a block without candidates, within which a scan therefore cannot stop."""
    return Block(0, iter(()), lambda _: counts)
