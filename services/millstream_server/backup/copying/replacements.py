"""Reads the archive's objects before they replace entries that may be the last copy."""

from collections.abc import Callable, Sequence

from millstream_server.archive.integrity import check_object
from millstream_server.archive.loader import between
from millstream_server.archive.manifests.format import ObjectRef, PageRef
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import LOST, Cause, StoreError
from millstream_server.backup.copying.draft import Draft
from millstream_server.backup.copying.objects import LostEntriesError
from millstream_server.backup.format.manifest import Entry, offsets_of

#: Receives the name of an object of the archive that cannot be read.
ReportDefect = Callable[[PartitionFolder, str], None]


class ReplacementCheck:
    """Compares the archive's spans with the previous manifest. The methods raise StoreError."""

    def __init__(self, previous: Draft, report_defect: ReportDefect) -> None:
        self._previous = previous
        self._objects = previous.objects
        self._report_defect = report_defect
        #: True if the archive has an object that was not accepted.
        self.has_rejected = False

    async def accepted(self, span: PageRef | Entry) -> Sequence[PageRef | Entry]:
        """Return the span, or those of its segments that may enter the backup. A span is read only
        if it would replace other objects."""
        overlapping = list(between(self._previous.spans, span.base_offset, span.end_offset))
        if not overlapping or span in overlapping:
            return [span]
        if not isinstance(span, PageRef):
            return [span] if await self._accepts(span) else []
        if not await self._are_intact([span.page]):
            return []
        segments = await self._objects.page(span)
        accepted = [segment for segment in segments if await self._accepts(segment)]
        return [span] if len(accepted) == len(segments) else accepted

    async def _accepts(self, segment: Entry) -> bool:
        return not await self._replaces_objects(segment) or await self._are_intact(segment.objects)

    async def _replaces_objects(self, segment: Entry) -> bool:
        try:
            entries = [entry async for entry in self._previous.entries(offsets_of(segment))]
        except LostEntriesError:
            return True
        return any(entry.objects and entry != segment for entry in entries)

    async def _are_intact(self, refs: Sequence[ObjectRef]) -> bool:
        store, folder = self._objects.loader.store, self._objects.folder
        for ref in refs:
            try:
                await check_object(store, folder, ref)
            except StoreError as error:
                if error.cause not in (*LOST, Cause.COLD):
                    raise
                self.has_rejected = True
                if error.cause in LOST:  # The store itself records the cold objects.
                    self._report_defect(folder, ref.name)
                return False
        return True
