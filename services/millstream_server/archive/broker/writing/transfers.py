"""Creates archived segments: from a local segment, or from a part of an archived one.

A whole local segment is uploaded as it is. Anything else goes through temporary files: for example,
a trim at offset 150 downloads the segment with the offsets 100 to 199, has the sealing worker
rewrite it from 150 on, and uploads the result under new names. The worker verifies every file
before its upload.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from functools import partial

from msgspec.structs import astuple

from millstream.record import CorruptBatchError
from millstream.record.batch import frame
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.broker.rules.outlines import batches_below
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.manifests.format import ArchivedSegment, ObjectRef
from millstream_server.archive.manifests.names import (
    INDEX,
    OUTLINE,
    PARQUET,
    ObjectStem,
    PartitionFolder,
)
from millstream_server.archive.segment_upload import SegmentUpload
from millstream_server.archive.store.errors import CorruptSourceError, StoreError
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.system.checkpoint import TEMPORARY_SUFFIX
from millstream_server.sealing.broker.rules import free_bytes_min
from millstream_server.storage.log.log_reader import check_job_failure
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.erased_offsets import NO_OFFSETS, ErasedOffsets
from millstream_server.storage.model.errors import LogChangedError, StorageError
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.seal_plan import RewriteKind
from millstream_server.storage.sealed.jobs import (
    Failed,
    FindErasedJob,
    FoundErased,
    RewriteJob,
    SealedPaths,
    SealedSource,
    Verified,
    VerifyJob,
)
from millstream_server.storage.segment.scan import CorruptSegmentError, read_batches
from millstream_server.storage.segment.sealed_segment import SealedSegment

_DOWNLOAD_BYTES = 4 * 1024 * 1024


class UnusableFilesError(StorageError):
    """Files that were to be uploaded are missing or corrupt, or have changed."""


class ArchivedSegmentRewriter:
    """Rewrites the archived segments in a folder, whose topic may have been deleted. The methods
    raise StoreError, ServiceError, StorageError and OSError."""

    def __init__(
        self, context: ArchiverContext, folder: PartitionFolder, config: LogConfig
    ) -> None:
        self._context = context
        self._folder = folder
        self._config = config
        self._files = context.broker.directory.files
        self._scratch_path = context.broker.directory.path

    async def erase(
        self, segment: ArchivedSegment, erased: ErasedOffsets, stem: ObjectStem
    ) -> ArchivedSegment:
        """Return a copy without the erased records, or the segment itself if it has none."""
        offsets = segment.base_offset, segment.end_offset
        erased = erased.overlapping(*offsets)
        if not erased:
            return segment
        return await self.copy_part(segment, range(*offsets), stem, erased)

    async def copy_part(
        self,
        segment: ArchivedSegment,
        offsets: range,
        stem: ObjectStem,
        erased: ErasedOffsets = NO_OFFSETS,
    ) -> ArchivedSegment:
        """Write some offsets of an archived segment as a new one."""
        try:
            return await self._copy_part(segment, offsets, stem, erased)
        except StoreError, StorageError:
            key = LogKey(self._folder.topic_id, self._folder.partition)
            self._context.suspects.add(key, segment.names)
            raise

    async def _copy_part(
        self, segment: ArchivedSegment, offsets: range, stem: ObjectStem, erased: ErasedOffsets
    ) -> ArchivedSegment:
        context = self._context
        folder = self._folder
        aborted = await context.archive.manifests.aborted(folder, segment)
        upload = SegmentUpload(stem, offsets, segment.epochs, aborted)
        async with context.scratch, self._temporary(2 * segment.size_bytes) as paths:

            def blame(failed: Failed) -> None:
                if failed.path in astuple(paths):
                    key = folder.key(segment.parquet.name)
                    raise StorageError(f"{key} cannot be rewritten: {failed.message}")

            await self._download(segment.outline, paths.outline)
            await self._download(segment.parquet, paths.parquet)
            shorten = partial(self._shorten_outline, paths.outline, offsets.stop)
            try:
                source = SealedSource(paths, await run_job(context.thread, shorten), offsets.stop)
            except (CorruptBatchError, CorruptSegmentError, ValueError) as error:
                key = folder.key(segment.outline.name)
                raise StorageError(f"{key} cannot be rewritten: {error}") from error
            if erased:  # If this job fails, the rewrite reports the cause.
                found = await context.broker.sealing.rewrites.run(FindErasedJob(source, erased))
                if found == FoundErased(False):
                    return segment
            return await self._send_part(upload, source, segment.size_bytes, blame, erased)

    async def _send_part(
        self,
        upload: SegmentUpload,
        source: SealedSource,
        needed_bytes: int,
        blame: Callable[[Failed], None],
        erased: ErasedOffsets = NO_OFFSETS,
    ) -> ArchivedSegment:
        config = self._config
        async with self._temporary(needed_bytes) as target:
            job = RewriteJob(
                (source,),
                target,
                config.log_append_time,
                config.producer_expiry_ms,
                start_offset=upload.offsets.start,
                erased=erased,
                now=self._context.clock.timeline(),
            )
            result = await self._context.broker.sealing.rewrites.run(job)
            if isinstance(result, Failed):
                await run_job(self._context.thread, partial(blame, result))
                raise StorageError(f"{result.path}: {result.message}")
            return await self._send(upload, target)

    async def _send(self, upload: SegmentUpload, paths: SealedPaths) -> ArchivedSegment:
        context = self._context
        try:
            entry = await run_job(context.thread, partial(upload.open, self._files, paths))
            result = await context.broker.sealing.rewrites.run(VerifyJob(paths))
            if not isinstance(result, Verified) or result.needs_refresh:
                raise UnusableFilesError(f"{paths.parquet} failed its verification")
            try:
                await upload.write(context.archive.store, self._folder)
            except (CorruptSourceError, OSError) as error:
                # Some objects may exist already, so the retry needs new names.
                raise LogChangedError(f"a file changed during its upload: {error}") from error
        except (CorruptBatchError, CorruptSegmentError, OSError) as error:
            raise UnusableFilesError(f"{paths.parquet} cannot be read: {error}") from error
        finally:
            context.thread.submit(upload.close, _ignore)
        return entry

    # Temporary files

    @asynccontextmanager
    async def _temporary(self, needed_bytes: int) -> AsyncIterator[SealedPaths]:
        """Like a trim, this may borrow from the disk's reserve, because uploads free space."""
        context = self._context
        broker = self._context.broker
        total_bytes, free_bytes = await run_job(context.thread, broker.directory.disk_usage)
        needed_bytes += free_bytes_min(RewriteKind.TRIM, broker.disk.reserve_bytes)
        if total_bytes and free_bytes < needed_bytes:
            raise ServiceError(
                Reason.DISK_FULL, f"rewriting a segment needs {needed_bytes} bytes of disk space"
            )
        stem = f"{self._scratch_path}/archiving-{context.random.randbytes(6).hex()}"
        paths = [f"{stem}{suffix}{TEMPORARY_SUFFIX}" for suffix in (OUTLINE, PARQUET, INDEX)]
        try:
            yield SealedPaths(*paths)
        finally:
            for path in paths:  # After a failure, the next start removes the file.
                context.thread.submit(partial(self._files.remove, path), _ignore)

    async def _download(self, source: ObjectRef, path: str) -> None:
        context = self._context
        key = self._folder.key(source.name)
        for position in range(0, source.size_bytes, _DOWNLOAD_BYTES):
            length = min(_DOWNLOAD_BYTES, source.size_bytes - position)
            data = await context.archive.store.get_range(key, position, length)
            await run_job(context.thread, partial(self._write, path, position, data))

    def _write(self, path: str, position: int, data: memoryview) -> None:
        with closing(self._files.open(path, create=True)) as file:
            file.write(position, (data,))

    def _shorten_outline(self, path: str, end_offset: int) -> int:
        """End an outline at an offset, and return the offset at which it begins."""
        with closing(self._files.open(path)) as file:
            old = [(batch, placed.header) for placed, batch in read_batches(file, 0, file.size())]
            file.truncate(0)
            file.write(0, (b"".join(map(frame, batches_below(old, end_offset))),))
        _, first_header = old[0]
        return first_header.base_offset


class SegmentTransfers(ArchivedSegmentRewriter):
    """Also uploads the local segments of a partition that this broker leads."""

    def __init__(self, manifest: LedManifest) -> None:
        super().__init__(manifest.context, manifest.folder, manifest.replica.log.config)
        self._manifest = manifest
        self._log = manifest.replica.log
        self._scratch_path = self._log.path

    async def upload(
        self, segment: SealedSegment, offsets: range, stem: ObjectStem
    ) -> ArchivedSegment:
        """Upload a local segment from an offset on. Raises LogChangedError if the segment has left
        the log. Corrupt records take the log offline, so that it is repaired."""
        log = self._log
        generation = self._log.generation
        aborted = log.aborted_between(offsets.start, offsets.stop)
        upload = SegmentUpload(stem, offsets, log.epochs.entries, aborted)

        def check_current() -> None:
            self._manifest.check_led()
            if segment not in log.segments.all or log.start_offset > offsets.start:
                raise LogChangedError("a segment was replaced or deleted during its upload")

        def blame(failed: Failed) -> None:
            if failed.path in segment.paths:
                check_job_failure(log, segment, generation, failed)
            check_current()

        check_current()  # Otherwise the log may have forgotten the epochs and transactions.
        if offsets.start == segment.base_offset and not segment.is_truncated:
            # A rewrite derives a new index, and finds out whether the records are corrupt.
            with suppress(UnusableFilesError):
                return await self._send(upload, segment.sealed_paths)
            check_current()
        source = SealedSource(segment.sealed_paths, segment.base_offset, offsets.stop)
        async with self._context.scratch:
            needed_bytes = segment.disk_bytes * len(offsets) // (offsets.stop - source.base_offset)
            return await self._send_part(upload, source, needed_bytes, blame)


def _ignore(_result: None, _error: BaseException | None) -> None:
    """Ends a cleanup that its task does not wait for, because the task may be cancelled."""
