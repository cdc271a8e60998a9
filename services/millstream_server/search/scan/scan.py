"""Scans the records of one chunk. No I/O.

For ``level>=error``, the source yields only the *candidates* that its index and the prefilter
cannot exclude. The scan parses each candidate, applies the filter, and passes the matches to the
collector of the request's kind of result.

The scan runs in the direction of the search. It stops early when the collector is full or the time
is used up, and then returns the rest of the chunk.
"""

from collections.abc import Callable, Iterator
from itertools import islice, pairwise

from millstream._search.deep_json import DEPTH_MAX
from millstream.record import CorruptBatchError
from millstream.v1 import errors_pb2
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import STREAM_HEADER, ParsedLine
from millstream_server.logs.line.fine_time import digits_of
from millstream_server.logs.line.streams import record_nanos
from millstream_server.search.language.parser import QueryError
from millstream_server.search.scan.bulk_counts import BulkCounts
from millstream_server.search.scan.collectors import (
    BulkCollector,
    ColumnCollector,
    GroupCollector,
    LineCollector,
    kind_of,
)
from millstream_server.search.scan.column_scan import scan_columns
from millstream_server.search.scan.compiled import compiled
from millstream_server.search.scan.messages import (
    SCAN_VERSION,
    ScanFilter,
    filter_of,
    report_undecodable,
    searched_times,
    unreturned_times,
)
from millstream_server.search.scan.probes import Probes
from millstream_server.search.scan.source import (
    Block,
    RecordSource,
    Selection,
    candidates_in,
)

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


def scan(
    source: RecordSource, request: pb.SearchSpanRequest, is_late: Callable[[], bool]
) -> pb.SearchSpanResponse:
    """Scan a chunk. Raises CorruptBatchError if the source is corrupt or does not cover it."""
    _check_covers(source, request)
    try:
        collector = kind_of(request).new_collector(request, compiled(filter_of(request)).term)
        if isinstance(collector, ColumnCollector):
            return scan_columns(source, request, is_late, collector)
        assert isinstance(collector, LineCollector)
        return _LineScan(source, request, is_late, collector).run()
    except QueryError as error:  # The broker that accepted the query may have another version.
        return pb.SearchSpanResponse(
            error=errors_pb2.ERROR_REASON_INVALID_REQUEST,
            message=f"the leader cannot parse the query: {error}",
            scan_version=SCAN_VERSION,
        )


def _check_covers(source: RecordSource, request: pb.SearchSpanRequest) -> None:
    """Raise CorruptBatchError unless a source covers a chunk."""
    indexes = range(source.block_count)
    if not indexes or not (
        request.start_offset in source.offsets(indexes[:1])
        and request.end_offset <= source.offsets(indexes).stop
    ):
        raise CorruptBatchError("the batches do not have the expected offsets")


class _LineScan:
    def __init__(
        self,
        source: RecordSource,
        request: pb.SearchSpanRequest,
        is_late: Callable[[], bool],
        collector: LineCollector,
    ) -> None:
        self._source = source
        self._request = request
        self._topic = request.topic
        self._offsets = range(request.start_offset, request.end_offset)
        self._is_late = is_late
        self._filter = filter_of(request)
        self._prefilter = compiled(self._filter).prefilter
        self._backwards = request.newest_first
        self._collector = collector
        self._counts = collector if isinstance(collector, GroupCollector) else None
        self._reports_deep_lines = not kind_of(request).is_for_erasure
        self._response = pb.SearchSpanResponse(scan_version=SCAN_VERSION)
        self._has_matches = False
        self._times_ms = unreturned_times(request)
        self._probes = Probes(request, searched_times(request))

    def run(self) -> pb.SearchSpanResponse:
        response = self._response
        source = self._source
        collector = self._collector
        response.searched_bytes = source.size_bytes(range(source.block_count))
        selection = Selection(
            self._offsets,
            self._times_ms,
            self._filter,
            self._backwards,
            stream_sink=collector.stream_sink,
        )
        counts = self._counts
        if counts is not None:
            selection = selection._replace(counting=counts.counting, borders=counts.borders)
        blocks = source.blocks(selection)
        bulk = None
        if counts is not None and (counts.term or counts.needs_lines):
            bulk = BulkCounts(selection, counts, self._probes)
            blocks = bulk.blocks(blocks, self._is_late)
        for index, decode in blocks:
            stop = None
            try:
                block = decode()
                if block is not None:
                    stop = self._scan_block(block)
                    self._count_others(block, stop)
            except ValueError as error:
                offset = source.offsets(range(index, index + 1)).start
                report_undecodable(response, offset, str(error))
            if stop is None and (
                collector.is_full or self._has_first_hits(index) or self._is_late()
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
        collector.write(response)
        if self._backwards and collector.sorts_by_record_nanos:
            self._tighten_bounds()
        self._probes.finish(source, response.probes)
        return response

    def _has_first_hits(self, index: int) -> bool:
        """True if the merge should see the hits before another large block is decoded. A search of
        many partitions would otherwise collect all the hits that it needs in each of them."""
        return (
            self._request.needs_few_hits
            and self._collector.has_hits
            and self._source.size_bytes(range(index, index + 1)) >= _LARGE_BLOCK_BYTES
        )

    def _tighten_bounds(self) -> None:
        """Report if the rest of the chunk has no finer times in the millisecond of the hits. The
        newest lines of a file with a single timestamp would otherwise need all lines as hits."""
        response = self._response
        after = self._request.after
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
            may_have_nanos = ScanFilter(f'{digits_of(time_ms)} OR "{STREAM_HEADER}"')
            selection = Selection(
                offsets,
                range(time_ms, time_ms + 1),
                may_have_nanos,
                backwards=True,
                needs_nanos=True,
            )
            try:
                for sort_ms, _, _, _, fields in candidates_in(self._source.blocks(selection)):
                    _, _, _, value, headers = fields
                    if self._is_late() or (
                        sort_ms == time_ms and record_nanos(value, headers, time_ms)
                    ):
                        return
            except ValueError:  # The scan of this batch will report the error.
                return
        for rest in tied:
            rest.bound_has_no_nanos = True

    def _scan_block(self, block: Block) -> int | None:
        """Scan a block. If the scan must stop within it, return the offset at which the scanned
        part borders on the rest."""
        collector = self._collector
        term = collector.term
        probes = self._probes
        topic = self._topic
        needs_lines = term is not None or collector.needs_lines
        since_ms = self._times_ms.start
        until_ms = self._times_ms.stop
        excludes = self._prefilter.excludes
        examined_min = block.record_count // _LATE_SCANS_PER_BLOCK
        trusts_columns = block.is_decided and not collector.returns_hits
        if type(collector).add_rows is not LineCollector.add_rows:
            return self._add_as_rows(block)
        if trusts_columns and not probes.pending and isinstance(collector, BulkCollector):
            return self._add_in_bulk(block, collector)
        for examined, (sort_ms, time_ms, offset, epoch, fields) in enumerate(block.candidates):
            if not since_ms <= sort_ms < until_ms:
                continue
            if trusts_columns and term is not None and not probes.pending:
                term = None
                needs_lines = collector.needs_lines
            line = ParsedLine(topic, *fields[2:]) if needs_lines and not excludes(fields) else None
            if line is not None and line.is_too_deep and self._reports_deep_lines:
                self._response.error = errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
                self._response.message = (
                    f"the line at offset {offset} was searched as plain text, because it is nested "
                    f"more than {DEPTH_MAX:,} levels deep"
                )
            if term is None or (line is not None and term.matches(line)):
                collector.add(sort_ms, time_ms, offset, epoch, fields, line)
                self._has_matches = True
                if probes.pending and line is not None:
                    probes.try_on(line)
            if collector.is_full or (examined >= examined_min and self._is_late()):
                return offset if self._backwards else offset + 1
        return None

    def _add_as_rows(self, block: Block) -> int | None:
        """Like ``_scan_block``, for a collector that takes columns."""
        from millstream_server.search.scan.candidate_block import CandidateBlock
        from millstream_server.search.scan.selected_rows import ScanContext, SelectedRows

        collector = self._collector
        term = collector.term
        context = ScanContext(
            self._topic, self._request.partition, backwards=self._backwards, is_late=self._is_late
        )
        hits = []
        for candidate in block.candidates:
            sort_ms, _, _, _, fields = candidate
            line = ParsedLine(self._topic, *fields[2:])
            if sort_ms in self._times_ms and (term is None or term.matches(line)):
                hits.append(candidate)
                self._probes.try_on(line)
        if not hits:
            return None
        self._has_matches = True
        columns = CandidateBlock(hits[::-1] if self._backwards else hits)
        count = collector.add_rows(SelectedRows(columns, columns.all_rows(), context))
        if count == len(hits):
            return None
        _, _, offset, _, _ = hits[count - 1]
        return offset if self._backwards else offset + 1

    def _add_in_bulk(self, block: Block, collector: BulkCollector) -> int | None:
        """Like ``_scan_block``, for a block whose candidates are all hits."""
        while hits := list(islice(block.candidates, _BULK_LINES)):
            collector.add_all(hits)
            self._has_matches = True
            if collector.is_full or self._is_late():
                _, _, offset, _, _ = hits[-1]
                return offset if self._backwards else offset + 1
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
        request = self._request
        source = self._source
        if self._backwards:
            start = request.start_offset
            end = stop
            indexes = range(index + 1)
        else:
            start = stop
            end = request.end_offset
            indexes = range(index, source.block_count)
        if start >= end:
            return
        current = source.offsets(range(index, index + 1))
        if current.stop <= start or end <= current.start:
            indexes = indexes[:-1] if self._backwards else indexes[1:]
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
            covered = source.offsets(piece)
            offsets = range(max(start, covered.start), min(end, covered.stop))
            if not offsets:
                continue
            bound_ms = None
            if self._collector.returns_hits:
                bound_ms = source.bound_ms(
                    piece, offsets, backwards=self._backwards, is_late=self._is_late
                )
            yield pb.RemainingSpan(
                start_offset=offsets.start,
                end_offset=offsets.stop,
                size_bytes=source.size_bytes(piece),
                bound_ms=bound_ms,
            )
