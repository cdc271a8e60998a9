"""Removes the records of an erasure from the archive of a partition."""

from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.manifests.changes import Change
from millstream_server.archive.manifests.format import ArchivedSegment, Head, encode
from millstream_server.archive.manifests.names import BACKUP, INDEX, OUTLINE, PARQUET, Stem
from millstream_server.broker.archiving.led_manifest import LedManifest
from millstream_server.broker.archiving.set_aside import pinned_names, set_aside_pages
from millstream_server.broker.archiving.transfers import Transfers
from millstream_server.erasure.offsets import ErasedOffsets


class Erasing:
    """No other step of the partition may run meanwhile, or have uploads that await a commit."""

    def __init__(self, manifest: LedManifest) -> None:
        self._manifest = manifest
        self._context = manifest.context
        self._erased = ErasedOffsets()
        # The Parquet files that have none of these records, so that a later pass skips them.
        self._clean: set[str] = set()

    async def run(self, erased: ErasedOffsets) -> bool:
        """Rewrite the segments that have erased records, and delete all unused segments. Return
        True if a segment was rewritten."""
        if erased != self._erased:
            self._erased, self._clean = erased, set()
        is_found = False
        if erased:
            is_found = await self._rewrite_listed() | await self._rewrite_set_aside()
        await self._delete_unused()
        return is_found

    async def _rewrite_listed(self) -> bool:
        manifest, runs, is_found = self._manifest, self._erased.runs, False
        offsets = runs[0].start, max(run.end for run in runs)
        async for segment in manifest.segments(await manifest.head(), *offsets):
            head = await manifest.head()
            if (new := await self._rewritten(head, segment)) is not segment:
                await manifest.change(head, Change(segments=(new,)))
                is_found = True
        return is_found

    async def _rewrite_set_aside(self) -> bool:
        manifest, is_found = self._manifest, False
        head = await manifest.head()
        async for key, page in set_aside_pages(manifest, await manifest.check()):
            segments = tuple([await self._rewritten(head, segment) for segment in page.segments])
            if segments != page.segments:
                await self._confirm_leadership()
                await self._context.archive.store.put(key, encode(replace(page, segments=segments)))
                is_found = True
        return is_found

    async def _rewritten(self, head: Head | None, segment: ArchivedSegment) -> ArchivedSegment:
        manifest, erased = self._manifest, self._erased
        is_known = segment.parquet.name in self._clean
        if not is_known and erased.overlaps(segment.base_offset, segment.end_offset):
            segment = await Transfers(manifest).erase(segment, erased, manifest.new_stem(head))
            self._clean.add(segment.parquet.name)
        return segment

    async def _delete_unused(self) -> None:
        """A merged, trimmed or uncommitted segment may have the records too."""
        context, manifest, folder = self._context, self._manifest, self._manifest.folder
        names = await context.names_in(folder.path)
        await self._confirm_leadership()  # So no successor has uploaded any of these objects.
        used = await pinned_names(manifest, await manifest.check())
        async for segment in manifest.segments(await manifest.head()):
            used.update(segment.names)
        if context.pins.has_older_copy(folder, manifest.pointer):
            raise ServiceError(Reason.UNAVAILABLE, "a backup still reads the replaced segments")
        unused = [name for name in names if name not in used and _has_records(name)]
        pinned = await context.pins.among(folder, unused)
        if keys := [folder.key(name) for name in unused if name not in pinned]:
            await context.presences.check_erasure()
            await context.delete(keys, at_once=True)

    async def _confirm_leadership(self) -> None:
        await self._context.broker.cluster.read_barrier()
        self._manifest.check_led()


def _has_records(name: str) -> bool:
    is_archived = Stem.parse(name) is not None and "/" not in name and BACKUP not in name
    return is_archived and name.endswith((PARQUET, OUTLINE, INDEX))
