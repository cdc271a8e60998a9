"""Creates the replacement for an archived segment from a replica's local segments."""

from contextlib import closing
from functools import partial

from msgspec.structs import replace

from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.writing.transfers import ArchivedSegmentRewriter
from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from millstream_server.archive.segment_upload import SegmentUpload
from millstream_server.broker.resources.jobs import run_job
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.erased_offsets import erased_in
from millstream_server.storage.model.errors import LogChangedError, StorageError
from millstream_server.storage.sealed.jobs import Failed, RewriteJob, SealedSource
from millstream_server.storage.segment.sealed_segment import SealedSegment


class SegmentRebuilder(ArchivedSegmentRewriter):
    """Works on leaders and followers. Replicas seal at different offsets, so the archived segment
    may span several local ones, and may begin and end inside them."""

    def __init__(self, context: ArchiverContext, folder: PartitionFolder, log: Log) -> None:
        super().__init__(context, folder, log.config)
        self._log = log
        self._scratch_path = log.path

    async def rebuild(self, offsets: range, stem: ObjectStem) -> ArchivedSegment:
        """Upload some local offsets as one segment, without the records of any erasure."""
        context = self._context
        log = self._log
        generation = log.generation
        erasures = await context.broker.erasures.read() if self._erasure_count else []
        segments = self._sealed_segments(offsets)
        aborted = log.aborted_between(offsets.start, offsets.stop)
        upload = SegmentUpload(stem, offsets, log.epochs.entries, aborted)
        size_bytes = sum(segment.disk_bytes for segment in segments)
        sources = [
            SealedSource(segment.sealed_paths, segment.base_offset, segment.tail.next_offset)
            for segment in segments
        ]
        async with (
            context.scratch,
            self._temporary(0) as shortened,
            self._temporary(size_bytes) as target,
        ):
            if sources[-1].end_offset > offsets.stop:
                shorten = partial(self._shortened, sources[-1], shortened.outline, offsets.stop)
                sources[-1] = await run_job(context.thread, shorten)
            job = RewriteJob(
                tuple(sources),
                target,
                log.config.log_append_time,
                log.config.producer_expiry_ms,
                start_offset=offsets.start,
                erased=erased_in(erasures, *log.key).overlapping(offsets.start, offsets.stop),
                now=context.clock.timeline(),
            )
            result = await context.broker.sealing.rewrites.run(job)
            if isinstance(result, Failed):
                raise StorageError(f"{result.path}: {result.message}")
            rebuilt = await self._send(upload, target)
        if log.generation != generation or self._erasure_count != len(erasures):
            # A new erasure may already have passed the folder.
            await context.archive.store.delete([*map(self._folder.key, rebuilt.names)])
            raise LogChangedError("records were truncated or erased during the upload")
        return rebuilt

    @property
    def _erasure_count(self) -> int:
        return len(self._context.broker.cluster.image.backups.erasures)

    def _sealed_segments(self, offsets: range) -> list[SealedSegment]:
        overlapping = [
            segment
            for segment in self._log.segments.all
            if segment.base_offset < offsets.stop and segment.tail.next_offset > offsets.start
        ]
        sealed = [segment for segment in overlapping if isinstance(segment, SealedSegment)]
        if offsets.start < self._log.local_start_offset or not overlapping:
            raise LogChangedError("the records have left the disk")
        if sealed != overlapping or sealed[-1].tail.next_offset < offsets.stop:
            raise StorageError("the local records are not sealed yet")
        return sealed

    def _shortened(self, source: SealedSource, outline_path: str, end_offset: int) -> SealedSource:
        """Return a source that ends at an offset, through a copy of its outline."""
        with closing(self._files.open(source.paths.outline, read_only=True)) as file:
            self._write(outline_path, 0, memoryview(file.read(0, file.size())))
        self._shorten_outline(outline_path, end_offset)
        paths = replace(source.paths, outline=outline_path)
        return SealedSource(paths, source.base_offset, end_offset)
