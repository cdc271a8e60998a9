"""Downloads the manifests and chunks of a backup."""

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Protocol

import google_crc32c

from millstream_server.archive.backup_objects.chunks import decode_chunk
from millstream_server.archive.backup_objects.manifest import (
    BackupChunk,
    BackupEntry,
    BackupGap,
    BackupManifest,
    decode_entries,
    decode_manifest,
)
from millstream_server.archive.manifests.format import (
    CorruptManifestError,
    ManifestSpan,
    ObjectRef,
    PageRef,
    decode_aborted,
)
from millstream_server.archive.manifests.loader import ManifestLoader, between, decoding
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.storage.checkpoints.producer_snapshot import decode_snapshot
from millstream_server.storage.model.aborted import AbortedIndex, AbortedTransaction
from millstream_server.storage.model.snapshot import ProducerSnapshot

_DOWNLOAD_BYTES = 4 * 1024 * 1024


class Offload(Protocol):
    """Runs a blocking job outside of the event loop."""

    def __call__[T](self, job: Callable[[], T], /) -> Awaitable[T]:
        """Return the job's result, or raise its exception."""


class BackupLoader:
    """Reads the backups in one store, and caches all but chunks. Its methods raise StoreError."""

    def __init__(
        self,
        store: ObjectStore,
        bytes_max: int = 4 * 1024 * 1024,
        *,
        archive: ManifestLoader | None = None,
    ) -> None:
        """``archive`` is the archiver's loader, which has cached the heads that it wrote."""
        self.store = store
        self._documents = ManifestLoader(store, bytes_max)
        self.archive_head = (archive or self._documents).head

    async def manifest(self, folder: PartitionFolder, ref: ObjectRef) -> BackupManifest:
        """Return a partition's manifest."""
        return await self._documents.load(folder, ref, decode_manifest)

    def keep_manifest(
        self, folder: PartitionFolder, ref: ObjectRef, manifest: BackupManifest
    ) -> None:
        """Cache a manifest that has just been stored, so that the next round need not read it."""
        self._documents.keep(folder.key(ref.name), manifest, ref.size_bytes)

    async def page(self, folder: PartitionFolder, ref: PageRef) -> Sequence[BackupEntry]:
        """Return the entries of a page."""
        return await self._documents.load(folder, ref.page, decode_entries)

    async def entries(
        self,
        folder: PartitionFolder,
        manifest: BackupManifest,
        start_offset: int = 0,
        end_offset: int | None = None,
        *,
        where: Callable[[ManifestSpan], bool] | None = None,
    ) -> AsyncIterator[BackupEntry]:
        """Yield the entries that overlap a range of offsets, in order. ``where`` filters both
        entries and pages, and a page that it rejects is not downloaded."""
        end = manifest.end_offset if end_offset is None else end_offset
        for span in between(manifest.spans, start_offset, end):
            if where is not None and not where(span):
                continue
            entries = await self.page(folder, span) if isinstance(span, PageRef) else [span]
            for entry in between(entries, start_offset, end):
                if where is None or where(entry):
                    yield entry

    async def entry_at(
        self, folder: PartitionFolder, manifest: BackupManifest, offset: int
    ) -> BackupEntry | None:
        """Return the entry that covers an offset, or None if the manifest does not."""
        found = [entry async for entry in self.entries(folder, manifest, offset, offset + 1)]
        return found[0] if found else None

    async def batches(self, folder: PartitionFolder, chunk: BackupChunk, offload: Offload) -> bytes:
        """Return the framed batches of a chunk."""
        key = folder.key(chunk.data.name)
        data = await self.store.get_range(key, 0, chunk.data.size_bytes)
        with decoding(self.store, key):
            return await offload(lambda: decode_chunk(chunk, bytes(data)))

    async def content(self, folder: PartitionFolder, ref: ObjectRef) -> AsyncIterator[bytes]:
        """Yield a large object in parts. Its checksum is verified after the last part."""
        key = folder.key(ref.name)
        crc32c = 0
        for position in range(0, ref.size_bytes, _DOWNLOAD_BYTES):
            length = min(_DOWNLOAD_BYTES, ref.size_bytes - position)
            data = bytes(await self.store.get_range(key, position, length))
            crc32c = google_crc32c.extend(crc32c, data)
            yield data
        with decoding(self.store, key):
            if crc32c != ref.crc32c:
                raise CorruptManifestError("its checksum does not match")

    async def aborted(
        self, folder: PartitionFolder, entry: BackupEntry
    ) -> tuple[AbortedTransaction, ...]:
        """Return the aborted transactions that overlap an entry, without the open ones."""
        if isinstance(entry, BackupGap) or entry.aborted is None:
            return ()
        return await self._documents.load(folder, entry.aborted, decode_aborted)

    async def snapshot_at(
        self, folder: PartitionFolder, manifest: BackupManifest, offset: int
    ) -> ProducerSnapshot:
        """Return the producer state from which the batches from an offset on can be replayed."""
        snapshot = decode_snapshot(manifest.producers) if manifest.producers else ProducerSnapshot()
        entry = await self.entry_at(folder, manifest, offset)
        if entry is not None:
            snapshot.aborted = AbortedIndex(await self.aborted(folder, entry))
        return snapshot.before(offset)
