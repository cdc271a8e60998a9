"""Searches the chunks that are only in the archive."""

import asyncio
from contextlib import nullcontext, suppress
from functools import partial

from msgspec import msgpack

from millstream_protocol.errors import Reason
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.archive.manifests.format import ArchivedSegment, PageRef
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.broker.fetch.search_chunks import archived_chunk, in_time_range
from millstream_server.broker.replicas.archive_access import (
    ArchiveAccess,
    LostObjectError,
    not_archived,
)
from millstream_server.logs.index.layout import FIRST_READ_BYTES
from millstream_server.logs.queries.workers import Workers
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.sealed.cached import Missing


class ArchiveSearch:
    """Divides a chunk by the manifest, and downloads the ranges that a worker needs to scan it."""

    def __init__(self, access: ArchiveAccess, workers: Workers, worker_count: int) -> None:
        self._access = access
        self._workers = workers
        # A search has many archived chunks in flight. Local scans must not queue behind them all.
        self._turns = asyncio.Semaphore(worker_count + 1)

    async def search(self, log: Log, request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
        """Scan or divide a chunk. The response reports failures of the archive. Raises
        ServiceError if a worker fails."""
        retrying = partial(self._access.retrying, log, request.start_offset)
        try:
            with suppress(LostObjectError):  # If only the index is lost, a scan still finds all.
                return await retrying(partial(self._attempt, log, request, with_index=True))
            return await retrying(partial(self._attempt, log, request, with_index=False))
        except LostObjectError as error:
            return pb.SearchSpanResponse(error=Reason.STORAGE_ERROR.number, message=str(error))
        except StorageError as error:
            # A search applies this failure to other chunks too, so it must not name an offset.
            cause = error.__cause__ or error
            failure = f"older lines are left out, because the archive is unavailable: {cause}"
            return pb.SearchSpanResponse(archive_failure=failure)

    async def _attempt(
        self, log: Log, request: pb.SearchSpanRequest, *, with_index: bool
    ) -> pb.SearchSpanResponse:
        access, start, end = self._access, request.start_offset, request.end_offset
        folder, head = await access.head(log.key, end)
        if start < head.start_offset:
            raise not_archived(start)
        spans = head.spans
        while True:
            spans = tuple(
                span for span in spans if span.base_offset < end and start < span.end_offset
            )
            chunks = [
                archived_chunk(
                    log, span, range(span.base_offset, span.end_offset), range(start, end)
                )
                for span in spans
            ]
            remaining = in_time_range(chunks, request)
            if len(spans) > 1 or not remaining:
                response = pb.SearchSpanResponse(remaining=remaining)
                break
            [span] = spans
            if not isinstance(span, PageRef):
                response = await self._scan(request, folder, span, with_index=with_index)
                break
            spans = await access.wait(access.manifests.page(folder, span))
        for rest in response.remaining:
            rest.is_archived = True
        return response

    async def _scan(
        self,
        request: pb.SearchSpanRequest,
        folder: PartitionFolder,
        segment: ArchivedSegment,
        *,
        with_index: bool,
    ) -> pb.SearchSpanResponse:
        """Repeat a scan until the cache has all that it reads. Raises StoreError."""
        access, task = self._access, pb.ScanTask(request=request)
        parquet, index = access.file(folder, segment, segment.parquet), None
        tail = parquet.size_bytes - segment.tail_bytes, segment.tail_bytes
        missing = [Missing(parquet, (tail,), is_index=True)]
        if with_index and segment.index is not None:
            index = access.file(folder, segment, segment.index)
            missing.append(Missing(index, ((0, FIRST_READ_BYTES),), is_index=True))
        worker_us = 0
        with access.lease() as lease:
            while missing:
                await access.wait(lease.load(missing))
                async with nullcontext() if request.is_urgent else self._turns:
                    task.archived.parquet = msgpack.encode(lease.view(parquet))
                    if index is not None:
                        task.archived.index = msgpack.encode(lease.view(index))
                    result = await self._workers.run(task)
                worker_us += result.missing.worker_us
                missing = []
                if result.HasField("missing"):
                    missing.append(msgpack.decode(result.missing.ranges, type=Missing))
        if result.HasField("unreadable"):
            raise access.corrupt(parquet.key, result.unreadable)
        if index is not None and result.index_error:
            raise access.corrupt(index.key, result.index_error)
        result.response.worker_us += worker_us
        return result.response
