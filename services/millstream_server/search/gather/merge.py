"""Decides which chunks to scan next, and sorts their hits by time. No I/O.

Timestamps within a partition are not ordered, so every chunk has a *bound*: none of its records
sorts before that timestamp. A hit is returned once it sorts before the bounds of all chunks that
have not been scanned. The time index provides upper bounds, so a search for the newest hits reads
little. Only sealed segments provide lower bounds, so a search for the oldest hits first visits
every unsealed chunk of its time range.

For example, a newest-first search holds hits from 12:05 and 12:01, and has a chunk left whose bound
is 12:03. It returns the first hit, and must scan the chunk before it returns the second.

Partitions that were written at the same time all have hits waiting, so each scan asks only for its
partition's share of the memory. If the waiting hits still exceed the limit, those that sort last
are dropped, and scanned again when they are needed.

A search with a small limit lets a scan *omit* all but its first hits by time. The offsets of the
omitted hits are treated like those of dropped hits. Building a hit is expensive, so the first scan
of each range asks only for its share of the limit.

Archived chunks cost requests, and a search may reach its limit before it needs them. So the number
of them that are scanned ahead starts at zero, and grows with each archived chunk that was scanned.
A search that needs few hits starts as slowly within each range, whose first chunk often has them.
"""

import heapq
import math
from array import array
from collections import Counter
from collections.abc import Sequence
from itertools import count
from typing import NamedTuple

from millstream.v1 import search_service_pb2 as search_pb
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.search.gather.position import HitPosition, PartitionRange
from millstream_server.search.language.positions import Positions, everywhere

# Time in nanoseconds, index of the range and offset. All are negated if the newest hits come first.
_Rank = tuple[float, int, int]
# The memory that a waiting hit needs in addition to its encoded size.
_HIT_OVERHEAD_BYTES = 64
# This limit for the hits of one scan keeps each step of the event loop short.
_SHARE_BYTES_MAX = 256 * 1024
# The shares of the ranges add up to this part of the memory, and scanning ahead stops at it.
_PLANNED_PART = 3 / 4
# Dropping visits every run, so it frees more memory than one scan needs.
_KEPT_PART = 31 / 32
# A first scan builds this multiple of its range's expected hits. It adds a few spare hits, which
# together cost about as much as a second scan.
_EXPECTED_HITS_FACTOR = 1.5
_SPARE_HITS = 4


class QueuedChunk(NamedTuple):
    """Offsets of one range that have yet to be scanned."""

    #: No hit of the chunk ranks lower.
    rank: _Rank
    start_offset: int
    end_offset: int
    size_bytes: int
    #: A scan should not stop at fewer hits, even if the search needs fewer. This number doubles
    #: with each scan, because the next hit by time can be at the far end of the chunk.
    hits_min: int = 0
    is_archived: bool = False

    @property
    def time_rank(self) -> float:
        """The chunk's bound in nanoseconds, negated if the newest hits come first."""
        time_rank, _, _ = self.rank
        return time_rank

    @property
    def range_index(self) -> int:
        """The index of the chunk's range."""
        _, signed_index, _ = self.rank
        return abs(signed_index)


class HitPage:
    """The hits for one response. It exceeds its size only if it has a single hit."""

    def __init__(self, hits_max: int, bytes_max: int) -> None:
        self.hits: list[search_pb.SearchHit] = []
        self.is_full = False
        self._hits_max = hits_max
        self._bytes_left = bytes_max

    def add(self, encoded_hit: bytes) -> bool:
        """Add a hit, or return False if it does not fit."""
        if self.is_full or (self.hits and len(encoded_hit) > self._bytes_left):
            self.is_full = True
            return False
        self.hits.append(search_pb.SearchHit.FromString(encoded_hit))
        self._bytes_left -= len(encoded_hit)
        self.is_full = len(self.hits) >= self._hits_max
        return True


class _Run:
    """The sorted hits of one scan that have not been returned yet."""

    __slots__ = ("dropped", "hits", "index", "nanos", "offsets", "stored_bytes_per_hit", "times_ms")

    def __init__(self, index: int, response: pb.SearchSpanResponse) -> None:
        self.index = index
        # The next hit is the last of each list. A parsed hit would keep its response in memory.
        hits = response.hits[::-1]
        self.hits = [hit.SerializeToString() for hit in hits]
        self.times_ms = array("q", response.hit_times_ms[::-1])
        self.nanos = array("I", [hit.nanos for hit in hits])
        self.offsets = array("q", [hit.record.offset for hit in hits])
        self.stored_bytes_per_hit = (response.searched_bytes - response.omitted.size_bytes) // len(
            hits
        )
        #: The chunk of the hits that were dropped. They sort after the others.
        self.dropped: QueuedChunk | None = None

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self.hits)) + _HIT_OVERHEAD_BYTES * len(self.hits)

    def rank(self, position: int, sign: int) -> _Rank:
        time_ns = self.times_ms[position] * NANOS_PER_MS + self.nanos[position]
        return sign * time_ns, sign * self.index, sign * self.offsets[position]

    def drop(self, count: int, sign: int) -> None:
        """Drop the hits that sort last."""
        rank = self.rank(count - 1, sign)
        offsets = self.offsets[:count]
        self.hits = self.hits[count:]
        self.offsets = self.offsets[count:]
        self.times_ms = self.times_ms[count:]
        self.nanos = self.nanos[count:]
        size_bytes = count * self.stored_bytes_per_hit
        earlier = self.dropped
        if earlier is not None:
            offsets.extend((earlier.start_offset, earlier.end_offset - 1))
            count += earlier.hits_min
            size_bytes += earlier.size_bytes
        self.dropped = QueuedChunk(rank, min(offsets), max(offsets) + 1, size_bytes, count)


class HitMerge:
    """Merges the hits of some ranges. It advances each range as it returns its hits."""

    def __init__(
        self,
        ranges: Sequence[PartitionRange],
        *,
        newest_first: bool,
        memory_bytes: int,
        sort_by_nanos: bool = False,
        positions: Positions = everywhere,
    ) -> None:
        """The ranges must be sorted, and each must have records at the ``positions``."""
        self._ranges = ranges
        self._sign = -1 if newest_first else 1
        self._memory_bytes = memory_bytes
        # The nanoseconds of the hit that can sort first within a millisecond.
        self._first_nanos = NANOS_PER_MS - 1 if newest_first and sort_by_nanos else 0
        self._waiting: list[QueuedChunk] = []
        # The chunks that are being scanned, with the memory that their hits may need.
        self._scanning: dict[QueuedChunk, int] = {}
        self._runs: list[tuple[_Rank, int, _Run]] = []
        self._run_numbers = count()
        self._held_bytes = 0
        # The number of chunks and runs of each range. A range that failed has no entry.
        self._open = dict.fromkeys(range(len(ranges)), 0)
        # Shares in proportion to the square roots of the sizes need the fewest scans in total.
        self._weights = [math.isqrt(partition.size_bytes) + 1 for partition in ranges]
        self._open_weight = sum(self._weights)
        self._total_bytes = sum(partition.size_bytes for partition in ranges)
        self._archived_ahead_max = 0
        # The number of scans of each range that have read records.
        self._scan_counts: Counter[int] = Counter()
        self._last_scan_was_full = False
        # The rank of the first skipped chunk of each range that a cursor can still continue.
        self._skipped: dict[int, _Rank] = {}
        self.searched_bytes = 0
        self.remaining_bytes = 0
        for index, partition in enumerate(ranges):
            assert partition.end_offset is not None
            first = -math.inf
            after = partition.after
            if after is not None:
                first = self._time_rank(
                    after.timestamp_ms, min(after.nanos, NANOS_PER_MS - 1) if sort_by_nanos else 0
                )
            if newest_first and partition.newest_ms is not None:
                first = max(first, self._time_rank(partition.newest_ms, self._first_nanos))
            record_count = partition.end_offset - partition.start_offset
            for part in partition.parts_in(positions(partition.topic, partition.number)):
                span = pb.RemainingSpan(
                    start_offset=part.start,
                    end_offset=part.stop,
                    size_bytes=partition.size_bytes * len(part) // record_count,
                )
                self._add(index, first, span)

    @property
    def is_done(self) -> bool:
        """True if all hits have been returned."""
        return not (self._waiting or self._scanning or self._runs)

    @property
    def reached_ms(self) -> int | None:
        """The timestamp before which all hits have been returned, if that is known."""
        first = min([self._barrier(), *(rank for rank, _, _ in self._runs[:1])])[0]
        return None if math.isinf(first) else self._sign * int(first) // NANOS_PER_MS

    def range_of(self, chunk: QueuedChunk) -> PartitionRange:
        """Return the range that a chunk belongs to."""
        return self._ranges[chunk.range_index]

    def share_bytes(self, chunk: QueuedChunk) -> int:
        """Return the size of the hits at which the scan of a chunk should stop."""
        weight = self._weights[chunk.range_index]
        share = weight / max(weight, self._open_weight)
        return min(_SHARE_BYTES_MAX, math.ceil(self._memory_bytes * _PLANNED_PART * share))

    def share_hits(self, chunk: QueuedChunk, needed_hits: int) -> int:
        """Return the number of hits at which the scan of a chunk should stop. The first scan of a
        range expects hits in proportion to the range's size. Later scans may supply all hits."""
        if self._scan_counts[chunk.range_index] or chunk.is_archived or not self._total_bytes:
            return needed_hits
        expected = needed_hits * self.range_of(chunk).size_bytes / self._total_bytes
        return min(needed_hits, math.ceil(_EXPECTED_HITS_FACTOR * expected) + _SPARE_HITS)

    def next_chunk(self, *, few_hits: int | None = None) -> QueuedChunk | None:
        """Return a chunk to scan now, if any, for ``scanned``, ``skipped`` or ``failed``.
        ``few_hits`` is the number of hits that the search still needs, if that number is small."""
        if not self._waiting:
            return None
        chunk = self._waiting[0]
        share_bytes = self.share_bytes(chunk)
        planned_bytes = self._held_bytes + sum(self._scanning.values()) + share_bytes
        # While memory is short, scan only the chunks that hold back the hits.
        if planned_bytes > self._memory_bytes * _PLANNED_PART and self._is_ahead(chunk):
            return None
        if few_hits and self._may_be_needless(chunk, few_hits):
            return None
        if (
            chunk.is_archived
            and self._is_ahead(chunk)
            and sum(other.is_archived for other in self._scanning) >= self._archived_ahead_max
        ):
            return None
        heapq.heappop(self._waiting)
        self._scanning[chunk] = share_bytes
        return chunk

    def scanned(self, chunk: QueuedChunk, response: pb.SearchSpanResponse) -> None:
        """Take the result of a scan."""
        index = self._end_scan(chunk)
        if index not in self._open:
            return
        self.searched_bytes += response.searched_bytes
        self._archived_ahead_max += chunk.is_archived
        self._scan_counts[index] += response.searched_bytes > 0
        hits_min = max(chunk.hits_min, 2 * len(response.hits))
        for rest in response.remaining:
            first = chunk.time_rank
            if rest.HasField("bound_ms"):
                nanos = 0 if rest.bound_has_no_nanos else self._first_nanos
                first = max(first, self._time_rank(rest.bound_ms, nanos))
            self._add(index, first, rest, hits_min)
        self._last_scan_was_full = False
        if response.hits:
            run = _Run(index, response)
            if response.HasField("omitted"):
                run.dropped = self._omitted_chunk(chunk, run, response.omitted, hits_min)
            self._last_scan_was_full = run.size_bytes >= _SHARE_BYTES_MAX
            heapq.heappush(self._runs, (run.rank(-1, self._sign), next(self._run_numbers), run))
            self._open[index] += 1
            self._held_bytes += run.size_bytes
        if self._held_bytes > self._memory_bytes:
            self._drop_last_hits()
        self._close(index)

    def skipped(self, chunk: QueuedChunk, error: ServiceError, *, resumable: bool) -> None:
        """Continue a range without a chunk that cannot be read at present. If ``resumable``, a
        cursor keeps the chunk, unless the range returns a hit that may sort after it."""
        index = self._end_scan(chunk)
        if index not in self._open:
            return
        partition = self._ranges[index]
        if resumable and partition.loss is None:
            partition.fail(error)
            self._skipped[index] = min(chunk.rank, self._skipped.get(index, chunk.rank))
        else:
            self._lose(index, error)
        self._close(index)

    def failed(self, chunk: QueuedChunk) -> None:
        """Give up the range of a chunk that cannot be scanned. Its position stays where it is, so a
        later search can continue it."""
        index = self._end_scan(chunk)
        if self._open.pop(index, None) is None:
            return
        self._open_weight -= self._weights[index]
        self.remaining_bytes -= sum(
            other.size_bytes for other in self._waiting if other.range_index == index
        )
        self._waiting = sorted(other for other in self._waiting if other.range_index != index)
        self._held_bytes -= sum(run.size_bytes for _, _, run in self._runs if run.index == index)
        self._runs = sorted((rank, at, run) for rank, at, run in self._runs if run.index != index)

    def take(self, page: HitPage) -> None:
        """Move the next hits whose order is certain to a page, until that is full."""
        runs = self._runs
        barrier = self._barrier()
        while runs and runs[0][0] < barrier:
            rank, number, run = runs[0]
            if not page.add(run.hits[-1]):
                return
            if run.index in self._skipped and rank > self._skipped[run.index]:
                self._lose(run.index, self._ranges[run.index].failure)
            self._held_bytes -= len(run.hits.pop()) + _HIT_OVERHEAD_BYTES
            self._ranges[run.index].after = HitPosition(
                run.times_ms.pop(), run.nanos.pop(), run.offsets.pop()
            )
            if run.hits:
                heapq.heapreplace(runs, (run.rank(-1, self._sign), number, run))
            else:
                heapq.heappop(runs)
                self._end_run(run)
                barrier = self._barrier()

    def note_progress(self) -> None:
        """Advance every range to ``reached_ms``, so that a cursor skips what has been searched."""
        reached_ms = self.reached_ms
        if reached_ms is not None:
            for index, count_open in self._open.items():
                if count_open and index not in self._skipped:
                    self._ranges[index].skip_to(reached_ms, newest_first=self._sign < 0)

    def _lose(self, index: int, error: ServiceError | None) -> None:
        """Note that not even a cursor will return the skipped chunks of a range."""
        self._skipped.pop(index, None)
        self._ranges[index].loss = error
        self._ranges[index].recover()

    def _time_rank(self, time_ms: int, nanos: int) -> int:
        return self._sign * (time_ms * NANOS_PER_MS + nanos)

    def _is_ahead(self, chunk: QueuedChunk) -> bool:
        """True if other hits may be returned before this chunk is needed."""
        if self._runs and self._runs[0][0] < chunk.rank:
            return True
        return any(other.time_rank < chunk.time_rank for other in self._scanning)

    def _may_be_needless(self, chunk: QueuedChunk, needed_hits: int) -> bool:
        """True if a search for few hits will probably find them all before this chunk."""
        # Where hits are dense, the nearest chunk probably has all that the search still needs.
        if self._last_scan_was_full and self._is_ahead(chunk):
            return True
        # One slow scan holds back the hits of all later chunks, which may already be enough.
        if self._held_before(chunk) >= needed_hits:
            return True
        # A range gets one more concurrent scan for each one that has not sufficed.
        return self._scans_before(chunk) > self._scan_counts[chunk.range_index]

    def _scans_before(self, chunk: QueuedChunk) -> int:
        """Return the number of scans in progress in a chunk's range that have an earlier bound."""
        own = (other for other in self._scanning if other.range_index == chunk.range_index)
        return sum(other.time_rank < chunk.time_rank for other in own)

    def _held_before(self, chunk: QueuedChunk) -> int:
        """Return the number of hits in the runs that end before a chunk begins."""
        runs = (run for _, _, run in self._runs if run.rank(0, self._sign) < chunk.rank)
        return sum(len(run.hits) for run in runs)

    def _barrier(self) -> _Rank:
        """Return the lowest rank that a hit of an unscanned chunk can have."""
        chunks = [*self._waiting[:1], *self._scanning]
        return min((chunk.rank for chunk in chunks), default=(math.inf, 0, 0))

    def _add(self, index: int, first: float, span: pb.RemainingSpan, hits_min: int = 0) -> None:
        start = span.start_offset
        end = span.end_offset
        rank = self._rank(index, first, span)
        self._push(QueuedChunk(rank, start, end, span.size_bytes, hits_min, span.is_archived))
        self._open[index] += 1

    def _omitted_chunk(
        self, scanned: QueuedChunk, run: _Run, omitted: pb.RemainingSpan, hits_min: int
    ) -> QueuedChunk:
        start = omitted.start_offset
        end = omitted.end_offset
        bound = self._rank(run.index, self._time_rank(omitted.bound_ms, self._first_nanos), omitted)
        rank = max(bound, run.rank(0, self._sign))
        return QueuedChunk(rank, start, end, omitted.size_bytes, hits_min, scanned.is_archived)

    def _rank(self, index: int, first: float, span: pb.RemainingSpan) -> _Rank:
        offset_rank = span.start_offset if self._sign > 0 else 1 - span.end_offset
        return first, self._sign * index, offset_rank

    def _push(self, chunk: QueuedChunk) -> None:
        heapq.heappush(self._waiting, chunk)
        self.remaining_bytes += chunk.size_bytes

    def _end_scan(self, chunk: QueuedChunk) -> int:
        del self._scanning[chunk]
        self.remaining_bytes -= chunk.size_bytes
        return chunk.range_index

    def _drop_last_hits(self) -> None:
        """Free memory. The first hit always stays, so that the search makes progress."""
        reverse = -self._sign
        lasts = [(run.rank(0, reverse), number, run) for _, number, run in self._runs]
        heapq.heapify(lasts)
        counts: Counter[_Run] = Counter()
        while self._held_bytes > self._memory_bytes * _KEPT_PART:
            _, number, run = heapq.heappop(lasts)
            position = counts[run]
            if position + 1 < len(run.hits):
                heapq.heappush(lasts, (run.rank(position + 1, reverse), number, run))
            elif not lasts:
                break
            self._held_bytes -= len(run.hits[position]) + _HIT_OVERHEAD_BYTES
            counts[run] += 1
        for run, dropped_count in counts.items():
            run.drop(dropped_count, self._sign)
            if not run.hits:
                self._end_run(run)
        self._runs = [(rank, at, run) for rank, at, run in self._runs if run.hits]
        heapq.heapify(self._runs)

    def _end_run(self, run: _Run) -> None:
        """Queue the dropped hits of a run that holds no more hits. Their offsets can surround the
        run's other hits, which a scan skips only once they have been returned."""
        if run.dropped is None:
            self._close(run.index)
        else:
            self.searched_bytes -= run.dropped.size_bytes
            self._push(run.dropped)

    def _close(self, index: int) -> None:
        self._open[index] -= 1
        if not self._open[index]:
            self._open_weight -= self._weights[index]
            if index not in self._skipped:
                self._ranges[index].finish()
