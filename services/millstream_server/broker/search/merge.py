"""Decides which spans to scan next, and sorts their hits by time. No I/O.

Timestamps within a partition are not ordered, so every span has a *bound*: none of its records
sorts before that timestamp. A hit is returned once it sorts before the bounds of all spans that
have not been scanned. The time index provides upper bounds, so a search for the newest hits reads
little. It provides no lower bounds, so a search for the oldest hits first visits every span of its
time range.

If the waiting hits exceed their memory limit, the last ones are dropped. Their span then has an
exact bound, and is scanned again when its turn comes.
"""

import heapq
import math
from collections.abc import Sequence
from itertools import count
from typing import NamedTuple

from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.broker.search.position import PartitionRange

# Timestamp, index of the range and offset. All are negated if the newest hits come first.
_Rank = tuple[float, int, int]


class Span(NamedTuple):
    """Offsets of one range that have yet to be scanned."""

    #: No hit of the span ranks lower.
    rank: _Rank
    start_offset: int
    end_offset: int
    size_bytes: int


class _Run:
    """The hits of one scan that have not been returned yet."""

    __slots__ = ("hits", "next", "offsets", "searched_bytes", "size_bytes", "times_ms")

    def __init__(self, response: pb.SearchSpanResponse) -> None:
        self.hits = response.hits
        self.times_ms = response.hit_times_ms
        self.offsets = [hit.record.offset for hit in response.hits]
        self.next = 0
        self.size_bytes = response.ByteSize()
        self.searched_bytes = response.searched_bytes


class Merge:
    """Merges the hits of some ranges. It advances each range as it returns its hits."""

    def __init__(
        self, ranges: Sequence[PartitionRange], *, newest_first: bool, memory_bytes: int
    ) -> None:
        """The ranges must be sorted, and must have an end offset."""
        self._ranges = ranges
        self._sign = -1 if newest_first else 1
        self._memory_bytes = memory_bytes
        self._waiting: list[Span] = []
        self._scanning: set[Span] = set()
        self._runs: list[tuple[_Rank, int, _Run]] = []
        self._run_numbers = count()
        self._held_bytes = 0
        # The number of spans and runs of each range. A range that failed has no entry.
        self._open = dict.fromkeys(range(len(ranges)), 0)
        self.searched_bytes = 0
        self.remaining_bytes = 0
        for index, one in enumerate(ranges):
            assert one.end_offset is not None
            first = -math.inf if one.after is None else self._sign * one.after[0]
            if newest_first and one.newest_ms is not None:
                first = max(first, -one.newest_ms)
            self._add(index, first, one.start_offset, one.end_offset, one.size_bytes)

    @property
    def is_done(self) -> bool:
        """True if all hits have been returned."""
        return not (self._waiting or self._scanning or self._runs)

    @property
    def has_hits(self) -> bool:
        """True if ``take`` would return a hit."""
        return bool(self._runs) and self._runs[0][0] < self._barrier()

    @property
    def reached_ms(self) -> int | None:
        """The timestamp before which all hits have been returned, if that is known."""
        first = min([self._barrier(), *(rank for rank, _, _ in self._runs[:1])])[0]
        return None if math.isinf(first) else self._sign * int(first)

    def range_of(self, span: Span) -> PartitionRange:
        """Return the range that a span belongs to."""
        return self._ranges[abs(span.rank[1])]

    def next_span(self) -> Span | None:
        """Return a span to scan now, if any. Pass it to ``scanned`` or ``failed`` later."""
        if not self._waiting:
            return None
        first = self._waiting[0].rank
        # While memory is short, scan only the spans that hold back the hits.
        if self._held_bytes > self._memory_bytes // 2 and first > self._runs[0][0]:
            return None
        span = heapq.heappop(self._waiting)
        self._scanning.add(span)
        return span

    def scanned(self, span: Span, response: pb.SearchSpanResponse) -> None:
        """Take the result of a scan."""
        index = self._end_scan(span)
        if index not in self._open:
            return
        self.searched_bytes += response.searched_bytes
        for rest in response.remaining:
            first = span.rank[0]
            if rest.HasField("bound_ms"):
                first = max(first, self._sign * rest.bound_ms)
            self._add(index, first, rest.start_offset, rest.end_offset, rest.size_bytes)
        if response.hits:
            run = _Run(response)
            heapq.heappush(self._runs, (self._rank(index, run), next(self._run_numbers), run))
            self._open[index] += 1
            self._held_bytes += run.size_bytes
        while self._held_bytes > self._memory_bytes and len(self._runs) > 1:
            self._drop_last_run()
        self._close(index)

    def failed(self, span: Span) -> None:
        """Give up the range of a span that cannot be scanned. Its position stays where it is, so a
        later search can continue it."""
        index = self._end_scan(span)
        self._open.pop(index, None)
        self.remaining_bytes -= sum(
            one.size_bytes for one in self._waiting if abs(one.rank[1]) == index
        )
        self._waiting = sorted(one for one in self._waiting if abs(one.rank[1]) != index)
        self._runs = sorted(one for one in self._runs if abs(one[0][1]) != index)
        self._held_bytes = sum(run.size_bytes for _, _, run in self._runs)

    def take(self, hits_max: int, bytes_max: int) -> list[search_pb.SearchHit]:
        """Return the next hits whose order is certain."""
        hits: list[search_pb.SearchHit] = []
        runs, barrier = self._runs, self._barrier()
        while runs and runs[0][0] < barrier and len(hits) < hits_max and bytes_max > 0:
            rank, number, run = runs[0]
            index, hit = abs(rank[1]), run.hits[run.next]
            hits.append(hit)
            bytes_max -= hit.ByteSize()
            self._ranges[index].after = run.times_ms[run.next], run.offsets[run.next]
            run.next += 1
            if run.next < len(run.offsets):
                heapq.heapreplace(runs, (self._rank(index, run), number, run))
            else:
                heapq.heappop(runs)
                self._held_bytes -= run.size_bytes
                self._close(index)
        return hits

    def note_progress(self) -> None:
        """Advance every range to ``reached_ms``, so that a cursor skips what has been searched."""
        if (reached_ms := self.reached_ms) is not None:
            for index, count_open in self._open.items():
                if count_open:
                    self._ranges[index].skip_to(reached_ms, newest_first=self._sign < 0)

    def _rank(self, index: int, run: _Run) -> _Rank:
        sign = self._sign
        return sign * run.times_ms[run.next], sign * index, sign * run.offsets[run.next]

    def _barrier(self) -> _Rank:
        """Return the lowest rank that a hit of an unscanned span can have."""
        spans = [*self._waiting[:1], *self._scanning]
        return min((span.rank for span in spans), default=(math.inf, 0, 0))

    def _add(self, index: int, first: float, start: int, end: int, size_bytes: int) -> None:
        offset = start if self._sign > 0 else 1 - end
        self._push(Span((first, self._sign * index, offset), start, end, size_bytes))
        self._open[index] += 1

    def _push(self, span: Span) -> None:
        heapq.heappush(self._waiting, span)
        self.remaining_bytes += span.size_bytes

    def _end_scan(self, span: Span) -> int:
        self._scanning.remove(span)
        self.remaining_bytes -= span.size_bytes
        return abs(span.rank[1])

    def _drop_last_run(self) -> None:
        self._runs.sort()
        rank, _, run = self._runs.pop()
        self._held_bytes -= run.size_bytes
        self.searched_bytes -= run.searched_bytes
        offsets = run.offsets[run.next :]
        self._push(Span(rank, min(offsets), max(offsets) + 1, run.searched_bytes))

    def _close(self, index: int) -> None:
        self._open[index] -= 1
        if not self._open[index]:
            self._ranges[index].finish()
