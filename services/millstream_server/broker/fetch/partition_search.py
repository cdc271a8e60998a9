"""`PartitionSearchService`: the steps of a search that run on the leader of a partition."""

import copy
import os
from contextlib import suppress

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.broker.replicas.isolation import READ_COMMITTED, READ_UNCOMMITTED
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.logs.queries.scanning.time_range import unreturned_times
from millstream_server.logs.queries.workers import Workers
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.storage.log.chunks import FileRange, StoredChunk
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.segment.sealed_segment import SealedSegment

# Unless the newest hits come first, a search scans its whole range anyway. Larger chunks then mean
# less work for the broker's event loop.
_FULL_SCAN_FACTOR = 4
_REPORTED_EPOCHS = 4


class _ChunkMovedError(Exception):
    """The segment of a chunk was replaced or deleted after it had been located."""


class PartitionSearch:
    """Searches the committed records of the partitions that this broker leads."""

    def __init__(self, replicas: Replicas, workers: Workers) -> None:
        self._replicas = replicas
        self._reader = replicas.reader
        self._context = replicas.context
        self._workers = workers

    async def get_log_ranges(
        self, request: pb.GetLogRangesRequest, caller: Caller
    ) -> pb.GetLogRangesResponse:
        """Return the readable offsets of partitions. Each succeeds or fails on its own."""
        response = pb.GetLogRangesResponse()
        for wanted in request.partitions:
            found = response.ranges.add()
            try:
                replica = self._replicas.find(wanted.topic_id, wanted.partition)
                found.start_offset = replica.log.start_offset
                found.size_bytes = replica.log.record_bytes
                found.end_offset = self._reader.end_offset(replica, READ_COMMITTED)
                latest_offset = self._reader.latest_offset(replica, READ_UNCOMMITTED)
                found.has_open_transaction = found.end_offset < latest_offset
                for epoch, start_offset in replica.log.epochs.entries[-_REPORTED_EPOCHS:]:
                    found.epoch_starts[epoch] = start_offset
                if (newest_ms := replica.log.newest_ms()) is not None:
                    found.newest_ms = newest_ms
                found.rejection = self._rejection(replica)
            except ServiceError as error:
                found.error, found.message = error.reason.number, error.message
        return response

    def _rejection(self, replica: Replica) -> str:
        try:
            replica.state.check_produce(None, acks_all=True)
            self._context.disk.check_accepted(replica.state)
        except ServiceError as error:
            return error.message
        return ""

    async def search_span(
        self, request: pb.SearchSpanRequest, caller: Caller
    ) -> pb.SearchSpanResponse:
        """Scan a chunk, or divide it if it is too large. Raises ServiceError."""
        while True:
            with suppress(_ChunkMovedError):
                return await self._search_once(request)

    async def _search_once(self, request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
        replica = self._replicas.find(request.topic_id, request.partition)
        end = request.end_offset
        is_readable = end <= self._reader.end_offset(replica, READ_COMMITTED)
        if not is_readable and end > self._reader.latest_offset(replica, READ_COMMITTED):
            raise ServiceError(Reason.LOG_TRUNCATED, f"the log no longer reaches offset {end}")
        deleted = range(request.start_offset, min(end, replica.log.start_offset))
        if deleted:  # A local caller retries with the same request, so it must not change.
            request = copy.copy(request)
            request.start_offset = deleted.stop
        response = pb.SearchSpanResponse()
        if request.start_offset < end:
            bytes_max = self._context.config.search_chunk_bytes
            if not request.newest_first:
                bytes_max *= _FULL_SCAN_FACTOR
            found = await self._reader.locate(replica, request.start_offset, end, bytes_max)
            if isinstance(found, list):
                response.remaining.extend(_in_time_range(found, request))
            else:
                response = await self._scan(replica, request, found)
        if deleted:
            response.error = Reason.OFFSET_OUT_OF_RANGE.number
            response.message = (
                f"offsets {deleted[0]} to {deleted[-1]} were deleted before they were searched"
            )
        return response

    async def _scan(
        self, replica: Replica, request: pb.SearchSpanRequest, found: FileRange | SealedSegment
    ) -> pb.SearchSpanResponse:
        log, start = replica.log, request.start_offset
        task = pb.ScanTask(request=request)
        if isinstance(found, FileRange):
            path, size_bytes = found.path, found.size_bytes
            task.segment.CopyFrom(self._batches(replica, request, found))
        elif start < log.start_offset:  # A trimmed file lacks these rows, which must be reported.
            raise _ChunkMovedError
        else:
            path, size_bytes = found.store.path, found.size
            task.sealed.parquet_path = _for_worker(found.parquet_path)
            task.sealed.index_path = _for_worker(found.search_index_path)
        result = await self._workers.run(task)
        has_moved = log.segments.holding(start).store.path != path
        if result.needs_refresh and not has_moved:
            log.sealer.request_refresh(start)
        if result.HasField("response"):
            self._context.counters.searched_bytes += result.response.searched_bytes
            return result.response
        if has_moved:
            raise _ChunkMovedError
        # Only the log's own reader decides that a file is corrupt.
        await self._reader.verify(replica, start, size_bytes)
        raise ServiceError(Reason.UNAVAILABLE, f"a segment could not be read: {result.unreadable}")

    def _batches(
        self, replica: Replica, request: pb.SearchSpanRequest, found: FileRange
    ) -> pb.SegmentSource:
        source = pb.SegmentSource(
            path=_for_worker(found.path),
            position=found.position,
            size_bytes=found.size_bytes,
            log_append_time=replica.settings.original_log_append_time,
        )
        try:
            aborted = self._reader.aborted(replica, request.start_offset, request.end_offset)
        except StorageError as error:
            raise replica.read_error(error) from None
        for transaction in aborted:
            source.aborted.add(
                producer_id=transaction.producer_id,
                first_offset=transaction.first_offset,
                marker_offset=transaction.marker_offset,
            )
        return source


def _for_worker(path: str) -> bytes:
    return os.fsencode(os.path.abspath(path))


def _in_time_range(
    chunks: list[StoredChunk], request: pb.SearchSpanRequest
) -> list[pb.RemainingSpan]:
    """Return the chunks whose timestamps may be in the search's time range."""
    times_ms = unreturned_times(request)
    return [
        pb.RemainingSpan(
            start_offset=chunk.start_offset,
            end_offset=chunk.end_offset,
            size_bytes=chunk.size_bytes,
            bound_ms=chunk.newest_ms if request.newest_first else chunk.oldest_ms,
        )
        for chunk in chunks
        if (chunk.newest_ms is None or chunk.newest_ms >= times_ms.start)
        and (chunk.oldest_ms is None or chunk.oldest_ms < times_ms.stop)
    ]
