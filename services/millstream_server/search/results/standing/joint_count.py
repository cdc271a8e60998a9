"""Counts the few new lines of many partitions together. No I/O.

Decoding, parsing, filtering and grouping each have a fixed cost. If 30 partitions have 15 new lines
each, they therefore become one block of 450 lines. Each query runs once, with the number of the
chunk as a further label, by which its tallies are then divided among the responses.

Anything unusual is left to an ordinary scan of each chunk, which knows the topic and the offsets:
an invalid batch, a record that cannot be decoded or whose fields the chunks resolve differently,
and a query that reads the topic, is slow, fails or has a warning.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from copy import copy
from itertools import chain

import numpy as np

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_protocol.v1.standing_scan_pb2 import StandingCount, StandingResult, TallyColumns
from millstream_server.logs.columns.table import Cells
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.schemas.decoding.columns import TooMuchTextError
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.from_batches import rows_from
from millstream_server.search.language.parser import QueryError
from millstream_server.search.results.standing.arrivals import (
    are_timely,
    counted_times,
    event_times,
)
from millstream_server.search.results.standing.collector import RESPONSE_BYTES, read_fields
from millstream_server.search.results.standing.query_count import QueryCount, SharedWork
from millstream_server.search.scan.batches.block import BatchBlock, BatchColumns
from millstream_server.search.scan.batches.source import BatchSource
from millstream_server.search.scan.block_cache import BlockMemory
from millstream_server.search.scan.messages import SCAN_VERSION, searched_times
from millstream_server.search.scan.probes import Probes
from millstream_server.search.scan.record_block import within
from millstream_server.search.scan.scan import scan
from millstream_server.search.scan.selected_rows import ScanContext, SelectedRows
from millstream_server.search.scan.unreadable_rows import needs_decoded_keys
from millstream_server.search.standing.windows.tally_columns import (
    add_shifts,
    append_tally,
    labels_by_tally,
    newest_by_tally,
    shifts_of,
)

# After this much CPU time, the remaining queries are left to the scans, which can stop early.
_COUNTING_S = 0.4


class SmallChunk:
    """A request for counts, and its share of the joint work."""

    def __init__(self, request: pb.SearchSpanRequest, source: BatchSource, bytes_max: int) -> None:
        """A larger chunk is scanned alone. Raises CorruptBatchError."""
        self.request = request
        self.source = source
        self.offsets = range(request.start_offset, request.end_offset)
        self.batches = source.decode_whole(self.offsets, bytes_max)
        #: The encoded form of each query, by which chunks recognize their common queries.
        self.queries = [asked.SerializeToString() for asked in request.standing.queries]
        #: The tallies of the queries that have been counted jointly. None if no line matches.
        self.tallies: dict[bytes, TallyColumns | None] = {}
        #: The wanted rows of the joint block, whose offsets are not the real ones.
        self.rows: SelectedRows | None = None
        #: ``StandingResults.is_timely`` for those rows.
        self.is_timely = False

    def finish(self, is_late: Callable[[], bool]) -> pb.SearchSpanResponse:
        """Scan for whatever the joint count has left. Raises CorruptBatchError."""
        if self.rows is None:
            return scan(self.source, self.request, is_late)
        uncounted = [query for query in self.queries if query not in self.tallies]
        response = None if uncounted else self._without_counts(self.rows, is_late)
        if response is None:
            rest = copy(self.request)
            del rest.standing.queries[:]
            rest.standing.queries.extend(map(StandingCount.FromString, uncounted))
            response = scan(self.source, rest, is_late)
            if response.remaining:  # All queries of a response must cover the same records.
                return scan(self.source, self.request, is_late)
        results = response.standing.results
        scanned = dict(zip(uncounted, map(copy, results), strict=False))
        del results[:]
        for query in self.queries if response.HasField("standing") else ():
            results.append(scanned.get(query) or StandingResult(columns=self.tallies[query]))
        return response

    def _without_counts(
        self, rows: SelectedRows, is_late: Callable[[], bool]
    ) -> pb.SearchSpanResponse | None:
        """Return the other parts of the response, or None if a probe is invalid."""
        request = self.request
        try:
            probes = Probes(request, searched_times(request), is_late)
        except QueryError:
            return None
        size_bytes = self.source.size_bytes(range(self.source.part_count))
        response = pb.SearchSpanResponse(scan_version=SCAN_VERSION, searched_bytes=size_bytes)
        response.standing.is_timely = self.is_timely
        probes.try_on(rows)
        probes.finish(self.source, response.probes)
        return response


def count_jointly(chunks: Sequence[SmallChunk]) -> None:
    """Give each chunk its ``rows`` and their results, as far as it can share the work."""
    groups: defaultdict[tuple[bytes, bool, bytes], list[SmallChunk]] = defaultdict(list)
    for chunk in chunks:
        if chunk.batches:
            selection = copy(chunk.request.standing)
            selection.ClearField("queries")
            key = chunk.request.parsers, chunk.source.log_append_time, selection.SerializeToString()
            groups[key].append(chunk)
    deadline_s = time.process_time() + _COUNTING_S
    for alike in groups.values():
        if len(alike) > 1:
            source = alike[0].source
            batches = list(chain.from_iterable(chunk.batches for chunk in alike))
            rows = rows_from(batches, log_append_time=source.log_append_time)
            try:
                columns = BatchColumns(rows, source.schemas)
            except TooMuchTextError:  # Each chunk is then scanned alone.
                continue
            edits = {chunk.source.schemas.edits_of(columns.used) for chunk in alike}
            if columns.is_unreadable is None and len(edits) == 1:
                _JointBlock(alike, columns).count(deadline_s)


class _JointBlock:
    """The lines of chunks with the same parsers, timestamp type and selection of arrivals."""

    def __init__(self, chunks: Sequence[SmallChunk], columns: BatchColumns) -> None:
        self._chunks = chunks
        self._has_unknown_ids = bool(columns.unknown)
        first = chunks[0]
        self._parsers = ParserSet.decode(first.request.parsers)
        # A scan knows a line by its offset, so the numbers of the rows replace the real offsets.
        self._offsets = columns.numbers[schema.OFFSET]
        columns.numbers[schema.OFFSET] = np.arange(len(self._offsets))
        block = BatchBlock(columns, BlockMemory())
        sizes = [sum(batch.header.record_count for batch in chunk.batches) for chunk in chunks]
        numbers = np.repeat(np.arange(len(chunks)), sizes)
        self._labels = Cells(numbers, list(map(str, range(len(chunks)))))
        asked = first.request.standing
        self._rows = SelectedRows(block, block.all_rows(), self._context(""))
        events_ms = event_times(self._rows, has_spans=asked.has_spans)
        is_selected, self._times_ms = counted_times(block, events_ms, asked)
        self._is_counted = np.zeros(block.row_count, bool)
        for number, chunk in enumerate(chunks):
            is_own = (numbers == number) & within(self._offsets, chunk.offsets)
            rows = np.flatnonzero(is_own & within(block.sort_ms, searched_times(chunk.request)))
            chunk.rows = SelectedRows(block, rows, self._context(chunk.request.topic))
            chunk.is_timely = asked.checks_arrivals and are_timely(chunk.rows, events_ms)
            self._is_counted[rows] = is_selected[rows]

    def count(self, deadline_s: float) -> None:
        """Count each query for the chunks that ask for it."""
        askers: defaultdict[bytes, list[int]] = defaultdict(list)
        for number, chunk in enumerate(self._chunks):
            for query in chunk.queries:
                askers[query].append(number)
        counts = {query: count for query in askers if (count := self._new_count(query))}
        if self._has_unknown_ids:  # Only a scan reports the keys that a query cannot read.
            counts = {
                query: own for query, own in counts.items() if not needs_decoded_keys(own.filter)
            }
        read_fields(self._rows, counts.values())
        # Only the queries that read the same chunks can share their hits.
        work: dict[tuple[int, ...], tuple[SelectedRows, SharedWork]] = {}
        size_bytes = 0
        for query, count in counts.items():
            if size_bytes > RESPONSE_BYTES or time.process_time() > deadline_s:
                return
            numbers = tuple(askers[query])
            if numbers not in work:
                rows = self._rows.take(self._is_counted & np.isin(self._labels.codes, numbers))
                work[numbers] = rows, SharedWork(self._times_ms)
            try:
                count.add(*work[numbers])
            except Exception:  # noqa: BLE001 (the scans meet the same fault, and report it)
                continue
            result = count.result
            if not (result.loss or result.warnings or result.HasField("stop_offset")):
                size_bytes += result.ByteSize()
                tallies = self._divided(result.columns)
                for number in numbers:
                    self._chunks[number].tallies[query] = tallies.get(number)

    def _new_count(self, query: bytes) -> QueryCount | None:
        with suppress(ValueError):  # The scans report an invalid query.
            asked = StandingCount.FromString(query)
            count = QueryCount(asked, "", self._parsers, StandingResult(), self._labels)
            return None if count.query.reads_topic else count
        return None

    def _divided(self, columns: TallyColumns) -> dict[int, TallyColumns]:
        """Return the tallies by the number of their chunk."""
        divided: defaultdict[int, TallyColumns] = defaultdict(TallyColumns)
        for labels, count, first_ms, partial, newest_ms, newest_offsets in zip(
            labels_by_tally(columns),
            columns.counts[:],
            columns.first_ms[:],
            columns.partials[:],
            newest_by_tally(columns, columns.newest_ms[:]),
            newest_by_tally(columns, map(self._offsets.item, columns.newest_offsets[:])),
            strict=True,
        ):
            append_tally(
                divided[int(labels[-1])],
                labels=labels[:-1],
                count=count,
                first_ms=first_ms,
                partial=partial,
                newest_ms=newest_ms,
                newest_offsets=newest_offsets,
            )
        for own in divided.values():
            add_shifts(own, shifts_of(columns))
            own.has_overlaps = columns.has_overlaps
        return divided

    def _context(self, topic: str) -> ScanContext:
        return ScanContext(topic, 0, backwards=True, is_late=lambda: False, parsers=self._parsers)
