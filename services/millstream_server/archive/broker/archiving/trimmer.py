"""Removes the records below the log start offset from a manifest, and thereby from SQL."""

from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.broker.writing.transfers import SegmentTransfers
from millstream_server.archive.manifests.changes import ManifestChange
from millstream_server.archive.manifests.format import ManifestHead

# A client that deletes records constantly causes at most this many trims per archive.upload.ms.
_TRIMS_PER_UPLOAD = 15


class ManifestTrimmer:
    """Drops whole entries, and rewrites the one that contains the log start offset."""

    def __init__(self, manifest: LedManifest) -> None:
        self._manifest = manifest
        self._context = manifest.context
        self._replica = manifest.replica
        self._next_ms = 0

    def is_due(self, now_ms: int) -> bool:
        """Return True if the manifest lists deleted records."""
        pointer = self._manifest.pointer
        log = self._replica.log
        if pointer is None:
            return False
        if not self._manifest.is_tiered:
            return pointer.segment_count > 0 or log.has_evicted
        has_deleted = pointer.start_offset < min(log.start_offset, pointer.end_offset)
        return has_deleted and now_ms >= self._next_ms

    async def run(self) -> None:
        """Commit a manifest that begins at the log start offset."""
        context = self._context
        manifest = self._manifest
        head = await manifest.head()
        if head is None:
            return
        if not manifest.is_tiered:
            await self._drop_all(head)
            return
        offset = self._replica.log.start_offset
        first = await context.archive.manifests.segment_at(manifest.folder, head, offset)
        if first is None or first.base_offset > head.start_offset:
            # This commit is separate, so that a rewrite that keeps failing cannot hold it back.
            await manifest.change(head, ManifestChange(start_offset=offset))
            head = await manifest.head()
        if first is not None and first.base_offset < offset:
            offsets = range(offset, first.end_offset)
            rest = await SegmentTransfers(manifest).copy_part(
                first, offsets, manifest.new_stem(head)
            )
            await manifest.change(head, ManifestChange(start_offset=offset, segments=(rest,)))
        self._next_ms = context.clock.monotonic_ms() + context.config.upload_ms // _TRIMS_PER_UPLOAD

    async def _drop_all(self, head: ManifestHead) -> None:
        """Keep only the local records, as remote.log.delete.on.disable demands. The manifest's end
        goes back, because the log start offset would follow an empty manifest's."""
        manifest = self._manifest
        replica = self._replica
        await manifest.check()
        offset = await self._context.offsets.delete_in_isr(replica, replica.log.local_start_offset)
        change = ManifestChange(start_offset=offset, end_offset=offset)
        await manifest.commit(head, change, manifest.new_stem(head), resumes=True)
