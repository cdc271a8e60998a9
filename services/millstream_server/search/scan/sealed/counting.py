"""Counts whole row groups by their summaries or columns, without reading a line."""

from collections.abc import Iterator
from itertools import groupby

import numpy as np

from millstream.v1.search_service_pb2 import SearchCounting
from millstream_server.logs.columns.buffers import Numbers
from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.table import FieldTable
from millstream_server.logs.line.streams import PUSHED_FIELD
from millstream_server.sealing.columns.summaries import CountSummaries
from millstream_server.sealing.rows import schema
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counting.columns import (
    at_borders,
    count_rows,
    count_summaries,
)
from millstream_server.search.scan.counting.counter import GroupCounts
from millstream_server.search.scan.sealed.rows import is_in_offsets, is_in_times, within
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.source import Selection
from millstream_server.search.statistics.partial import plan_for

# Each read has a fixed cost, so the columns of several row groups are read together.
_GROUPS_PER_READ = 8
# The counts of one step must fit into a response, and the broker adds them on its event loop.
_LABELS_MAX = 10_000
_MEASURED_VALUES_MAX = 500_000

#: The last of some row groups, and their counts. None: the lines of this row group are needed.
Step = tuple[int, GroupCounts | None]


def fields_of(selection: Selection) -> set[str]:
    """Return the fields that a selection filters or counts by."""
    term = compiled(selection.filter).term
    names = {condition.field.name for condition in term.conditions()} if term else set()
    return names.union(() if selection.counting is None else selection.counting.fields)


def counted_table(segment: SearchedSegment, groups: list[int], selection: Selection) -> FieldTable:
    """Return the columns that a count needs. Only its statistics can do without cells."""
    assert selection.counting is not None
    plan = plan_for(*selection.counting.statistics)
    names = fields_of(selection)
    names.update(source.field.name for source in plan.inputs if source.is_distinct)
    return segment.fields(groups, names.union(plan.fields), as_numbers=set(plan.fields) - names)


def bucket_times(
    segment: SearchedSegment, groups: list[int], sort_ms: Numbers, selection: Selection
) -> Numbers | None:
    """Return a timestamp in the bucket of each row, or None if the lines must be parsed."""
    borders = selection.borders
    count = selection.counting
    if borders is None or count is None:
        return sort_ms
    may_move = borders.nanos or any(segment.groups[group].has_headers for group in groups)
    if not may_move or not at_borders(sort_ms, count).any():
        return sort_ms
    nanos = segment.loki_nanos(groups, borders.topic, borders.partition)
    return None if nanos is None else sort_ms - (nanos <= borders.nanos)


def fits(counts: GroupCounts, count: SearchCounting) -> bool:
    """True if the counts are few enough for one step of a scan."""
    inputs = len(plan_for(*count.statistics).inputs)
    if inputs and inputs * counts.total() > _MEASURED_VALUES_MAX:
        return False
    return len(counts) * max(1, len(count.fields) + inputs) <= _LABELS_MAX


class RowGroupCounter:
    """Counts for one scan."""

    def __init__(self, segment: SearchedSegment, selection: Selection) -> None:
        assert selection.counting is not None
        self._segment = segment
        self._selection = selection
        self._count = selection.counting
        self._term = compiled(selection.filter).term
        # If some row groups have lines that must be parsed, the next ones probably do too.
        self._columns_suffice = True

    def steps(self, groups: list[int]) -> Iterator[Step]:
        """Divide the row groups into steps, in the given order."""
        names = fields_of(self._selection).union([PUSHED_FIELD] if self._selection.borders else ())
        if (
            not groups
            or self._count.statistics
            or (summaries := self._segment.count_summaries(names)) is None
        ):
            yield from self._by_columns(groups)
            return
        counts, done = self._summarized(summaries, groups)
        for is_done, members in groupby(groups, done.__getitem__):
            run = list(members)
            if not is_done:
                yield from self._by_columns(run)
            elif len(run) == done.sum() and fits(counts, self._count):
                yield run[-1], counts
            else:
                yield from self._by_summaries(summaries, run)

    def _summarized(self, summaries: CountSummaries, groups: list[int]) -> tuple[GroupCounts, Mask]:
        stored = self._segment.groups
        selection = self._selection
        wanted = np.zeros(len(stored), bool)
        wanted[groups] = [is_in_offsets(stored[group], selection.offsets) for group in groups]
        return count_summaries(
            summaries, wanted, self._term, self._count, selection.times_ms, selection.borders
        )

    def _by_summaries(self, summaries: CountSummaries, run: list[int]) -> Iterator[Step]:
        counts = self._summarized(summaries, run)[0]
        if len(run) == 1 or fits(counts, self._count):
            yield run[-1], counts
        else:
            yield from self._by_summaries(summaries, run[: len(run) // 2])
            yield from self._by_summaries(summaries, run[len(run) // 2 :])

    def _by_columns(self, groups: list[int]) -> Iterator[Step]:
        for start in range(0, len(groups), _GROUPS_PER_READ):
            run = groups[start : start + _GROUPS_PER_READ]
            if self._columns_suffice and (counts := self._from_columns(sorted(run))) is not None:
                yield run[-1], counts
            else:
                self._columns_suffice = False
                yield from ((group, None) for group in run)

    def _from_columns(self, run: list[int]) -> GroupCounts | None:
        segment = self._segment
        offsets = self._selection.offsets
        times_ms = self._selection.times_ms
        stored = [segment.groups[group] for group in run]
        table = counted_table(segment, run, self._selection)
        sort_ms = None
        wanted = np.ones(table.row_count, bool)
        if not all(is_in_offsets(group, offsets) for group in stored):
            wanted &= within(segment.numbers(run, schema.OFFSET), offsets)
        if self._count.interval_ms or not all(is_in_times(group, times_ms) for group in stored):
            sort_ms = segment.numbers(run, schema.SORT_TIME)
            wanted &= within(sort_ms, times_ms)
            sort_ms = bucket_times(segment, run, sort_ms, self._selection)
            if sort_ms is None:
                return None
        counts, left = count_rows(table, wanted, sort_ms, self._term, self._count)
        return counts if fits(counts, self._count) and not left.any() else None
