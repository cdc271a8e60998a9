"""Reads archived records by offset, in the way that sealed ones are read: a read returns rebuilt
batches from memory, or asks ``SpanFiller`` for them and runs again. No thread waits for the
archive."""

import asyncio
from collections.abc import AsyncIterator
from functools import partial
from operator import attrgetter

from millstream_server.archive.broker.reading.access import ArchiveAccess
from millstream_server.archive.broker.reading.downloads import PieceDownloader
from millstream_server.archive.broker.reading.frames import beginning_at
from millstream_server.archive.broker.reading.lookups import ArchivedLookups
from millstream_server.archive.broker.reading.segments import ArchivedSegments, OpenSegment
from millstream_server.archive.broker.reading.sources import RestoreSources
from millstream_server.archive.cache.folder import CACHE_FOLDER, CacheFolder
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.span_filler import ArchivedFill, UnloadedError
from millstream_server.broker.resources.jobs import run_job
from millstream_server.broker.resources.runs import measure
from millstream_server.runtime.system.interfaces import Executor, Files
from millstream_server.storage.log.filled_spans import FilledSpan
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.aborted import AbortedIndex, AbortedTransaction
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.run import BatchRun

_SHRINK_S = 1


class _ArchivedSpan(FilledSpan):
    def __init__(self, log: Log, name: str, segment: OpenSegment, frames: bytes) -> None:
        super().__init__(log.key, name, frames)
        # The first batch of a cut segment begins below the segment, and lacks the records there.
        self.base_offset = max(self.base_offset, segment.entry.base_offset)
        self.aborted = segment.aborted


class ArchivedReads:
    """Call the methods on the event loop, unless they say "any thread"."""

    def __init__(
        self, replicas: Replicas, archive: ArchiveBinding | None, files: Files, thread: Executor
    ) -> None:
        self._context = context = replicas.context
        self._archive = archive
        self._spans = context.directory.filled
        folder = CacheFolder(files, f"{context.directory.path}/{CACHE_FOLDER}", thread)
        sources = RestoreSources(context, replicas.by_key, archive)
        self.access = ArchiveAccess(context, archive, sources, folder)
        self.problems = self.access.problems
        self.segments = ArchivedSegments(context, self.access, files)
        self._downloads = PieceDownloader(context, self.access, self.segments)
        self.lookups = ArchivedLookups(context, self.access, self.segments)

    async def run(self) -> None:
        """Maintain the caches and the list of lost objects, until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._check_periodically(), name="archive-read-checks")
                while True:
                    await asyncio.sleep(_SHRINK_S)
                    self.access.cache.shrink()
        except asyncio.CancelledError:
            await self._downloads.close()
            await self.access.cache.close()
            await self.access.sources.close()
            raise

    def forget(self) -> None:
        """Drop all downloaded records, because some have been erased."""
        self._downloads.clear()
        self.access.cache.forget("")

    async def batches(
        self, key: LogKey, offsets: range, log_append_time: bool
    ) -> AsyncIterator[bytes]:
        """Yield the framed batches of a restore source, a piece at a time. They cover exactly these
        offsets. Raises StorageError."""

        async def read(offset: int) -> tuple[bytes, int]:
            listing = await self.access.sources.listing(key, offset)
            segment = await self.segments.open_in(listing, offset, log_append_time)
            frames = await self.segments.fill(segment, offset, offsets.stop)
            frames = await run_job(self._context.reads, partial(beginning_at, frames, offset))
            return frames, segment.pieces_from(offset)[0].end_offset

        offset = offsets.start
        while offset < offsets.stop:
            frames, offset = await self.access.retrying_source(key, offset, partial(read, offset))
            yield frames

    async def aborted(self, key: LogKey, offsets: range) -> list[AbortedTransaction]:
        """Return the transactions that overlap some offsets of a restore source, and have their
        abort markers in it, in the order of these markers. Raises StorageError."""
        found: set[AbortedTransaction] = set()

        async def read(offset: int) -> int:
            listing = await self.access.sources.listing(key, offset)
            entry = await listing.entry_at(offset)
            end_offset = min(offsets.stop, listing.offsets_of(entry).stop)
            overlapping = (await listing.aborted(entry)).between(offset, end_offset)
            found.update(each for each in overlapping if each not in listing.interrupted)
            return end_offset

        offset = offsets.start
        while offset < offsets.stop:
            offset = await self.access.retrying_source(key, offset, partial(read, offset))
        return sorted(found, key=attrgetter("marker_offset"))

    def prepare(self, replica: Replica, offset: int) -> bool:
        """Return True if the records at an offset are in memory or downloaded, and otherwise begin
        to download them. Raises ServiceError if that has just failed."""
        is_filled = self._spans.find(_span_name(replica.log), offset) is not None
        return is_filled or self._downloads.prepare(replica, offset)

    def read(
        self, log: Log, offset: int, bytes_max: int, end_offset: int
    ) -> tuple[BatchRun, AbortedIndex]:
        """Return batches within the limits of ``Log.read``, and the aborted transactions of their
        segment. Raises UnloadedError. Any thread."""
        if offset >= end_offset:
            return measure(b"", offset), AbortedIndex()
        spans = self._spans
        name = _span_name(log)
        span = spans.find(name, offset)
        if span is None:
            raise self._unloaded(log, name, offset, bytes_max, is_ahead=False)
        assert isinstance(span, _ArchivedSpan)
        frames, next_offset = span.read(offset, bytes_max, end_offset)
        ahead = span.next_offset
        is_read = next_offset == span.next_offset
        if ahead < min(end_offset, log.local_start_offset) and spans.claim_read_ahead(
            span, is_read=is_read
        ):
            raise self._unloaded(log, name, ahead, bytes_max, is_ahead=True)
        if is_read:
            spans.evict_first(span)
        return measure(frames, offset), span.aborted

    def _unloaded(
        self, log: Log, name: str, offset: int, bytes_max: int, *, is_ahead: bool
    ) -> UnloadedError:
        load = partial(self._load, log, name, offset, bytes_max)
        return UnloadedError(ArchivedFill(name, offset, is_ahead, load))

    async def _load(self, log: Log, name: str, offset: int, bytes_max: int) -> FilledSpan | None:
        try:
            fill = partial(self._fill, log, name, offset, bytes_max)
            return await self.access.retrying(log.key, offset, fill)
        except StorageError as error:
            if offset < log.start_offset or log.failure is not None:
                return None  # The read runs again, and reports that the records were deleted.
            self._downloads.note_failure(log.key, offset, error)
            raise

    async def _fill(self, log: Log, name: str, offset: int, bytes_max: int) -> FilledSpan:
        downloads = self._downloads
        segment = downloads.ready_segment(log.key, offset) or await self.segments.open(log, offset)
        if sequential_bytes := self._spans.fill_bytes(log.key, offset):
            downloads.read_ahead(log, segment, offset)
        seam = max(log.local_start_offset, offset + 1)
        bytes_min = max(bytes_max, sequential_bytes)
        try:
            frames = await self.segments.fill(segment, offset, seam, bytes_min)
        except Exception:
            downloads.discard(log.key, offset)
            raise
        span = await run_job(
            self._context.reads, partial(_ArchivedSpan, log, name, segment, frames)
        )
        self._spans.add(span)
        if span.next_offset == segment.pieces_from(offset)[0].end_offset:
            downloads.discard(log.key, offset)
        return span

    async def _check_periodically(self) -> None:
        while True:
            await asyncio.sleep(self._context.config.archive.check_interval_ms / 1000)
            self._downloads.drop_unused()
            self.access.forget_deleted()
            self.access.sources.drop_finished()
            if self._archive is not None:
                await self.problems.check(self._archive)


def remote_reads(replicas: Replicas) -> ArchivedReads:
    """Return the reads of a broker that has an archive or a restore source. Raises StorageError."""
    reads = replicas.reader.remote()
    assert isinstance(reads, ArchivedReads)
    return reads


def _span_name(log: Log) -> str:
    """Name a log's archived spans. After a trim or a truncation, the older ones are not found."""
    return f"archive/{log.key.folder_name}/{log.generation}/{log.start_offset}"
