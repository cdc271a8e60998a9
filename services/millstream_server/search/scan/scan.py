"""Scans the records of one chunk. No I/O.

The scan runs in the direction of the search. It stops early when it has enough hits or has used up
its time, and then returns the rest of the chunk.
"""

from collections.abc import Callable, Iterator
from itertools import islice, pairwise

from millstream._search.deep_json import DEPTH_MAX
from millstream.record import CorruptBatchError
from millstream.v1 import errors_pb2
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import STREAM_HEADER, Line
from millstream_server.logs.line.fine_time import digits_of
from millstream_server.logs.line.streams import record_nanos
from millstream_server.search.language.parser import QueryError
from millstream_server.search.scan.bulk_counts import BulkCounts
from millstream_server.search.scan.collectors import (
    BulkCollector,
    Collector,
    GroupCollector,
    collector_for,
)
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.hits import Hits
from millstream_server.search.scan.probes import Probes
from millstream_server.search.scan.source import (
    Block,
    RecordSource,
    Selection,
    candidates_in,
)
from millstream_server.search.scan.time_range import searched_times, unreturned_times

# The rest of a chunk is divided, so that later scans read little more than they need.
_REST_PIECES = 4
# The last scan of a piece is a short one, so a piece should be long enough for this many scans.
_SCANS_PER_PIECE = 3
# Locating the records of a large block can use up the time. A scan that is late still examines one
# in this many of its records, which limits how often they are located.
_LATE_SCANS_PER_BLOCK = 64
# Decoding a block of this size takes longer than starting another scan.
_LARGE_BLOCK_BYTES = 2 * 1024 * 1024
# If at least this many hits all have the same time, the rest of the chunk probably has it too.
_TIED_HITS_MIN = 8
_BULK_LINES = 256
SCAN_VERSION = 1


def scan(
    source: RecordSource,
    request: pb.SearchSpanRequest,
    is_late: Callable[[], bool],
    results: Collector | None = None,
) -> pb.SearchSpanResponse:
    """Scan a chunk. Raises CorruptBatchError if the source is corrupt or does not cover it.
    A source that adds to the collector itself supplies it as ``results``."""
    check_covers(source, request)
    try:
        return _Scan(source, request, is_late, results).run()
    except QueryError as error:  # The broker that accepted the query may have another version.
        return pb.SearchSpanResponse(
            error=errors_pb2.ERROR_REASON_INVALID_REQUEST,
            message=f"the leader cannot parse the query: {error}",
            scan_version=SCAN_VERSION,
        )


def check_covers(source: RecordSource, request: pb.SearchSpanRequest) -> None:
    """Raise CorruptBatchError unless a source covers a chunk."""
    indexes = range(source.block_count)
    if not indexes or not (
        request.start_offset in source.offsets(indexes[:1])
        and request.end_offset <= source.offsets(indexes).stop
    ):
        raise CorruptBatchError("the batches do not have the expected offsets")


def report_undecodable(response: pb.SearchSpanResponse, offset: int, reason: str) -> None:
    """Note in a response that a batch can never be searched."""
    response.error = errors_pb2.ERROR_REASON_CORRUPT_BATCH
    response.message = f"the batch at offset {offset} cannot be decoded: {reason}"


class _Scan:
    def __init__(
        self,
        source: RecordSource,
        request: pb.SearchSpanRequest,
        is_late: Callable[[], bool],
        results: Collector | None,
    ) -> None:
        self._source = source
        self._request = request
        self._topic = request.topic
        self._offsets = range(request.start_offset, request.end_offset)
        self._is_late = is_late
        self._query, self._prefilter = compiled(request.query)
        if request.samples:
            from millstream_server.search.scan.samples import narrowed

            self._query = narrowed(request.query, request.samples)
        self._backwards = request.newest_first
        self._results = results or collector_for(request, self._query)
        self._counts = self._results if isinstance(self._results, GroupCollector) else None
        self._response = pb.SearchSpanResponse(scan_version=SCAN_VERSION)
        self._has_matches = False
        self._times_ms = unreturned_times(request)
        self._probes = Probes(request, searched_times(request))

    def run(self) -> pb.SearchSpanResponse:
        request, response, source = self._request, self._response, self._source
        response.searched_bytes = source.size_bytes(range(source.block_count))
        selection = Selection(self._offsets, self._times_ms, request.query, self._backwards)
        if (counts := self._counts) is not None:
            selection = selection._replace(counting=request.count, borders=counts.borders)
        blocks, bulk = source.blocks(selection), None
        if counts is not None and (self._query or counts.needs_lines):
            bulk = BulkCounts(request, self._times_ms, counts, self._probes)
            blocks = bulk.blocks(blocks, self._is_late)
        for index, decode in blocks:
            stop = None
            try:
                if (block := decode()) is not None:
                    stop = self._scan_block(block)
                    self._count_others(block, stop)
            except ValueError as error:
                offset = source.offsets(range(index, index + 1)).start
                report_undecodable(response, offset, str(error))
            if stop is None and (
                self._results.is_full or self._has_first_hits(index) or self._is_late()
            ):
                offsets = source.offsets(range(index, index + 1))
                stop = offsets.start if self._backwards else offsets.stop
            if stop is not None:
                response.remaining.extend(self._rest(index, stop))
                break
        if bulk is not None:
            bulk.finish()
        rest_bytes = sum(chunk.size_bytes for chunk in response.remaining)
        response.searched_bytes -= min(rest_bytes, response.searched_bytes)
        response.has_matches = self._has_matches
        self._results.write(response)
        if self._backwards and request.sort_by_nanos and not request.HasField("entries"):
            self._tighten_bounds()
        self._probes.finish(source, response.probes)
        return response

    def _has_first_hits(self, index: int) -> bool:
        """True if the merge should see the hits before another large block is decoded. A search of
        many partitions would otherwise collect all the hits that it needs in each of them."""
        return (
            self._request.needs_few_hits
            and isinstance(self._results, Hits)
            and not self._results.is_empty
            and self._source.size_bytes(range(index, index + 1)) >= _LARGE_BLOCK_BYTES
        )

    def _tighten_bounds(self) -> None:
        """Report if the rest of the chunk has no finer times in the millisecond of the hits. The
        newest lines of a file with a single timestamp would otherwise need all lines as hits."""
        response, after = self._response, self._request.after
        times_ms = response.hit_times_ms
        if len(times_ms) < _TIED_HITS_MIN or times_ms[0] != times_ms[-1] or response.hits[0].nanos:
            return
        time_ms = times_ms[0]
        tied = [rest for rest in response.remaining if rest.bound_ms == time_ms]
        if not tied:
            return
        # Lines with a finer time no longer matter once the search has passed them.
        if not (
            self._request.HasField("after") and (after.timestamp_ms, after.nanos) == (time_ms, 0)
        ):
            offsets = range(tied[0].start_offset, tied[-1].end_offset)
            needles = f'{digits_of(time_ms)} OR "{STREAM_HEADER}"'
            selection = Selection(
                offsets, range(time_ms, time_ms + 1), needles, True, needs_nanos=True
            )
            try:
                for sort_ms, _, _, _, fields in candidates_in(self._source.blocks(selection)):
                    if self._is_late() or (
                        sort_ms == time_ms and record_nanos(fields[3], fields[4], time_ms)
                    ):
                        return
            except ValueError:  # The scan of this batch will report the error.
                return
        for rest in tied:
            rest.bound_has_no_nanos = True

    def _scan_block(self, block: Block) -> int | None:
        """Scan a block. If the scan must stop within it, return the offset at which the scanned
        part borders on the rest."""
        query, results, probes = self._query, self._results, self._probes
        topic, backwards = self._topic, self._backwards
        needs_lines = query is not None or results.needs_lines
        since_ms, until_ms = self._times_ms.start, self._times_ms.stop
        excludes = self._prefilter.excludes
        examined_min = block.record_count // _LATE_SCANS_PER_BLOCK
        trusts_columns = block.is_decided and not isinstance(results, Hits)
        if trusts_columns and not probes.pending and isinstance(results, BulkCollector):
            return self._add_in_bulk(block, results)
        for examined, (sort_ms, time_ms, offset, epoch, fields) in enumerate(block.candidates):
            if not since_ms <= sort_ms < until_ms:
                continue
            if trusts_columns and query is not None and not probes.pending:
                query, needs_lines = None, results.needs_lines
            line = Line(topic, *fields[2:]) if needs_lines and not excludes(fields) else None
            if line is not None and line.is_too_deep and not self._request.for_erasure:
                self._response.error = errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
                self._response.message = (
                    f"the line at offset {offset} was searched as plain text, because it is nested "
                    f"more than {DEPTH_MAX:,} levels deep"
                )
            if query is None or (line is not None and query.matches(line)):
                results.add(sort_ms, time_ms, offset, epoch, fields, line)
                self._has_matches = True
                if probes.pending and line is not None:
                    probes.try_on(line)
            if results.is_full or (examined >= examined_min and self._is_late()):
                return offset if backwards else offset + 1
        return None

    def _add_in_bulk(self, block: Block, results: BulkCollector) -> int | None:
        """Like ``_scan_block``, for a block whose candidates are all hits."""
        while hits := list(islice(block.candidates, _BULK_LINES)):
            results.add_all(hits)
            self._has_matches = True
            if results.is_full or self._is_late():
                return hits[-1][2] + (not self._backwards)
        return None

    def _count_others(self, block: Block, stop: int | None) -> None:
        if block.count_others is not None and self._counts is not None:
            scanned = self._offsets
            if stop is not None:
                scanned = (
                    range(stop, scanned.stop) if self._backwards else range(scanned.start, stop)
                )
            self._counts.add_groups(block.count_others(scanned))

    def _rest(self, index: int, stop: int) -> Iterator[pb.RemainingSpan]:
        """Yield the part of the chunk that is beyond the offset ``stop``, which lies in or next to
        the block ``index``."""
        request, source = self._request, self._source
        if self._backwards:
            start, end, indexes = request.start_offset, stop, range(index + 1)
        else:
            start, end, indexes = stop, request.end_offset, range(index, source.block_count)
        if start >= end:
            return
        current = source.offsets(range(index, index + 1))
        if current.stop <= start or end <= current.start:
            indexes = indexes[:-1] if self._backwards else indexes[1:]
        has_bounds = not request.HasField("count")
        scanned = max(1, request.end_offset - request.start_offset - (end - start))
        count = min(len(indexes), _REST_PIECES, 1 + (end - start) // (_SCANS_PER_PIECE * scanned))
        borders = [len(indexes) * part // count for part in range(count + 1)]
        if self._has_first_hits(index):
            # The search scans several pieces at once, and probably needs only the nearest blocks.
            step = max(1, source.block_count - len(indexes))
            near = [*range(0, len(indexes), step)[:_REST_PIECES], len(indexes)]
            borders = [len(indexes) - border for border in near[::-1]] if self._backwards else near
        for low, high in pairwise(borders):
            piece = indexes[low:high]
            covered, bound_ms = source.offsets(piece), None
            offsets = range(max(start, covered.start), min(end, covered.stop))
            if not offsets:
                continue
            if has_bounds:
                bound_ms = source.bound_ms(
                    piece, offsets, backwards=self._backwards, is_late=self._is_late
                )
            yield pb.RemainingSpan(
                start_offset=offsets.start,
                end_offset=offsets.stop,
                size_bytes=source.size_bytes(piece),
                bound_ms=bound_ms,
            )
