"""`PartitionSearchService`: the steps of a search that run on the leader of a partition."""

import copy
import os

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.broker.replicas.isolation import READ_COMMITTED, READ_UNCOMMITTED
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.logs.queries.scanning.workers import Workers
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.storage.log.chunks import FileRange, StoredChunk
from millstream_server.storage.model.errors import StorageError

# Unless the newest hits come first, a search scans its whole range anyway. Larger chunks then mean
# less work for the broker's event loop.
_FULL_SCAN_FACTOR = 4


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
                found.size_bytes = replica.log.size_bytes
                found.end_offset = self._reader.end_offset(replica, READ_COMMITTED)
                latest_offset = self._reader.latest_offset(replica, READ_UNCOMMITTED)
                found.has_open_transaction = found.end_offset < latest_offset
                if (newest_ms := replica.log.newest_ms()) is not None:
                    found.newest_ms = newest_ms
            except ServiceError as error:
                found.error, found.message = error.reason.number, error.message
        return response

    async def search_span(
        self, request: pb.SearchSpanRequest, caller: Caller
    ) -> pb.SearchSpanResponse:
        """Scan a chunk, or divide it if it is too large. Raises ServiceError."""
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
            if isinstance(found, FileRange):
                response = await self._scan(replica, request, found)
            else:
                response.remaining.extend(_in_time_range(found, request))
        if deleted:
            response.error = Reason.OFFSET_OUT_OF_RANGE.number
            response.message = (
                f"offsets {deleted[0]} to {deleted[-1]} were deleted before they were searched"
            )
        return response

    async def _scan(
        self, replica: Replica, request: pb.SearchSpanRequest, found: FileRange
    ) -> pb.SearchSpanResponse:
        source = pb.SegmentSource(
            path=os.fsencode(os.path.abspath(found.path)),  # noqa: ASYNC240 - does no I/O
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
        result = await self._workers.run(pb.ScanTask(request=request, segment=source))
        if result.HasField("response"):
            self._context.counters.searched_bytes += result.response.searched_bytes
            return result.response
        # The log's own reader tells corruption from a file that was deleted or replaced meanwhile.
        await self._reader.verify(replica, request.start_offset, found.size_bytes)
        raise ServiceError(Reason.UNAVAILABLE, f"a segment could not be read: {result.unreadable}")


def _in_time_range(
    chunks: list[StoredChunk], request: pb.SearchSpanRequest
) -> list[pb.RemainingSpan]:
    """Return the chunks that the time index does not exclude."""
    limits_ms = [request.since_ms] if request.HasField("since_ms") else []
    if request.HasField("after") and not request.newest_first:
        limits_ms.append(request.after.timestamp_ms)
    return [
        pb.RemainingSpan(
            start_offset=chunk.start_offset,
            end_offset=chunk.end_offset,
            size_bytes=chunk.size_bytes,
            bound_ms=chunk.newest_ms if request.newest_first else None,
        )
        for chunk in chunks
        if chunk.newest_ms is None or all(chunk.newest_ms >= limit_ms for limit_ms in limits_ms)
    ]
