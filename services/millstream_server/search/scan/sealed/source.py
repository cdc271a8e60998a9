"""Reads the records of a scan from a sealed segment.

Each step is more expensive than the one before, and sees only what that one could not decide: the
manifest's offsets and times, the summaries, the bitmaps, the field columns, and the prefilter.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import groupby

from millstream_server.search.scan.column_block import ColumnBlock
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counting.columns import count_rows
from millstream_server.search.scan.counting.counter import GroupCounts
from millstream_server.search.scan.sealed.column_blocks import SealedBlock
from millstream_server.search.scan.sealed.counting import (
    RowGroupCounter,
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
from millstream_server.search.scan.source import Block, Decode, OnUndecodable, Selection

# A scan cannot stop while it lists streams, so these limits keep each step short.
_LISTED_GROUPS_PER_STEP = 64
_PARSED_PER_STEP = 1024


class SealedRecordSource:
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
        """Yield the row groups that the index does not rule out. Row groups that are counted or
        listed together are yielded as the last of them."""
        numbers = self._possible(selection)
        index_of = self.numbers.index
        if selection.stream_sink is not None:
            for start in range(0, len(numbers), _LISTED_GROUPS_PER_STEP):
                step = numbers[start : start + _LISTED_GROUPS_PER_STEP]
                for _, run in groupby(step, self._is_whole):
                    yield from self._listed(list(run), selection)
            return
        if selection.counting is None:
            for number in numbers:
                yield index_of(number), partial(self._filtered, number, selection)
            return
        for number, counts in RowGroupCounter(self._segment, selection).steps(numbers):
            if counts is None:
                yield index_of(number), partial(self._partly_counted, number, selection)
            else:
                yield index_of(number), partial(_counted, counts)

    def column_blocks(
        self, selection: Selection, topic: str, names: Sequence[str], on_undecodable: OnUndecodable
    ) -> Iterator[tuple[int, ColumnBlock]]:
        """Yield the row groups, the last first. The manifest lists the undecodable batches."""
        self._segment.read_ahead.expect(self.numbers[::-1])
        for index in reversed(range(self.block_count)):
            yield index, SealedBlock(self._segment, self.numbers[index], selection, topic, names)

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
                sort_ms = rows.sort_ms[within(rows.offsets, offsets)]
                if len(sort_ms):
                    times_ms += int(sort_ms.min()), int(sort_ms.max())
        return (max if backwards else min)(times_ms, default=None)

    def has_known_match(self, selection: Selection) -> bool:
        """True if the field columns show that a selected row matches."""
        term = compiled(selection.filter).term
        fields = fields_of(selection)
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
        numbers = self._segment.may_match(selection.filter, numbers)
        numbers = numbers[:: -1 if selection.backwards else 1]
        self._segment.read_ahead.expect(numbers)
        return numbers

    def _is_whole(self, number: int) -> bool:
        group = self._segment.groups[number]
        return is_in_offsets(group, self._offsets) and is_in_times(group, self._times_ms)

    def _rows(self, number: int, *, stops_early: bool = False) -> GroupRows:
        if self._current is None or self._current.number != number:
            # A row group that is scanned only in part is usually needed again soon.
            cached = stops_early or not self._is_whole(number)
            self._current = GroupRows(self._segment, number, cached=cached)
        return self._current

    def _filtered(self, number: int, selection: Selection) -> Block:
        segment = self._segment
        rows = self._rows(number, stops_early=not selection.filter.text)
        term, prefilter = compiled(selection.filter)
        wanted = rows.selected(selection.offsets, selection.times_ms)
        is_decided = True
        if selection.needs_nanos and segment.has_current_parser:
            wanted &= segment.record_nanos([number]) != 0
        if term is not None:
            certain, possible = term.decide(segment.fields([number], fields_of(selection)))
            wanted &= possible
            is_decided = not (wanted & ~certain).any()
        candidates = rows.candidates(
            wanted, None if is_decided else prefilter, backwards=selection.backwards
        )
        return Block(len(wanted), candidates, is_decided=is_decided)

    def _listed(self, run: list[int], selection: Selection) -> Iterator[tuple[int, Decode]]:
        """List the streams of some row groups. A whole row group needs only its summary. Columns
        serve the borders of a time range, and files without stream summaries."""
        if self._is_whole(run[0]) and self._list_summaries(run, selection):
            yield self.numbers.index(run[-1]), lambda: None
        elif len(run) == 1:
            yield self.numbers.index(run[0]), partial(self._list_columns, run[0], selection)
        else:
            yield from self._listed(run[: len(run) // 2], selection)
            yield from self._listed(run[len(run) // 2 :], selection)

    def _list_summaries(self, run: list[int], selection: Selection) -> bool:
        assert selection.stream_sink is not None
        summaries = self._segment.stream_summaries()
        if summaries is None:
            return False
        streams, unknown = summaries.of(run)
        return not unknown and selection.stream_sink(streams, ())

    def _list_columns(self, number: int, selection: Selection) -> Block | None:
        assert selection.stream_sink is not None
        rows = self._rows(number)
        streams, left = self._segment.streams(number, rows.selected(self._offsets, self._times_ms))
        if left.sum() <= _PARSED_PER_STEP:
            candidates = rows.candidates(left, None, backwards=False)
            if selection.stream_sink(streams, [fields for _, _, _, _, fields in candidates]):
                return None
        return self._filtered(number, selection)

    def _partly_counted(self, number: int, selection: Selection) -> Block:
        rows = self._rows(number)
        count = selection.counting
        assert count is not None
        term, prefilter = compiled(selection.filter)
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

        def count_others(offsets: range) -> GroupCounts:
            if offsets == selection.offsets:
                return counts
            scanned = wanted & within(rows.offsets, offsets)
            scanned_counts, _ = count_rows(table, scanned, sort_ms, term, count)
            return scanned_counts

        candidates = rows.candidates(left, prefilter, backwards=selection.backwards)
        return Block(len(wanted), candidates, count_others)


def _counted(counts: GroupCounts) -> Block:
    """Return a block without candidates, within which a scan therefore cannot stop."""
    return Block(0, iter(()), lambda _: counts)
