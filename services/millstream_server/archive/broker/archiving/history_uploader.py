"""Copies the history of a restored partition from its backup into the cluster's own archive.

The copy runs oldest first, so the manifest grows as it does through uploads, and a new leader
continues at its end. Readers use the backup from there up to the local log start offset.
"""

from contextlib import suppress
from functools import partial

from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.backup_objects.manifest import BackupEntry
from millstream_server.archive.broker.reading.listing import EntryListing
from millstream_server.archive.broker.reading.reads import remote_reads
from millstream_server.archive.broker.writing.transfers import SegmentTransfers, UnusableFilesError
from millstream_server.archive.manifests.changes import ManifestChange
from millstream_server.archive.manifests.format import ArchivedSegment, ManifestHead, ObjectRef
from millstream_server.archive.manifests.names import ObjectStem
from millstream_server.archive.segment_upload import SegmentUpload
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.resources.jobs import run_job
from millstream_server.sealing.broker.rules import sealing_parsers
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.sealed.jobs import Failed, PlainSource, RewriteJob, SealedSource

# A partition commits, and gives up its turn, after this many segments or bytes.
_COMMIT_SEGMENTS = 32
_COMMIT_BYTES = 64 * 1024 * 1024
# Consecutive chunks are sealed together, up to this uncompressed size.
_SEALED_BYTES = 64 * 1024 * 1024


class HistoryUploader(SegmentTransfers):
    """Copies sealed entries as they are, and seals the batches of all others."""

    def is_due(self, _now_ms: int) -> bool:
        """Return True while some records are only in the restore source."""
        return self._manifest.is_tiered and self._manifest.awaits_restore

    async def run(self) -> None:
        """Copy and commit the next segments."""
        manifest = self._manifest
        log = self._log
        access = remote_reads(self._context.replicas).access
        head = await manifest.head()
        start_offset = log.start_offset
        offset = manifest.next_offset
        copied: list[ArchivedSegment] = []
        while (
            log.start_offset <= offset < log.local_start_offset
            and len(copied) < _COMMIT_SEGMENTS
            and sum(entry.size_bytes for entry in copied) < _COMMIT_BYTES
        ):
            copy = partial(self._copy, head, range(offset, log.local_start_offset))
            try:
                copied.append(await access.retrying_source(log.key, offset, copy))
            except StorageError:
                if not copied:
                    raise
                break  # The next run reports the failure, after this progress has been committed.
            offset = copied[-1].end_offset
        if copied:
            await manifest.change(
                head, ManifestChange(start_offset=start_offset, segments=tuple(copied))
            )

    async def _copy(self, head: ManifestHead | None, wanted: range) -> ArchivedSegment:
        """Write the first of the wanted offsets as one segment."""
        self._manifest.check_led()
        sources = remote_reads(self._context.replicas).access.sources
        listing = await sources.listing(self._log.key, wanted.start)
        wanted = range(wanted.start, min(wanted.stop, listing.offsets.stop))
        entry = await listing.entry_at(wanted.start)
        stem = self._manifest.new_stem(head)
        async with self._context.scratch:
            if (
                isinstance(entry, ArchivedSegment)
                and entry.base_offset == wanted.start
                and entry.end_offset <= wanted.stop
                and not listing.has_erased(entry)
            ):
                return await self._copy_sealed(listing, entry, stem)
            return await self._seal(listing, entry, wanted, stem)

    async def _copy_sealed(
        self, listing: EntryListing, entry: ArchivedSegment, stem: ObjectStem
    ) -> ArchivedSegment:
        offsets = range(entry.base_offset, entry.end_offset)
        upload = SegmentUpload(stem, offsets, entry.epochs, [*await listing.aborted(entry)])
        async with self._temporary(entry.size_bytes) as paths:
            await self._fetch(listing, entry.outline, paths.outline)
            await self._fetch(listing, entry.parquet, paths.parquet)
            if entry.index is not None:
                with suppress(StoreError):  # A rewrite derives a new index.
                    await self._fetch(listing, entry.index, paths.index)
            with suppress(UnusableFilesError):
                return await self._send(upload, paths)
            shorten = partial(self._shorten_outline, paths.outline, offsets.stop)
            source = SealedSource(paths, await run_job(self._context.thread, shorten), offsets.stop)
            return await self._send_part(upload, source, entry.size_bytes, lambda _: None)

    async def _fetch(self, listing: EntryListing, ref: ObjectRef, path: str) -> None:
        position = 0
        async for data in BackupLoader(listing.store.objects).content(listing.folder, ref):
            await run_job(
                self._context.thread, partial(self._write, path, position, memoryview(data))
            )
            position += len(data)

    async def _seal(
        self, listing: EntryListing, first: BackupEntry, wanted: range, stem: ObjectStem
    ) -> ArchivedSegment:
        """Seal the batches of an entry, and of the chunks and gaps that follow it."""
        end_offset = first.end_offset
        size_bytes = first.record_bytes
        async for entry in listing.entries(end_offset, wanted.stop):
            if isinstance(entry, ArchivedSegment) or size_bytes >= _SEALED_BYTES:
                break
            end_offset = entry.end_offset
            size_bytes = size_bytes + entry.record_bytes
        context = self._context
        log = self._log
        config = self._log.config
        remote = remote_reads(context.replicas)
        offsets = wanted[: end_offset - wanted.start]
        aborted = (*await remote.aborted(log.key, offsets), *listing.interrupted)
        position = 0
        async with self._temporary(0) as plain, self._temporary(2 * size_bytes) as target:
            async for frames in remote.batches(log.key, offsets, config.log_append_time):
                write = partial(self._write, plain.outline, position, memoryview(frames))
                await run_job(context.thread, write)
                position += len(frames)
            source = PlainSource(plain.outline, position, offsets.start, offsets.stop)
            image = context.broker.cluster.image
            job = RewriteJob(
                (source,),
                target,
                config.log_append_time,
                config.producer_expiry_ms,
                aborted,
                parsers=sealing_parsers(image, log.key, context.broker.config.log_topics),
                now=context.clock.timeline(),
            )
            result = await context.broker.sealing.rewrites.run(job)
            if isinstance(result, Failed):
                raise StorageError(f"{result.path}: {result.message}")
            return await self._send(SegmentUpload(stem, offsets, listing.epochs, aborted), target)
