"""Scans the batches of one chunk. No I/O.

The scan runs in the direction of the search. It stops early when it has enough hits or has used up
its time, and then returns the rest of the chunk.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import pairwise, repeat

from millstream._search.deep_json import DEPTH_MAX
from millstream.record import BatchHeader, CorruptBatchError
from millstream.v1 import errors_pb2
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.line.fields import Line
from millstream_server.logs.queries.language.parser import QueryError, parse_query
from millstream_server.logs.queries.language.terms import Term
from millstream_server.logs.queries.scanning.candidates import BatchRecords, batch_records
from millstream_server.logs.queries.scanning.frames import Frames
from millstream_server.logs.queries.scanning.needles import Prefilter
from millstream_server.logs.queries.scanning.results import Counts, Hits
from millstream_server.storage.batches.aborted_batches import Aborted, AbortedBatches
from millstream_server.storage.batches.kafka_batches import RECORDS_AT
from millstream_server.storage.batches.payloads import uncompressed
from millstream_server.storage.batches.timestamp_types import has_append_time

# The rest of a chunk is divided, so that later scans read little more than they need.
_REST_PIECES = 4
# The last scan of a piece is a short one, so a piece should be long enough for this many scans.
_SCANS_PER_PIECE = 3
# Locating the records of a large batch can use up the time. A scan that is late still examines one
# in this many of its records, which limits how often they are located.
_LATE_SCANS_PER_BATCH = 64
# Each search for needles passes over its data several times, so that data should fit in the cache.
_GROUP_BYTES = 512 * 1024
_FAR_MS = 1 << 64


def scan(
    data: bytes,
    request: pb.SearchSpanRequest,
    *,
    log_append_time: bool,
    is_late: Callable[[], bool],
    aborted: Iterable[Aborted] = (),
) -> pb.SearchSpanResponse:
    """Scan framed batches, except those of the ``aborted`` transactions. ``log_append_time`` is the
    topic's original timestamp type. Raises CorruptBatchError if the data is corrupt or does not
    cover the chunk."""
    frames = Frames(data)
    if not frames.ends or not (
        frames.header(0).base_offset <= request.start_offset < frames.header(0).next_offset
        and request.end_offset <= frames.header(len(frames.ends) - 1).next_offset
    ):
        raise CorruptBatchError("the batches do not have the expected offsets")
    try:
        return _Scan(frames, request, log_append_time, is_late, aborted).run()
    except QueryError as error:  # The broker that accepted the query may have another version.
        return pb.SearchSpanResponse(
            error=errors_pb2.ERROR_REASON_INVALID_REQUEST,
            message=f"the leader cannot parse the query: {error}",
        )


@lru_cache(maxsize=16)
def _compiled(text: str) -> tuple[Term | None, Prefilter]:
    query = parse_query(text)
    return query, Prefilter(query.required() if query else ())


class _Scan:
    def __init__(
        self,
        frames: Frames,
        request: pb.SearchSpanRequest,
        log_append_time: bool,
        is_late: Callable[[], bool],
        aborted: Iterable[Aborted],
    ) -> None:
        self._aborted = AbortedBatches(aborted)
        self._frames = frames
        self._request = request
        self._log_append_time = log_append_time
        self._is_late = is_late
        self._query, self._prefilter = _compiled(request.query)
        self._backwards = request.newest_first
        self._results = Counts(request) if request.HasField("count") else Hits(request, self._query)
        self._response = pb.SearchSpanResponse()
        # The index and the records of the batch that was scanned last.
        self._current: tuple[int, BatchRecords] | None = None
        # The range of timestamps, and the position of the last hit that was returned before.
        self._since_ms = request.since_ms if request.HasField("since_ms") else -_FAR_MS
        self._until_ms = request.until_ms if request.HasField("until_ms") else _FAR_MS
        self._after: tuple[int, int] | None = None
        if request.HasField("after"):
            self._after = request.after.timestamp_ms, request.after.offset
            if self._backwards:
                self._until_ms = min(self._until_ms, request.after.timestamp_ms + 1)
            else:
                self._since_ms = max(self._since_ms, request.after.timestamp_ms)

    def run(self) -> pb.SearchSpanResponse:
        response = self._response
        response.searched_bytes = len(self._frames.data)
        for index, positions in self._batches():
            header = self._frames.header(index)
            stop = self._scan_batch(index, header, positions)
            if stop is None and self._is_late():
                stop = header.base_offset if self._backwards else header.next_offset
            if stop is not None:
                response.remaining.extend(self._rest(index, stop))
                break
        rest_bytes = sum(chunk.size_bytes for chunk in response.remaining)
        response.searched_bytes -= min(rest_bytes, response.searched_bytes)
        self._results.write(response)
        return response

    def _batches(self) -> Iterator[tuple[int, list[int] | None]]:
        """Yield the batches that may have hits. For an uncompressed batch, also yield the positions
        of needles in the chunk, unless any of its records may match."""
        frames, direction = self._frames, -1 if self._backwards else 1
        compressed = set(frames.compressed)
        for group in frames.groups(_GROUP_BYTES)[::direction]:
            start, end = frames.starts[group[0]], frames.ends[group[-1]]
            positions = None
            if not compressed.issuperset(group):
                positions = self._prefilter.positions_in(frames.view[start:end])
            if positions is None:
                yield from zip(group[::direction], repeat(None))
                continue
            found: dict[int, list[int]] = {index: [] for index in compressed.intersection(group)}
            for position in positions:
                index = bisect_right(frames.ends, start + position)
                found.setdefault(index, []).append(start + position)
            yield from sorted(found.items(), reverse=self._backwards)

    def _scan_batch(
        self, index: int, header: BatchHeader, positions: list[int] | None
    ) -> int | None:
        """Scan a batch. If the scan must stop within it, return the offset at which the scanned
        part borders on the rest."""
        if not self._has_lines(header) or self._newest_ms(header) < self._since_ms:
            return None
        frames = self._frames
        try:
            if header.codec:
                payload = memoryview(uncompressed(frames.batch(index), header))
                positions = self._prefilter.positions_in(payload)
            else:
                start = frames.starts[index] + header.payload_start
                start += RECORDS_AT if header.is_kafka else 0
                payload = frames.view[start : frames.ends[index]]
                positions = positions and [one - start for one in positions if one >= start]
            if positions == []:
                return None
            records = batch_records(payload, header)
            self._current = index, records
            return self._scan_records(records, header, positions)
        except ValueError as error:
            self._response.error = errors_pb2.ERROR_REASON_CORRUPT_BATCH
            self._response.message = (
                f"the batch at offset {header.base_offset} cannot be decoded: {error}"
            )
            return None

    def _scan_records(
        self, records: BatchRecords, header: BatchHeader, positions: list[int] | None
    ) -> int | None:
        request, query, results, after = self._request, self._query, self._results, self._after
        offsets, topic = range(request.start_offset, request.end_offset), request.topic
        backwards, newest_ms = self._backwards, self._newest_ms(header)
        by_append = has_append_time(header, self._log_append_time)
        needs_lines = query is not None or results.needs_lines
        examined_min = header.record_count // _LATE_SCANS_PER_BATCH
        candidates = records.candidates(offsets, positions, backwards=backwards)
        for examined, fields in enumerate(candidates):
            offset = header.base_offset + fields[1]
            time_ms = newest_ms if by_append else header.base_timestamp_ms + fields[0]
            sort_ms = time_ms if time_ms < newest_ms else newest_ms
            if offset not in offsets or not self._since_ms <= sort_ms < self._until_ms:
                continue
            if (
                after
                and sort_ms == after[0]
                and (offset >= after[1] if backwards else offset <= after[1])
            ):
                continue
            line = Line(topic, *fields[2:]) if needs_lines else None
            if line is not None and line.is_too_deep:
                self._response.error = errors_pb2.ERROR_REASON_REQUEST_TOO_LARGE
                self._response.message = (
                    f"the line at offset {offset} was searched as plain text, because it is nested "
                    f"more than {DEPTH_MAX:,} levels deep"
                )
            if query is None or (line is not None and query.matches(line)):
                results.add(sort_ms, time_ms, offset, header.leader_epoch, fields, line)
            if results.is_full or (examined >= examined_min and self._is_late()):
                return offset if backwards else offset + 1
        return None

    def _has_lines(self, header: BatchHeader) -> bool:
        if header.is_control or not header.record_count:
            return False
        return self._aborted.transaction_of(header) is None

    def _newest_ms(self, header: BatchHeader) -> int:
        by_append = has_append_time(header, self._log_append_time)
        return header.append_timestamp_ms if by_append else header.max_timestamp_ms

    def _rest(self, index: int, stop: int) -> Iterator[pb.RemainingSpan]:
        """Yield the part of the chunk that is beyond the offset ``stop``, which lies in or next to
        the batch ``index``."""
        request, frames = self._request, self._frames
        if self._backwards:
            start, end, batches = request.start_offset, stop, range(index + 1)
        else:
            start, end, batches = stop, request.end_offset, range(index, len(frames.ends))
        if start >= end:
            return
        has_bounds = self._results.is_full and not request.HasField("count")
        scanned = max(1, request.end_offset - request.start_offset - (end - start))
        count = min(len(batches), _REST_PIECES, 1 + (end - start) // (_SCANS_PER_PIECE * scanned))
        for low, high in pairwise(len(batches) * one // count for one in range(count + 1)):
            piece = batches[low:high]
            chunk = pb.RemainingSpan(
                start_offset=max(start, frames.header(piece[0]).base_offset),
                end_offset=min(end, frames.header(piece[-1]).next_offset),
                size_bytes=frames.size_bytes(piece[0], piece[-1]),
            )
            if chunk.start_offset >= chunk.end_offset:
                continue
            if has_bounds and (bound_ms := self._bound_ms(piece, range(start, end))) is not None:
                chunk.bound_ms = bound_ms
            yield chunk

    def _bound_ms(self, indexes: range, offsets: range) -> int | None:
        """Return the first timestamp, in the direction of the search, of the records that some
        batches have at these offsets. Returns None if it is not known."""
        first, times_ms = max if self._backwards else min, []
        for index in indexes:
            header, records = self._frames.header(index), None
            if self._current is not None and self._current[0] == index:
                records = self._current[1]
            elif self._is_late():
                return None
            if not self._has_lines(header):
                continue
            newest_ms = self._newest_ms(header)
            if has_append_time(header, self._log_append_time) or (self._backwards and not records):
                times_ms.append(newest_ms)
                continue
            try:
                if records is None:
                    payload = uncompressed(self._frames.batch(index), header)
                    records = batch_records(memoryview(payload), header)
                if deltas_ms := records.time_deltas_ms(offsets):
                    times_ms.append(min(newest_ms, header.base_timestamp_ms + first(deltas_ms)))
            except ValueError:  # The scan of this batch will report the error.
                return None
        return first(times_ms, default=None)
