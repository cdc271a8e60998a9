"""Erases records from the sealed segments of a separate backup, in the command's own process."""

import asyncio
import sys
from contextlib import closing
from functools import partial
from tempfile import TemporaryDirectory

from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.manifests.format import ArchivedSegment
from millstream_server.archive.manifests.names import (
    INDEX,
    OUTLINE,
    PARQUET,
    ObjectStem,
    PartitionFolder,
)
from millstream_server.archive.segment_upload import SegmentUpload
from millstream_server.backup.copying.copier import RewriteSegment
from millstream_server.runtime.system.production import SystemFiles
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.offset_ranges import OffsetRange
from millstream_server.storage.sealed.jobs import Failed, RewriteJob, SealedPaths, SealedSource
from millstream_server.storage.segment.open_files import OpenFiles
from millstream_server.storage.segment.scan import walk_headers


def local_rewriter(loader: BackupLoader) -> RewriteSegment:
    """Return a rewrite for the copier, which raises StoreError, StorageError and OSError."""
    return partial(_rewrite, loader)


async def _rewrite(
    loader: BackupLoader,
    folder: PartitionFolder,
    segment: ArchivedSegment,
    erased: ErasedOffsets,
    stem: ObjectStem,
) -> ArchivedSegment:
    offsets = OffsetRange(segment.base_offset, segment.end_offset)
    upload = SegmentUpload(stem, offsets, segment.epochs, await loader.aborted(folder, segment))
    files = SystemFiles()
    with TemporaryDirectory(prefix="millstream-backup-") as scratch, closing(upload):
        old = _paths(f"{scratch}/old")
        new = _paths(f"{scratch}/new")
        for ref, path in ((segment.outline, old.outline), (segment.parquet, old.parquet)):
            with closing(files.open(path, create=True)) as file:
                async for data in loader.content(folder, ref):
                    await asyncio.to_thread(file.write, file.size(), (data,))
        failed = await asyncio.to_thread(_erase, old, new, offsets, erased)
        if failed is not None:
            key = folder.key(segment.parquet.name)
            raise StorageError(f"{key} cannot be rewritten in {scratch}: {failed.message}")
        entry = await asyncio.to_thread(upload.open, OpenFiles(files, kept_max=0), new)
        await upload.write(loader.store, folder)
    return entry


def _paths(stem: str) -> SealedPaths:
    return SealedPaths(f"{stem}{OUTLINE}", f"{stem}{PARQUET}", f"{stem}{INDEX}")


def _erase(
    old: SealedPaths, new: SealedPaths, offsets: OffsetRange, erased: ErasedOffsets
) -> Failed | None:
    # Most backups rewrite nothing, and need not wait for pyarrow.
    from millstream_server.sealing.worker.run import run_job

    files = SystemFiles()
    with closing(files.open(old.outline)) as file:
        base_offset = next(walk_headers(file, 0, file.size())).header.base_offset
    job = RewriteJob(
        (SealedSource(old, base_offset, offsets.stop),),
        new,
        log_append_time=False,  # Sealed rows already have their timestamp type.
        producer_expiry_ms=sys.maxsize,
        start_offset=offsets.start,
        erased=erased,
    )
    result = run_job(job, files)
    return result if isinstance(result, Failed) else None
