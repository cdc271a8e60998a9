"""The entries of a manifest while they change. Only the pages at a change's edges are read."""

from bisect import bisect_left, bisect_right
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from itertools import groupby
from operator import attrgetter

from millstream_server.archive.loader import between
from millstream_server.archive.manifests.format import PageRef, Span
from millstream_server.backup.copying.objects import PartitionObjects
from millstream_server.backup.copying.plan import Limits, mergeable_count
from millstream_server.backup.format.manifest import Chunk, Entry, Gap, OpenTransaction, offsets_of
from millstream_server.backup.format.names import is_backup_object
from millstream_server.storage.model.aborted import AbortedTransaction


class Draft:
    """Sorted pages and entries. Unlike a manifest, a draft may lack some offsets."""

    def __init__(self, objects: PartitionObjects, spans: Sequence[PageRef | Entry]) -> None:
        self.objects = objects
        self.spans: list[PageRef | Entry] = list(spans)

    async def entries(
        self, offsets: range, where: Callable[[Span], bool] | None = None
    ) -> AsyncIterator[Entry]:
        """Yield the entries that overlap some offsets. The caller may replace them meanwhile."""
        spans = between(self.spans, offsets.start, offsets.stop)
        for span in (each for each in spans if where is None or where(each)):
            entries = await self.objects.page(span) if isinstance(span, PageRef) else [span]
            for entry in between(entries, offsets.start, offsets.stop):
                if where is None or where(entry):
                    yield entry

    async def entry_at(self, offset: int) -> Entry | None:
        """Return the entry that covers an offset."""
        found = [entry async for entry in self.entries(range(offset, offset + 1))]
        return found[0] if found else None

    async def entry_around(self, offset: int) -> Entry | None:
        """Return the entry that covers both an offset and the one before it."""
        around = self.entries(range(offset, offset + 1), lambda span: span.base_offset < offset)
        found = [entry async for entry in around]
        return found[0] if found else None

    def missing(self, offsets: range) -> list[range]:
        """Return the parts of a range that no entry covers."""
        spans = list(between(self.spans, offsets.start, offsets.stop))
        starts = [offsets.start, *(span.end_offset for span in spans)]
        ends = [*(span.base_offset for span in spans), offsets.stop]
        return list(filter(None, map(range, starts, ends)))

    async def put(self, *spans: PageRef | Entry) -> None:
        """Add consecutive spans, in place of any that have their offsets."""
        offsets = range(spans[0].base_offset, spans[-1].end_offset)
        await self.remove(offsets)
        self.spans[self._positions(offsets)] = spans

    async def remove(self, offsets: range) -> None:
        """Remove some offsets. A sealed segment that has any of them is removed as a whole."""
        if not offsets:
            return
        for border in (offsets.start, offsets.stop):
            span = next(between(self.spans, border, border + 1), None)
            if isinstance(span, PageRef) and span.base_offset < border:
                self.spans[self._positions(offsets_of(span))] = await self.objects.page(span)
        positions = self._positions(offsets)
        rests: list[Entry] = []
        for span in self.spans[positions]:
            outside = range(span.base_offset, offsets.start), range(offsets.stop, span.end_offset)
            for rest in filter(None, outside):
                if isinstance(span, Chunk):
                    rests.append(await self.objects.rewrite(span, rest))
                elif isinstance(span, Gap):
                    rests.append(Gap(base_offset=rest.start, end_offset=rest.stop))
        self.spans[positions] = rests

    def _positions(self, offsets: range) -> slice:
        return slice(
            bisect_right(self.spans, offsets.start, key=attrgetter("end_offset")),
            bisect_left(self.spans, offsets.stop, key=attrgetter("base_offset")),
        )

    async def settle(self, end_offset: int, undecided: Iterable[OpenTransaction]) -> None:
        """Make the chunks of deleted records independent of markers that the backup may lack."""
        aborted = [
            AbortedTransaction(*each, end_offset)
            for each in undecided
            if each.first_offset < end_offset
        ]
        async for entry in self.entries(range(end_offset)):
            if isinstance(entry, Chunk) and entry.is_transactional:
                await self.put(await self.objects.settle(entry, aborted))

    async def remove_lost(self, names: frozenset[str]) -> list[tuple[int, int]]:
        """Remove the pages and entries with any of these objects. Return the start and end offsets
        of those that were shared with the archive."""
        shared = []
        for span in list(self.spans):
            if isinstance(span, PageRef) and span.page.name in names:
                found = {span.page.name: offsets_of(span)}
            else:
                entries = [entry async for entry in self.entries(offsets_of(span))]
                found = {ref.name: offsets_of(each) for each in entries for ref in each.objects}
            for name in sorted(names.intersection(found)):
                await self.remove(offsets := found[name])
                if not is_backup_object(name):
                    shared.append((offsets.start, offsets.stop))
        return shared

    async def merge_chunks(self, limits: Limits) -> None:
        """Merge the newest chunks if they are small."""
        chunks: list[Chunk] = []
        for span in self.spans[-limits.manifest_entries :]:
            chunks = [*chunks, span] if isinstance(span, Chunk) else []
        if count := mergeable_count([chunk.record_bytes for chunk in chunks], limits):
            await self.put(await self.objects.merge(chunks[-count:]))

    async def write_pages(self, limits: Limits) -> None:
        """Move the older entries to pages, if there are too many for the manifest."""
        if sum(not isinstance(span, PageRef) for span in self.spans) <= limits.manifest_entries:
            return
        older = self.spans[: -(limits.manifest_entries // 2)]
        for is_open, group in groupby(older, lambda span: _is_open(span, limits)):
            run = list(group)
            if is_open and not all(isinstance(span, PageRef) for span in run):
                offsets = range(run[0].base_offset, run[-1].end_offset)
                entries = [entry async for entry in self.entries(offsets)]
                pages = [
                    await self.objects.write_page(entries[first : first + limits.page_entries])
                    for first in range(0, len(entries), limits.page_entries)
                ]
                await self.put(*pages)


def _is_open(span: PageRef | Entry, limits: Limits) -> bool:
    """Return True for an entry, and for a page of the backup that can take further entries."""
    return not isinstance(span, PageRef) or (
        is_backup_object(span.page.name) and span.segment_count < limits.page_entries
    )
