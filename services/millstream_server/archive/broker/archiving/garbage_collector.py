"""Deletes the objects that a partition no longer needs. ``archive/garbage.py`` has the rules.

There are two kinds of garbage. If head 8 replaces three segments with a merged one, it lists their
objects as *superseded*. If a leader crashes between an upload and its commit, no head lists the
objects, and only a listing of the folder finds them. Both kinds are deleted after a grace period,
because a reader may still be using an older head.
"""

from collections.abc import Iterable, Set
from itertools import chain

from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.broker.writing.set_aside import pinned_names
from millstream_server.archive.garbage import GracePeriods, deletable, is_abandoned
from millstream_server.archive.manifests.format import ManifestHead, PageRef
from millstream_server.archive.manifests.names import HEAD
from millstream_server.archive.store.errors import LOST, StoreError

# Garbage is deleted in one batch per grace period, or in this many while it has deleted records.
_BATCHES_PER_DELAY = 4
# A deposed leader may upload at any time, so a folder is also swept after this many grace periods.
_DELAYS_PER_SWEEP = 24
_INTERVALS_PER_SWEEP_MIN = 16


class ArchiveGarbageCollector:
    """Deletes the objects that the published manifest lists as superseded. A *sweep* lists the
    partition's folder, to find the uploads that were never committed."""

    def __init__(self, manifest: LedManifest) -> None:
        self._manifest = manifest
        self._context = context = manifest.context
        delay_ms = context.config.delete_delay_ms
        self._superseding: GracePeriods[int] = GracePeriods(delay_ms)
        self._abandoned: GracePeriods[str] = GracePeriods(delay_ms)
        self._period_ms = max(delay_ms, _INTERVALS_PER_SWEEP_MIN * context.interval_ms)
        self._swept_ms = context.clock.monotonic_ms()
        self._collected_ms = self._swept_ms - self._period_ms

    def is_due(self, now_ms: int) -> bool:
        """Return True if a grace period is over, or it is time for a sweep."""
        manifest = self._manifest
        if manifest.pointer is None and manifest.leader_epoch == 0:
            return False  # Before the first commit, only an earlier leader leaves garbage.
        self._superseding.observe(manifest.uncollected, now_ms)
        if not self._context.presences.copies.allow_deletion():
            return False
        batches = _BATCHES_PER_DELAY if manifest.stores_deleted_records else 1
        return now_ms - self._collected_ms >= self._period_ms // batches and bool(
            self._superseding.due(now_ms) or self._abandoned.due(now_ms) or self._sweeps(now_ms)
        )

    def _sweeps(self, now_ms: int) -> bool:
        periods = 1 if self._manifest.needs_sweep else _DELAYS_PER_SWEEP
        return now_ms - self._swept_ms >= periods * self._period_ms

    async def run(self) -> None:
        """Delete the garbage that is due."""
        manifest = self._manifest
        now_ms = self._context.clock.monotonic_ms()
        head = await manifest.head()
        abandoned = self._abandoned.due(now_ms)
        if abandoned or self._sweeps(now_ms):
            await self._sweep(head)  # This checks the due objects again.
            abandoned = self._abandoned.due(now_ms)
        sequences = self._superseding.due(now_ms)
        listed = head.superseded if head else ()
        due = [superseded for superseded in listed if superseded.sequence in sequences]
        if due or abandoned:
            published = await manifest.check()
            batches = [[name for superseded in due for name in superseded.names] + abandoned]
            for page in (page for superseded in due for page in superseded.pages):
                batches += await self._names_in(page), [page.page.name]
            pinned = await self._pinned(chain(*batches), published)
            for names in batches:
                await self._delete(dict.fromkeys(names), pinned)
        manifest.collected.update(sequences)
        self._abandoned.remove(abandoned)
        self._collected_ms = now_ms

    async def _pinned(self, names: Iterable[str], published: Iterable[str]) -> set[str]:
        """A later sweep finds the objects that are no longer pinned."""
        by_backup = await self._context.pins.among(self._manifest.folder, names)
        return by_backup | await pinned_names(self._manifest, published)

    async def _sweep(self, head: ManifestHead | None) -> None:
        context = self._context
        manifest = self._manifest
        published = await manifest.check()
        if head and head.name not in published:
            await manifest.publish()
        referenced = await self._referenced_by(head) if head else set()
        evidence = referenced, head.sequence if head else 0, manifest.leader_epoch
        found = [
            name for name in published if name.endswith(HEAD) and is_abandoned(name, *evidence)
        ]
        async for listed in context.archive.store.objects(manifest.folder.path):
            name = listed.key.removeprefix(f"{manifest.folder.path}/")
            if is_abandoned(name, *evidence):
                found.append(name)
        found = deletable(found, await self._pinned(found, published))
        self._swept_ms = context.clock.monotonic_ms()
        manifest.needs_sweep = False
        self._abandoned.observe(sorted(found), self._swept_ms)

    async def _referenced_by(self, head: ManifestHead) -> set[str]:
        manifest = self._manifest
        referenced = {head.name, *(page.page.name for page in head.pages)}
        async for segment in manifest.segments(head):
            referenced.update(segment.names)
        for superseded in head.superseded:
            if superseded.sequence not in manifest.collected:
                referenced.update(superseded.names)
        return referenced

    async def _delete(self, garbage: Iterable[str], pinned: Set[str]) -> None:
        folder = self._manifest.folder
        names = deletable(garbage, pinned)
        heads = [folder.published_key(name) for name in names if name.endswith(HEAD)]
        await self._context.delete([*heads, *map(folder.key, names)])

    async def _names_in(self, page: PageRef) -> list[str]:
        try:
            segments = await self._context.archive.manifests.page(self._manifest.folder, page)
        except StoreError as error:
            if error.cause not in LOST:
                raise
            # Most likely, an earlier attempt has deleted the page and its segments.
            segments = ()
            self._manifest.needs_sweep = True
        return [name for segment in segments for name in segment.names]
