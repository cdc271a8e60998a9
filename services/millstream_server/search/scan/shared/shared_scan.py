"""Scans a chunk for many standing queries, from its end to its start."""

import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.sealing.format.cached import NotCachedError
from millstream_server.search.scan.probes import Probes
from millstream_server.search.scan.scan import (
    SCAN_VERSION,
    check_covers,
    report_undecodable,
)
from millstream_server.search.scan.shared.query_count import QueryCount
from millstream_server.search.scan.shared.shared_rows import (
    SharedRows,
    Step,
    decoded_steps,
)
from millstream_server.search.scan.source import RecordSource, Selection, UnreadableError
from millstream_server.search.scan.time_range import searched_times

#: Yields the rows of a selection, given the topic and the fields that the queries name.
Steps = Callable[[Selection, str, Sequence[str]], Iterator[Step]]

# After this much CPU time for some rows, or with a response of this size, the remaining queries
# are left to another scan.
_STEP_S = 0.4
_RESPONSE_BYTES = 1 << 20
# With more queries, some query needs the lines anyway, and lookups in an index save nothing.
_INDEXED_QUERIES_MAX = 16


def shared_scan(
    source: RecordSource,
    request: pb.SearchSpanRequest,
    is_late: Callable[[], bool],
    steps: Steps | None = None,
) -> pb.SearchSpanResponse:
    """Scan a chunk. Without ``steps``, all its records are decoded. Raises like ``scan``."""
    check_covers(source, request)
    size_bytes = source.size_bytes(range(source.block_count))
    response = pb.SearchSpanResponse(scan_version=SCAN_VERSION, searched_bytes=size_bytes)
    on_undecodable = partial(report_undecodable, response)
    steps = steps or partial(decoded_steps, source, on_undecodable=on_undecodable)
    offsets, times_ms = range(request.start_offset, request.end_offset), searched_times(request)
    probes = Probes(request, times_ms)
    counts = _counts(request, response)
    names = sorted({name for count in counts for name in count.field_names})
    end_offset = offsets.stop
    for rows, index in steps(Selection(offsets, times_ms, "", True), request.topic, names):
        if end_offset < offsets.stop and (is_late() or not counts):
            rest, blocks = range(offsets.start, end_offset), range(index + 1)
            response.searched_bytes -= source.size_bytes(blocks)
            response.remaining.add(
                start_offset=rest.start,
                end_offset=rest.stop,
                bound_ms=source.bound_ms(blocks, rest, backwards=True, is_late=lambda: False),
            )
            break
        counts = _count(rows, end_offset, counts, probes, response.ByteSize())
        end_offset = rows.offsets.item(0)
    probes.finish(source, response.probes)
    return response


def _counts(request: pb.SearchSpanRequest, response: pb.SearchSpanResponse) -> list[QueryCount]:
    counts = []
    for asked in request.standing:
        result = response.standing.add()
        try:
            counts.append(QueryCount(asked, request.topic, result))
        except ValueError as error:  # The broker that accepted the query may have another version.
            result.loss = f"the leader cannot parse the query: {error}"
    return counts


def _count(
    rows: SharedRows, end_offset: int, counts: list[QueryCount], probes: Probes, size_bytes: int
) -> list[QueryCount]:
    """Count the rows before an offset, and return the queries that have counted all of them."""
    for text, probe in list(probes.pending.items()):
        if (probe.decide(rows).certain & rows.wanted).any():
            del probes.pending[text]
    deadline_s, is_late, unfinished = time.process_time() + _STEP_S, False, []
    for count in counts:
        result = count.result
        if is_late or size_bytes > _RESPONSE_BYTES:
            result.stop_offset = end_offset
            continue
        size_bytes -= result.ByteSize()
        try:
            if len(counts) > _INDEXED_QUERIES_MAX or rows.may_match(count.query):
                count.add(rows, probes)
        except (OSError, UnreadableError, NotCachedError):
            raise
        except Exception as error:  # noqa: BLE001 (one query must not stop all other alerts)
            result.loss = f"some lines could not be counted ({type(error).__name__})"
        size_bytes += result.ByteSize()
        is_late = time.process_time() > deadline_s
        if not result.HasField("stop_offset"):
            unfinished.append(count)
    return unfinished
