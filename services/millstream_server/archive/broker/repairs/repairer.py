"""Replaces the archived segments whose objects are missing or corrupt."""

import structlog

from millstream_server.archive.broker.repairs.losses import report_if_lost
from millstream_server.archive.broker.repairs.rebuilder import SegmentRebuilder
from millstream_server.archive.broker.state.suspects import RepairOffer, Suspicion
from millstream_server.archive.broker.writing.led_manifest import LedManifest
from millstream_server.archive.broker.writing.transfers import SegmentTransfers
from millstream_server.archive.integrity import find_defect
from millstream_server.archive.manifests.changes import ManifestChange
from millstream_server.archive.manifests.format import ArchivedSegment

_log = structlog.get_logger()


class SegmentRepairer:
    """Commits a new entry from the leader's disk, or else from a follower's offer. The entry has
    new names, because an upload under the old ones could undo an erasure."""

    def __init__(self, manifest: LedManifest) -> None:
        self._manifest = manifest
        self._context = manifest.context
        self._log = manifest.replica.log

    def is_due(self, _now_ms: int) -> bool:
        """Return True if some objects of the partition are suspected."""
        return self._log.key in self._context.suspects

    async def run(self) -> None:
        """Check the suspected entries, and replace those that some replica still has. Report the
        others as lost."""
        suspects = self._context.suspects
        key = self._log.key
        suspicion = suspects.take(key)
        try:
            for segment in await self._suspected_entries(suspicion):
                await self._repair(segment, suspicion.offer)
        except Exception:
            suspects.add(key, suspicion.names)  # A follower repeats its offer by itself.
            raise

    async def _suspected_entries(self, suspicion: Suspicion) -> list[ArchivedSegment]:
        segments = self._manifest.segments(await self._manifest.head(), self._log.start_offset)
        return [each async for each in segments if suspicion.names.intersection(each.names)]

    async def _repair(self, segment: ArchivedSegment, offer: RepairOffer | None) -> None:
        context = self._context
        manifest = self._manifest
        log = self._log
        start_offset = log.start_offset
        offsets = range(max(start_offset, segment.base_offset), segment.end_offset)
        is_local = offsets.start >= log.local_start_offset
        if offer is not None:
            manifest.needs_sweep = True
            if offer.replaces != segment.parquet.name or offer.segment.base_offset > offsets.start:
                offer = None
        if not offsets:
            return
        if not (is_local or offer):
            await report_if_lost(context, log.key, offsets.start)
            return
        defect = await find_defect(context.archive.store, manifest.folder, segment)
        if defect is None:
            return
        await manifest.check()  # An unmounted share has lost nothing.
        head = await manifest.head()
        stem = manifest.new_stem(head)
        if offer is None or is_local:
            new = await SegmentRebuilder(context, manifest.folder, log).rebuild(offsets, stem)
        else:
            new = await SegmentTransfers(manifest).copy_part(offer.segment, offsets, stem)
        is_in_backup = await context.pins.among(manifest.folder, segment.names)
        await manifest.change(head, ManifestChange(start_offset=start_offset, segments=(new,)))
        if is_in_backup:
            context.suspects.backup_is_outdated.set()
        _log.warning(
            "a missing or corrupt archived segment was uploaded again",
            topic=manifest.folder.topic,
            partition=manifest.folder.partition,
            offset=offsets.start,
            reason=str(defect),
            action="check that no lifecycle rule or other program deletes or changes objects",
        )
