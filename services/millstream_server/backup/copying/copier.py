"""Writes the next version of a partition's manifest, for both kinds of backups.

Suppose that the previous manifest has chunks for the offsets 0 to 499, and that the log now ends at
600. The copier puts the old entries into a draft, and changes the draft in this order:

1. It removes the entries whose objects are lost, and rewrites those that have erased records.
2. It truncates the records that the log has lost, and drops deleted records that have expired.
3. For the continuous backup, it replaces chunks with the archive's segments, such as one for the
   offsets 0 to 399.
4. It copies all offsets that the draft lacks from the log, here 500 to 599.
5. It merges small chunks, moves older entries to pages, and stores the manifest.

Step 4 also repairs whatever the earlier steps have removed. If an object turns out to be lost in
any step, the copier therefore begins again without its entry.
"""

from collections.abc import Awaitable, Callable, Sequence
from itertools import takewhile
from random import Random

import structlog
from msgspec.structs import asdict, replace

from millstream_server.archive.backup_objects.loader import BackupLoader, Offload
from millstream_server.archive.backup_objects.manifest import (
    BackupChunk,
    BackupGap,
    BackupManifest,
    EntryPage,
    offsets_of,
)
from millstream_server.archive.backup_objects.names import MANIFEST
from millstream_server.archive.backup_objects.point import PartitionBackup
from millstream_server.archive.manifests.format import ArchivedSegment, PageRef, encode
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.backup.copying.draft import ManifestDraft
from millstream_server.backup.copying.objects import LostEntriesError, PartitionObjects, reading
from millstream_server.backup.copying.plan import CopyPlan, joined_epochs
from millstream_server.backup.copying.sharing import ReportDefect
from millstream_server.backup.copying.update import CompactedError, DraftUpdate
from millstream_server.backup.source import LogSource
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.offset_ranges import OffsetRange

_log = structlog.get_logger()

#: Stores a sealed segment again under a new stem, without some records.
RewriteSegment = Callable[
    [PartitionFolder, ArchivedSegment, ErasedOffsets, ObjectStem], Awaitable[ArchivedSegment]
]


class LogCopier:
    """Copies partitions into one store. It deletes nothing, and keeps no state between copies."""

    def __init__(
        self,
        loader: BackupLoader,
        offload: Offload,
        random: Random,
        rewrite: RewriteSegment,
        report_defect: ReportDefect = lambda _folder, _name: None,
    ) -> None:
        self._loader = loader
        self._offload = offload
        self._random = random
        self._rewrite = rewrite
        self._report_defect = report_defect

    async def copy(
        self,
        folder: PartitionFolder,
        previous: PartitionBackup | None,
        source: LogSource | None,
        plan: CopyPlan,
    ) -> PartitionBackup:
        """Store a manifest that ends at the source's end offset or after a step, and return it.

        Without a source, this only applies erasures and expiry to ``previous``. Entries that turn
        out to be lost are copied again. Raises StoreError, CorruptBatchError, and the errors of the
        source and of the rewrite.
        """
        if previous and plan.is_current(folder, previous, source.state if source else None):
            stale_since_ms = None if source else previous.stale_since_ms
            erasure = plan.last_erasure(previous)
            return replace(previous, erasure=erasure, stale_since_ms=stale_since_ms)
        try:
            old = await self._loader.manifest(folder, previous.manifest) if previous else None
        except StoreError as error:
            if source is None or error.cause not in LOST:
                raise
            _report_loss(folder, error)
            previous = None
            old = None
        if old is None:
            assert source is not None
            start = min(source.state.log_start_offset, source.state.end_offset)
            old = BackupManifest(start_offset=start, log_start_offset=start, end_offset=start)
        objects = PartitionObjects(
            self._loader, self._offload, self._random, folder, plan.sequence, plan.erased(folder)
        )
        lost: list[OffsetRange] = []
        while True:
            try:
                attempt = _CopyAttempt(objects, previous, old, plan, self._report_defect)
                return await attempt.run(source, lost, self._rewrite)
            except LostEntriesError as error:
                is_deleted = plan.is_deleted or error.offsets.stop <= old.log_start_offset
                if error.offsets in lost or not (source or is_deleted):
                    raise
                _report_loss(folder, error)
                lost.append(error.offsets)


def _report_loss(folder: PartitionFolder, error: StoreError) -> None:
    _log.warning(
        "the backup has lost an object, so the records that the log still has are copied again",
        topic=folder.topic,
        partition=folder.partition,
        reason=str(error),
    )


class _CopyAttempt:
    """One attempt. The draft has the new entries, and ``_next`` the manifest's other fields."""

    def __init__(
        self,
        objects: PartitionObjects,
        previous: PartitionBackup | None,
        old: BackupManifest,
        plan: CopyPlan,
        report_defect: ReportDefect,
    ) -> None:
        self._objects = objects
        self._previous = previous
        self._old = old
        self._plan = plan
        self._report_defect = report_defect
        self._draft = ManifestDraft(objects, old.spans)
        self._next = replace(old, erasure=plan.last_erasure(previous))
        self._archive_head = previous.archive_head if previous else ""
        self._recopied_ms = previous.recopied_ms if previous else None
        self._stale_since_ms = previous.stale_since_ms if previous else None
        self._is_partial = False

    async def run(
        self, source: LogSource | None, lost: Sequence[OffsetRange], rewrite: RewriteSegment
    ) -> PartitionBackup:
        for offsets in lost:
            await self._draft.remove(offsets)
        if self._plan.lost:
            formerly_shared = await self._draft.remove_lost(self._plan.lost)
            unshared = {*self._old.unshared, *formerly_shared}
            self._next = replace(self._next, unshared=tuple(sorted(unshared)))
        await self._erase(rewrite)
        if source is not None:
            await self._update(source)
        else:
            await self._expire(can_refill=False)
            await self._add_gaps()
        await self._draft.write_pages(self._plan.limits)
        return await self._store(self._manifest())

    async def _add_gaps(self) -> None:
        """Replace the lost entries. Readers expect gaps only below the log start offset."""
        manifest = self._next
        gaps = self._draft.missing(OffsetRange(manifest.start_offset, manifest.end_offset))
        if gaps:
            for gap in gaps:
                await self._draft.put(BackupGap(base_offset=gap.start, end_offset=gap.stop))
            await self._draft.settle(gaps[-1].start, manifest.open_transactions)
            offset = max(manifest.log_start_offset, gaps[-1].stop)
            self._next = replace(manifest, log_start_offset=offset)

    async def _erase(self, rewrite: RewriteSegment) -> None:
        """Rewrite the entries with records of the erasures that the previous manifest lacks."""
        objects = self._objects
        last_applied = self._previous.erasure if self._previous else 0
        erased = self._plan.erased(objects.folder, after=last_applied)
        affected = self._draft.entries(
            OffsetRange(0, self._old.end_offset),
            lambda span: erased.overlaps(span.base_offset, span.end_offset),
        )
        async for entry in affected:
            if isinstance(entry, BackupChunk):
                await self._draft.put(await objects.rewrite(entry, offsets_of(entry)))
            elif isinstance(entry, ArchivedSegment):
                with reading(entry):
                    new = await rewrite(objects.folder, entry, erased, objects.new_stem())
                await self._draft.put(new)
                self._archive_head = ""

    async def _update(self, source: LogSource) -> None:
        """Make the draft agree with the log."""
        old = self._old
        state = source.state
        archive = self._plan.archive
        update = DraftUpdate(self._draft, old, source, self._plan)
        await update.truncate()
        self._stale_since_ms = None
        self._next = replace(
            self._next,
            start_offset=min(old.start_offset, update.kept_offset),
            end_offset=state.end_offset,
            epochs=joined_epochs(old.epochs, state.epochs, update.kept_offset),
            producers=state.producers,
            open_transactions=update.open_transactions,
        )
        self._move_log_start(update.log_start_offset)
        await self._expire(can_refill=True)
        start_offset = self._next.start_offset
        if archive and (
            self._plan.may_share_more(self._archive_head)
            or self._draft.missing(OffsetRange(start_offset, archive.end_offset))
        ):
            is_shared = await update.share_archive(
                archive, start_offset, self._next.unshared, self._report_defect
            )
            self._archive_head = archive.head if is_shared else ""
        await self._fill(update, source)
        self._next = replace(self._next, end_offset=update.end_offset)
        self._is_partial = update.end_offset < state.end_offset
        self._move_log_start(update.log_start_offset)
        await self._draft.merge_chunks(self._plan.limits)

    async def _fill(self, update: DraftUpdate, source: LogSource) -> None:
        """Copy the missing offsets, or all of a compacted log if the backup has to follow its
        compaction."""
        plan = self._plan
        state = source.state
        start_offset = self._next.start_offset
        if self._previous is None:
            recopies = state.is_compacted
        else:
            recopies = plan.needs_recopy(self._objects.folder, self._previous, state)
        if not recopies:
            try:
                await update.fill(start_offset, is_compacted=state.is_compacted)
            except CompactedError:
                recopies = True
        if recopies:
            await update.recopy(start_offset)
            self._recopied_ms = plan.now.wall_ms
        if not state.is_compacted:
            self._recopied_ms = None

    def _move_log_start(self, offset: int) -> None:
        if offset != self._next.log_start_offset:
            earlier = [trim for trim in self._next.trims if trim.offset < offset]
            trims = tuple(self._plan.with_trim(earlier, offset))
            self._next = replace(self._next, log_start_offset=offset, trims=trims)

    async def _expire(self, *, can_refill: bool) -> None:
        """Remove the deleted records whose retention is over."""
        manifest = self._next
        expired = list(takewhile(lambda trim: self._plan.has_expired(trim.time_ms), manifest.trims))
        if not expired:
            return
        offset = max(expired[-1].offset, manifest.start_offset)
        trims = manifest.trims[len(expired) :]
        entry = await self._draft.entry_around(offset)
        # The rest of a sealed segment can be copied again only if the log still has all of it.
        if isinstance(entry, ArchivedSegment) and (trims or not can_refill):
            offset = entry.base_offset
            trims = trims or manifest.trims[-1:]
        await self._draft.remove(OffsetRange(0, offset))
        self._next = replace(manifest, start_offset=offset, trims=trims)

    def _manifest(self) -> BackupManifest:
        spans = self._draft.spans
        manifest = self._next
        epochs = EpochHistory(manifest.epochs)
        epochs.truncate_end(manifest.end_offset)
        epochs.truncate_start(manifest.start_offset)
        assert not self._draft.missing(OffsetRange(manifest.start_offset, manifest.end_offset))
        pages = tuple(span for span in spans if isinstance(span, PageRef))
        return replace(manifest, pages=pages, epochs=epochs.entries, **asdict(EntryPage.of(spans)))

    async def _store(self, manifest: BackupManifest) -> PartitionBackup:
        previous = self._previous
        if previous and manifest == self._old and previous.manifest.name not in self._plan.lost:
            ref = previous.manifest
        else:
            ref = await self._objects.put(MANIFEST, encode(manifest))
            self._objects.loader.keep_manifest(self._objects.folder, ref, manifest)
        total = manifest.total
        live_bytes = 0
        if self._recopied_ms is not None:
            live = OffsetRange(manifest.log_start_offset, manifest.end_offset)
            async for entry in self._draft.entries(live):
                live_bytes += entry.record_bytes
        return PartitionBackup(
            partition=self._objects.folder.partition,
            manifest=ref,
            start_offset=manifest.start_offset,
            log_start_offset=manifest.log_start_offset,
            end_offset=manifest.end_offset,
            last_epoch=manifest.epochs[-1].epoch if manifest.epochs else 0,
            size_bytes=total.size_bytes,
            record_bytes=total.record_bytes,
            append_timestamp_ms=total.append_timestamp_ms,
            has_open_transactions=bool(manifest.open_transactions),
            erasure=manifest.erasure,
            archive_head=self._archive_head,
            trimmed_ms=manifest.trims[0].time_ms if manifest.trims else None,
            recopied_ms=self._recopied_ms,
            live_bytes=live_bytes,
            stale_since_ms=self._stale_since_ms,
            is_partial=self._is_partial,
        )
