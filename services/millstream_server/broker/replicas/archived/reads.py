"""Reads archived records by offset, in the way that sealed ones are read: a read returns rebuilt
batches from memory, or asks ``Filling`` for them and runs again. No thread waits for the archive.
"""

import asyncio
from functools import partial

from millstream_server.archive.binding import ArchiveBinding
from millstream_server.archive.cache.folder import CacheFolder
from millstream_server.broker.replicas.archive_access import ArchiveAccess
from millstream_server.broker.replicas.archived.downloads import Downloads
from millstream_server.broker.replicas.archived.lookups import ArchivedLookups
from millstream_server.broker.replicas.archived.segments import ArchivedSegments, OpenSegment
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.filling import ArchivedFill, UnloadedError
from millstream_server.broker.replicas.jobs import run_job
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.runs import measure
from millstream_server.runtime.system.interfaces import Executor, Files
from millstream_server.storage.log.filled_spans import FilledSpan
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.aborted import AbortedIndex
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.run import Run

_CACHE_FOLDER = "archive-cache"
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
        self, context: BrokerContext, archive: ArchiveBinding, files: Files, thread: Executor
    ) -> None:
        self._context = context
        self._spans = context.directory.filled
        folder = CacheFolder(files, f"{context.directory.path}/{_CACHE_FOLDER}", thread)
        self.access = ArchiveAccess(context, archive, folder)
        self.problems = self.access.problems
        self._segments = ArchivedSegments(context, self.access)
        self._downloads = Downloads(context, self.access, self._segments)
        self.lookups = ArchivedLookups(context, self.access, self._segments)

    async def run(self) -> None:
        """Maintain the caches and the list of lost objects, until cancelled."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._check_periodically(), name="archive-read-checks")
                while True:
                    await asyncio.sleep(_SHRINK_S)
                    self.access.cache.shrink()
        finally:
            await self._downloads.close()
            await self.access.cache.close()

    def prepare(self, replica: Replica, offset: int) -> bool:
        """See ``Reader.prepare``."""
        is_filled = self._spans.find(_span_name(replica.log), offset) is not None
        return is_filled or self._downloads.prepare(replica, offset)

    def read(
        self, log: Log, offset: int, bytes_max: int, end_offset: int
    ) -> tuple[Run, AbortedIndex]:
        """Return batches within the limits of ``Log.read``, and the aborted transactions of their
        segment. Raises UnloadedError. Any thread."""
        if offset >= end_offset:
            return measure(b"", offset), AbortedIndex()
        spans, name = self._spans, _span_name(log)
        if (span := spans.find(name, offset)) is None:
            raise self._unloaded(log, name, offset, bytes_max, is_ahead=False)
        assert isinstance(span, _ArchivedSpan)
        frames, next_offset = span.read(offset, bytes_max, end_offset)
        ahead, is_read = span.next_offset, next_offset == span.next_offset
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
            return await self.access.retrying(log, offset, fill)
        except StorageError as error:
            if offset < log.start_offset or log.failure is not None:
                return None  # The read runs again, and reports that the records were deleted.
            self._downloads.note_failure(log.key, offset, error)
            raise

    async def _fill(self, log: Log, name: str, offset: int, bytes_max: int) -> FilledSpan:
        downloads = self._downloads
        segment = downloads.ready_segment(log.key, offset) or await self._segments.open(log, offset)
        if sequential_bytes := self._spans.fill_bytes(log.key, offset):
            downloads.read_ahead(log, segment, offset)
        seam, bytes_min = max(log.local_start_offset, offset + 1), max(bytes_max, sequential_bytes)
        try:
            frames = await self._segments.fill(segment, offset, seam, bytes_min)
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
            await self.problems.check()


def _span_name(log: Log) -> str:
    """Name a log's archived spans. After a trim or a truncation, the older ones are not found."""
    return f"archive/{log.key.folder_name}/{log.generation}/{log.start_offset}"
