"""`PartitionSearchService`: the steps of a search that run on the leader of a partition."""

import copy
import os
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING

from millstream_metadata.exact_case import in_any_case
from millstream_metadata.metadata_version import EXACT_CASE_VERSION
from millstream_metadata.topics.topic_config import SEAL_ENABLE
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.state.isolation import READ_COMMITTED, READ_UNCOMMITTED
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.search.broker.chunks import evicted_chunk, in_time_range
from millstream_server.search.workers import Workers
from millstream_server.storage.log.chunks import FileRange, StoredChunk
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.segment.sealed_segment import SealedSegment

if TYPE_CHECKING:
    from millstream_server.search.broker.archive_search import ArchiveSearch

# Unless the newest hits come first, a search scans its whole range anyway. Larger chunks then mean
# less work for the broker's event loop.
_FULL_SCAN_FACTOR = 4
_REPORTED_EPOCHS = 4


class _ChunkMovedError(Exception):
    """The segment of a chunk was replaced, evicted or deleted after it had been located."""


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
        replicas = []
        for wanted in request.partitions:
            with suppress(ServiceError):
                replicas.append(self._replicas.find(wanted.topic_id, wanted.partition))
        waits = self._replicas.transaction_waits
        blocking = await (waits.wait if request.wait_for_transactions else waits.lasting)(replicas)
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
                found.finished_end_offset = replica.finished_end_offset
                if replica in blocking:
                    found.blocking.CopyFrom(blocking[replica])
                for epoch, start_offset in replica.log.epochs.entries[-_REPORTED_EPOCHS:]:
                    found.epoch_starts[epoch] = start_offset
                newest_ms = replica.log.newest_ms()
                if newest_ms is not None:
                    found.newest_ms = newest_ms
                self._include_evicted(replica, found)
                found.rejection = self._rejection(replica)
            except ServiceError as error:
                found.error = error.reason.number
                found.message = error.message
        return response

    def _include_evicted(self, replica: Replica, found: pb.LogRange) -> None:
        """Add the records that are only in the archive. The local ones must have been added before,
        so that a segment that is being evicted counts at least once."""
        local_start = replica.log.local_start_offset
        offsets = range(replica.log.start_offset, local_start)
        if not offsets:
            return
        chunk = self._evicted(replica, offsets)
        found.size_bytes += chunk.size_bytes
        if chunk.newest_ms is None:
            found.ClearField("newest_ms")
        elif found.HasField("newest_ms"):
            found.newest_ms = max(found.newest_ms, chunk.newest_ms)
        elif found.end_offset <= offsets.stop:
            found.newest_ms = chunk.newest_ms

    def _evicted(self, replica: Replica, offsets: range) -> StoredChunk:
        pointer = self._context.cluster.image.archive.pointer(*replica.log.key)
        return evicted_chunk(replica.log, pointer, offsets)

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
        if request.WhichOneof("kind") is None:  # A later release has asked for a new kind.
            raise ServiceError(Reason.UNSUPPORTED, "its leader must be upgraded to run this search")
        return await self.search(request)

    async def search(self, request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
        """Like ``search_span``, for this broker itself."""
        if self._context.cluster.image.metadata_version < EXACT_CASE_VERSION:
            request = _in_any_case(request)
        while True:
            with suppress(_ChunkMovedError):
                return await self._search_once(request)

    async def _search_once(self, request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
        replica = self._replicas.find(request.topic_id, request.partition)
        end = request.end_offset
        is_readable = end <= self._reader.end_offset(replica, READ_COMMITTED)
        if not is_readable and end > self._reader.latest_offset(replica, READ_COMMITTED):
            raise ServiceError(Reason.LOG_TRUNCATED, f"the log no longer reaches offset {end}")
        # In this order, offsets that are deleted meanwhile do not seem to be archived.
        local_start = replica.log.local_start_offset
        deleted = range(request.start_offset, min(end, replica.log.start_offset))
        offsets = range(max(request.start_offset, deleted.stop), end)
        evicted = range(offsets.start, min(end, local_start))
        local = offsets[len(evicted) :]
        if evicted and not local and request.is_archived:
            response = await self._search_archive(replica, _narrowed(request, evicted))
        else:
            response = pb.SearchSpanResponse()
            archived = in_time_range([self._evicted(replica, evicted)], request) if evicted else []
            if local:
                response = await self._search_local(replica, _narrowed(request, local))
            for rest in archived:
                rest.is_archived = True
                response.remaining.append(rest)
        self._context.counters.searched_bytes += response.searched_bytes
        if deleted:
            response.error = Reason.OFFSET_OUT_OF_RANGE.number
            response.message = (
                f"offsets {deleted[0]} to {deleted[-1]} were deleted before they were searched"
            )
        return response

    @cached_property
    def archive(self) -> "ArchiveSearch":
        """The search of the archive and of backups. Raises StorageError without either."""
        from millstream_server.search.broker.archive_search import ArchiveSearch

        return ArchiveSearch(self._replicas, self._workers, self._context.config.search_workers)

    async def _search_archive(
        self, replica: Replica, request: pb.SearchSpanRequest
    ) -> pb.SearchSpanResponse:
        if self._reader.archived is None:
            failure = "older lines are left out, because the leader has no archive.url"
            return pb.SearchSpanResponse(archive_failure=failure)
        response = await self.archive.search(replica.log, request)
        has_failed = response.archive_failure or response.error
        if has_failed and request.start_offset < replica.log.start_offset:
            raise _ChunkMovedError
        return response

    async def _search_local(
        self, replica: Replica, request: pb.SearchSpanRequest
    ) -> pb.SearchSpanResponse:
        start = request.start_offset
        bytes_max = self._context.config.search_chunk_bytes
        if not request.newest_first:
            bytes_max *= _FULL_SCAN_FACTOR
        try:
            found = await self._reader.locate(replica, start, request.end_offset, bytes_max)
            if isinstance(found, list):
                return pb.SearchSpanResponse(remaining=in_time_range(found, request))
            return await self._scan(replica, request, found)
        except ServiceError:
            if start < replica.log.local_start_offset:
                raise _ChunkMovedError from None
            raise

    async def _scan(
        self, replica: Replica, request: pb.SearchSpanRequest, found: FileRange | SealedSegment
    ) -> pb.SearchSpanResponse:
        log = replica.log
        start = request.start_offset
        task = pb.ScanTask(request=request)
        if isinstance(found, FileRange):
            path = found.path
            size_bytes = found.size_bytes
            task.segment.CopyFrom(self._batches(replica, request, found))
        elif start < log.start_offset:  # A trimmed file lacks these rows, which must be reported.
            raise _ChunkMovedError
        else:
            path = found.store.path
            size_bytes = found.size
            task.sealed.parquet_path = _for_worker(found.parquet_path)
            task.sealed.index_path = _for_worker(found.search_index_path)
        result = await self._workers.run(task)
        has_moved = log.segments.holding(start).store.path != path
        if result.needs_refresh and not has_moved:
            log.sealer.request_refresh(start)
        if result.HasField("response"):
            result.response.lacks_sealing = isinstance(found, FileRange) and self._may_seal(replica)
            return result.response
        if has_moved:
            raise _ChunkMovedError
        # Only the log's own reader decides that a file is corrupt.
        await self._reader.verify(replica, start, size_bytes)
        raise ServiceError(Reason.UNAVAILABLE, f"a segment could not be read: {result.unreadable}")

    def _may_seal(self, replica: Replica) -> bool:
        """True if a topic could be sealed, and does not set ``seal.enable`` itself."""
        if replica.settings.sealing or replica.settings.cleanup_compact:
            return False
        topic = self._context.cluster.image.topics.get(replica.log.key.topic_id)
        return topic is not None and not topic.internal and SEAL_ENABLE not in topic.configs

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


def _in_any_case(request: pb.SearchSpanRequest) -> pb.SearchSpanRequest:
    """Return a request that finds the same events as it does on a broker of release 0.7.0."""
    request = copy.copy(request)
    if request.query:
        request.query = in_any_case(request.query)
    for count in request.standing.queries:
        count.query = in_any_case(count.query)
    return request


def _narrowed(request: pb.SearchSpanRequest, offsets: range) -> pb.SearchSpanRequest:
    """Return the request for the last offsets of a chunk."""
    if offsets.start != request.start_offset:
        request = copy.copy(request)  # A local caller retries with the original.
        request.start_offset = offsets.start
    return request


def _for_worker(path: str) -> bytes:
    return os.fsencode(os.path.abspath(path))
