"""Counts whole row groups by their summaries, without reading a column."""

from collections.abc import Iterator
from itertools import groupby
from typing import NamedTuple

import numpy as np

from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.fields.loki.streams import PUSHED_FIELD
from millstream_server.sealing.columns.summaries import CountSummaries
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.counting.columns import (
    count_summaries,
    has_summarized_statistics,
)
from millstream_server.search.scan.counting.counter import GroupCounts
from millstream_server.search.scan.record_block import fields_named_by
from millstream_server.search.scan.sealed.block import is_in_offsets
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.source import Selection

# The counts of one step must fit into a response, and the broker adds them on its event loop.
_LABELS_MAX = 10_000


class CountedRun(NamedTuple):
    """Row groups that follow one another in a scan."""

    numbers: list[int]
    #: None if the summaries do not suffice.
    counts: GroupCounts | None


class SummaryCounter:
    """Counts for one scan."""

    def __init__(self, segment: SearchedSegment, selection: Selection) -> None:
        assert selection.counting is not None
        self._segment = segment
        self._selection = selection
        self._count = selection.counting
        self._term = compiled(selection.filter).term

    def runs(self, numbers: list[int]) -> Iterator[CountedRun]:
        """Divide row groups into runs, in the given order."""
        if not numbers:
            return
        names = {*fields_named_by(self._term), *self._count.fields}
        if self._selection.borders:
            names.add(PUSHED_FIELD)
        unaffected = self._segment.unaffected(self._selection.filter)
        summaries = (
            self._segment.count_summaries(names, unaffected)
            if has_summarized_statistics(self._count)
            else None
        )
        if summaries is None:
            yield CountedRun(numbers, None)
            return
        counts, done = self._summarized(summaries, numbers)
        for is_done, members in groupby(numbers, done.__getitem__):
            run = list(members)
            if not is_done:
                yield CountedRun(run, None)
            elif len(run) == done.sum() and self._fits(counts):
                yield CountedRun(run, counts)
            else:
                yield from self._halved(summaries, run)

    def _summarized(
        self, summaries: CountSummaries, numbers: list[int]
    ) -> tuple[GroupCounts, Booleans]:
        groups = self._segment.groups
        selection = self._selection
        wanted = np.zeros(len(groups), bool)
        wanted[numbers] = [
            is_in_offsets(groups[number], selection.offsets) and not self._groups_events(number)
            for number in numbers
        ]
        return count_summaries(
            summaries, wanted, self._term, self._count, selection.times_ms, selection.borders
        )

    def _groups_events(self, number: int) -> bool:
        """Events are grouped in their exact letter case, and summaries are counted like logs."""
        segment = self._segment
        return bool(self._count.fields) and (
            segment.parsers.reads_events or bool(segment.schemas.note(number).decoded_values)
        )

    def _halved(self, summaries: CountSummaries, run: list[int]) -> Iterator[CountedRun]:
        counts, _ = self._summarized(summaries, run)
        if len(run) == 1 or self._fits(counts):
            yield CountedRun(run, counts)
        else:
            yield from self._halved(summaries, run[: len(run) // 2])
            yield from self._halved(summaries, run[len(run) // 2 :])

    def _fits(self, counts: GroupCounts) -> bool:
        return len(counts) * max(1, len(self._count.fields)) <= _LABELS_MAX
