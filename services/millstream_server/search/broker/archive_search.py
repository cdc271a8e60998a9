"""Searches the chunks that are only in the archive or in a backup."""

import asyncio
from contextlib import nullcontext, suppress
from functools import partial

from msgspec import msgpack

from millstream_protocol.errors import Reason
from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.archive.backup_objects.manifest import BackupGap
from millstream_server.archive.broker.reading.errors import LostObjectError
from millstream_server.archive.broker.reading.listing import EntryListing
from millstream_server.archive.broker.reading.reads import remote_reads
from millstream_server.archive.manifests.format import ArchivedSegment, PageRef
from millstream_server.archive.manifests.loader import between
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.runtime.system.cache_budget import CacheBudget, LruCache
from millstream_server.sealing.index.layout import FIRST_READ_BYTES
from millstream_server.search.broker.chunks import archived_chunk, in_time_range
from millstream_server.search.workers import Workers
from millstream_server.storage.log.chunks import StoredChunk
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.sealed.cached import MissingRanges

_PLAIN_GROUPS_BYTES = 32 << 20
_FILE_ENTRY_BYTES = 1024


class ArchiveSearch:
    """Divides a chunk by the manifest, and downloads the ranges that a worker needs to scan it."""

    def __init__(self, replicas: Replicas, workers: Workers, worker_count: int) -> None:
        tier = remote_reads(replicas)
        self._access = tier.access
        self._segments = tier.segments
        self._workers = workers
        # A search has many archived chunks in flight. Only a few may hold their batches in memory.
        self._turns = asyncio.Semaphore(worker_count + 1)
        # An archived file gets no refresh, and an idle worker exits. Without this memory, searches
        # would download the values of an earlier release again and again to look for schemas.
        self._plain_groups: LruCache[list[int]] = LruCache(budget=CacheBudget(_PLAIN_GROUPS_BYTES))

    async def search(self, log: Log, request: pb.SearchSpanRequest) -> pb.SearchSpanResponse:
        """Scan or divide a chunk. The response reports failures of the archive. Raises
        ServiceError if a worker fails."""
        retrying = partial(self._access.retrying, log.key, request.start_offset)
        try:
            with suppress(LostObjectError):  # If only the index is lost, a scan still finds all.
                return await retrying(partial(self._attempt, log, request, with_index=True))
            return await retrying(partial(self._attempt, log, request, with_index=False))
        except LostObjectError as error:
            return pb.SearchSpanResponse(error=Reason.STORAGE_ERROR.number, message=str(error))
        except StorageError as error:
            # A search applies this failure to other chunks too, so it must not name an offset.
            cause = error.__cause__ or error
            is_restoring = self._access.is_restoring(log.key, request.start_offset)
            place = "the backup that is being restored" if is_restoring else "the archive"
            failure = f"older lines are left out, because {place} is unavailable: {cause}"
            return pb.SearchSpanResponse(archive_failure=failure)

    async def _attempt(
        self, log: Log, request: pb.SearchSpanRequest, *, with_index: bool
    ) -> pb.SearchSpanResponse:
        listing = await self._access.listing(log.key, request.start_offset)
        response = await self.search_in(listing, log.config, request, with_index=with_index)
        if listing.offsets.stop < request.end_offset:
            rest = StoredChunk(listing.offsets.stop, request.end_offset, 0, log.evicted_newest_ms)
            response.remaining.extend(in_time_range([rest], request))
        for span in response.remaining:
            span.is_archived = True
        return response

    async def search_in(
        self,
        listing: EntryListing,
        config: LogConfig,
        request: pb.SearchSpanRequest,
        *,
        with_index: bool = True,
    ) -> pb.SearchSpanResponse:
        """Scan or divide the part of a chunk that a listing serves. Raises StoreError too."""
        wanted = range(request.start_offset, min(request.end_offset, listing.offsets.stop))
        spans = listing.spans
        while True:
            spans = tuple(between(spans, wanted.start, wanted.stop))
            chunks = [
                archived_chunk(config, span, range(span.base_offset, span.end_offset), wanted)
                for span in spans
                if not isinstance(span, BackupGap)
            ]
            remaining = in_time_range(chunks, request)
            if len(spans) > 1 or not remaining or wanted.stop < request.end_offset:
                return pb.SearchSpanResponse(remaining=remaining)
            [span] = spans
            if isinstance(span, ArchivedSegment) and not listing.has_erased(span):
                return await self._scan(request, listing, span, with_index=with_index)
            if not isinstance(span, PageRef):
                return await self.scan_batches(listing, config, request)
            spans = await listing.page(span)

    async def scan_batches(
        self, listing: EntryListing, config: LogConfig, request: pb.SearchSpanRequest
    ) -> pb.SearchSpanResponse:
        """Scan the batches that a consumer of one entry would receive, or divide the chunk into
        the entry's pieces. Raises StoreError too."""
        start = request.start_offset
        end = request.end_offset
        segment = await self._segments.open_in(listing, start, config.log_append_time)
        pieces = [piece for piece in segment.pieces_from(start) if piece.base_offset < end]
        if len(pieces) > 1:
            size_bytes = segment.entry.record_bytes // len(segment.pieces)
            chunks = (
                StoredChunk(
                    max(start, piece.base_offset),
                    min(end, piece.end_offset),
                    size_bytes,
                    piece.newest_ms,
                )
                for piece in pieces
            )
            return pb.SearchSpanResponse(remaining=in_time_range(chunks, request))
        await self._segments.download(segment, pieces[0])
        task = pb.ScanTask(request=request)
        task.segment.log_append_time = config.log_append_time
        for transaction in segment.aborted.between(start, end):
            task.segment.aborted.add(**transaction._asdict())
        async with nullcontext() if request.is_urgent else self._turns:
            task.segment.frames = await self._segments.fill(segment, start, end)
            result = await self._workers.run(task)
        if result.HasField("unreadable"):
            raise self._access.corrupt(listing, listing.folder.path, result.unreadable)
        return result.response

    async def _scan(
        self,
        request: pb.SearchSpanRequest,
        listing: EntryListing,
        segment: ArchivedSegment,
        *,
        with_index: bool,
    ) -> pb.SearchSpanResponse:
        """Repeat a scan until the cache has all that it reads. Raises StoreError."""
        access = self._access
        task = pb.ScanTask(request=request)
        parquet = access.file(listing, segment, segment.parquet)
        index = None
        tail = parquet.size_bytes - segment.tail_bytes, segment.tail_bytes
        missing = [MissingRanges(parquet, (tail,), is_index=True)]
        if with_index and segment.index is not None:
            index = access.file(listing, segment, segment.index)
            missing.append(MissingRanges(index, ((0, FIRST_READ_BYTES),), is_index=True))
        task.archived.plain_groups.extend(self._plain_groups.find(parquet.key) or ())
        worker_us = 0
        with access.lease(listing) as lease:
            while missing:
                await listing.store.wait(lease.load(missing))
                task.archived.parquet = msgpack.encode(lease.view(parquet))
                if index is not None:
                    task.archived.index = msgpack.encode(lease.view(index))
                result = await self._workers.run(task)
                worker_us += result.missing.worker_us
                missing = []
                if result.HasField("missing"):
                    missing.append(msgpack.decode(result.missing.ranges, type=MissingRanges))
        if result.HasField("unreadable"):
            raise access.corrupt(listing, parquet.key, result.unreadable)
        if index is not None and result.index_error:
            raise access.corrupt(listing, index.key, result.index_error)
        if result.plain_groups:
            known = self._plain_groups.get(parquet.key, lambda: ([], _FILE_ENTRY_BYTES))
            known.extend({*result.plain_groups}.difference(known))
        result.response.worker_us += worker_us
        return result.response
