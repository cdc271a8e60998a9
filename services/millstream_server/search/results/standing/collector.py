"""Counts a chunk for many standing queries, which share each block, or surveys its arrivals."""

import time
from collections.abc import Iterable
from functools import cache, partial

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_protocol.v1.standing_scan_pb2 import StandingCounts, StandingResults
from millstream_server.logs.fields.extraction.parsed_line import ParsedLine
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.schemas.decoding.registry import RegistryNeeded
from millstream_server.search.results.standing.arrivals import (
    are_timely,
    counted_times,
    event_times,
    untimely_runs,
)
from millstream_server.search.results.standing.query_count import QueryCount, SharedWork
from millstream_server.search.results.standing.query_plan import shared_names
from millstream_server.search.results.standing.unreadable import UnreadableCount
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.search.scan.selected_rows import SelectedRows, extractable
from millstream_server.search.scan.source import UnreadableError
from millstream_server.search.scan.unreadable_rows import needs_decoded_keys
from millstream_server.search.standing.arrivals.ranges import LATE_MS
from millstream_server.search.terms.term import Term
from millstream_server.storage.sealed.cached import NotCachedError

# After this much CPU time for one block, or with a result of this size, the remaining queries are
# left to another scan.
_STEP_S = 0.4
RESPONSE_BYTES = 1 << 20
# Evaluating a query on a line this many times takes less time than starting the bulk parser.
_SINGLE_EVALUATIONS_MAX = 200


def standing_collector(request: pb.SearchSpanRequest, term: Term | None) -> LineCollector:
    """Return the collector for a count or for a survey."""
    if request.standing.HasField("survey_since_ms"):
        return SurveyCollector(request.standing)
    return StandingCollector(request)


class SurveyCollector(LineCollector):
    """Reports the untimely lines, from the newest back to those that arrived at some time."""

    def __init__(self, asked: StandingCounts) -> None:
        super().__init__(None)
        self._asked = asked
        self._results = StandingResults()

    def add_rows(self, rows: SelectedRows) -> int:
        """Add the runs of some rows."""
        is_recent = rows.append_ms >= self._asked.survey_since_ms
        recent = rows.take(is_recent)
        times_ms = event_times(recent, has_spans=self._asked.has_spans)
        self._results.runs.extend(untimely_runs(recent, times_ms))
        self._results.is_survey_complete = not is_recent[0]
        self.is_full = not is_recent[0] or self._results.ByteSize() > RESPONSE_BYTES
        return len(rows)

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the runs into a response."""
        response.standing.CopyFrom(self._results)


class StandingCollector(LineCollector):
    """Each query fails or stops on its own. The scan stops when no query is left."""

    def __init__(self, request: pb.SearchSpanRequest) -> None:
        super().__init__(None)
        self._results = StandingResults(is_timely=request.standing.checks_arrivals)
        self._asked = request.standing
        # In a topic with spans, the arrival of the oldest row so far.
        self._first_arrival_ms: int | None = None
        # The queries that have counted all blocks so far.
        self._counts: list[QueryCount] = []
        parsers = ParserSet.decode(request.parsers)
        for asked in request.standing.queries:
            result = self._results.results.add()
            try:
                self._counts.append(QueryCount(asked, request.topic, parsers, result))
            except ValueError as error:  # The broker that accepted it may have another version.
                result.loss = f"the leader cannot parse the query: {error}"

    def add_rows(self, rows: SelectedRows) -> int:
        """Count the rows for each query, while there is time and space in the response."""
        events_ms = event_times(rows, has_spans=self._asked.has_spans)
        self._results.is_timely = self._results.is_timely and are_timely(rows, events_ms)
        is_counted, times_ms = counted_times(rows.block, events_ms, self._asked)
        if is_counted[rows.rows].any():
            self._count(rows.take(is_counted[rows.rows]), SharedWork(times_ms))
        if self._asked.has_spans:
            # No timestamp limits this scan, so it stops where all windows have probably begun.
            self._first_arrival_ms = rows.append_ms.item(0)
            since_ms = min(query.tiers[0].start_ms for query in self._asked.queries)
            self.is_full |= self._first_arrival_ms + LATE_MS < since_ms
        return len(rows)

    def _count(self, rows: SelectedRows, shared: SharedWork) -> None:
        read_fields(rows, self._counts)
        unreadable = cache(partial(UnreadableCount, rows, shared.times_ms))
        end_offset = rows.offsets.item(-1) + 1
        size_bytes = self._results.ByteSize()
        deadline_s = time.process_time() + _STEP_S
        is_late = False
        unfinished = []
        for count in self._counts:
            result = count.result
            if is_late or size_bytes > RESPONSE_BYTES:
                result.stop_offset = end_offset
                continue
            size_bytes -= result.ByteSize()
            try:
                count.add(rows, shared)
            except OSError, UnreadableError, NotCachedError, RegistryNeeded:
                raise
            except Exception as error:  # noqa: BLE001 (one query must not stop all other alerts)
                result.loss = f"some lines could not be counted ({type(error).__name__})"
            unreadable(needs_keys=needs_decoded_keys(count.filter)).write(result, count.asked.tiers)
            size_bytes += result.ByteSize()
            is_late = time.process_time() > deadline_s
            if not result.HasField("stop_offset"):
                unfinished.append(count)
        self._counts = unfinished
        self.is_full = not unfinished

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the result of each query into a response."""
        response.standing.CopyFrom(self._results)
        if self._first_arrival_ms is not None:
            for rest in response.remaining:
                rest.last_append_ms = self._first_arrival_ms


def read_fields(rows: SelectedRows, counts: Iterable[QueryCount]) -> None:
    """Let one read, or one pass of the bulk parser, serve the fields of all queries."""
    block = rows.block
    plans = [count.query for count in counts]
    filtered_names = shared_names(plan.filtered_names for plan in plans)
    counted_names = shared_names(plan.counted_names for plan in plans)
    if block.is_sealed:
        # A statistic needs numbers, whereas a filter tests the texts of the same column.
        as_cells = shared_names(set(plan.counted_names) - plan.number_names for plan in plans)
        block.stored_fields(counted_names, set(counted_names).difference(as_cells))
        block.stored_fields(filtered_names)
    elif len(rows) * len(plans) > _SINGLE_EVALUATIONS_MAX:
        names = extractable([*filtered_names, *counted_names])
        block.extracted_fields(block.all_rows(), names, rows.context.parsers)
    else:  # Compiling the formats must not make the first query seem slow.
        _ = ParsedLine("", None, b"12:00:00 INFO ready", ()).layers
