"""Computes the next version of a manifest.

A change reads and rewrites only the pages at its edges. Pages that it removes as a whole are
superseded by reference, so dropping a year of segments costs little more than dropping one.

Suppose that a head has the pages 0-999 and 1000-1999, and lists the segment 2000-2099 itself. A
change with ``start_offset=1500`` drops the first page without reading it. It opens the second one,
and writes its segments from 1500 on as a new page. The new head lists all that was dropped, and the
old head, as superseded.

This module does no I/O. ``revise`` raises PageNeededError for a page that it must open, and the
caller downloads the page and calls it again.
"""

from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise

from msgspec import Struct

from millstream_metadata.archive import ArchivePointer
from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    ManifestHead,
    ManifestPage,
    ManifestSpan,
    PageRef,
    SupersededObjects,
    encode,
    page_ref,
    pointer_to,
)
from millstream_server.archive.manifests.names import HEAD, PAGE, ObjectStem, PartitionFolder

#: The segments of pages, by the pages' names.
Pages = Mapping[str, Sequence[ArchivedSegment]]


class ManifestChange(Struct, frozen=True, kw_only=True):
    """The changes of one commit, in the order in which they apply."""

    # Drops the segments that end at or below this offset.
    start_offset: int = 0
    # Drops the segments that end above this offset.
    end_offset: int | None = None
    # Each is appended, or replaces the segments that it covers. Only at ``start_offset`` may a
    # segment begin inside another one.
    segments: tuple[ArchivedSegment, ...] = ()
    # The ``SupersededObjects.sequence`` of objects that have been deleted.
    forgotten: frozenset[int] = frozenset()


class ManifestLimits(Struct, frozen=True):
    """The maximum number of segments in a head and in a page."""

    head_segments: int = 32
    page_segments: int = 1024


class ManifestRevision(Struct, frozen=True):
    """A manifest that can be committed once its new objects are stored."""

    head: ManifestHead
    pointer: ArchivePointer
    # The content of the new pages, and then of the head, by name.
    objects: dict[str, bytes]


class PageNeededError(Exception):
    """``revise`` must be called again with the segments of this page."""

    def __init__(self, ref: PageRef) -> None:
        super().__init__(ref.page.name)
        self.ref = ref


def revise(
    folder: PartitionFolder,
    head: ManifestHead | None,
    change: ManifestChange,
    pages: Pages,
    stem: ObjectStem,
    now_ms: int,
    limits: ManifestLimits,
) -> ManifestRevision:
    """Return the successor of ``head``, named by ``stem``. Raises PageNeededError, and ValueError
    if the change would leave a gap or replace only a part of a segment."""
    draft = _HeadDraft(folder, head, pages, stem, limits)
    draft.drop_below(change.start_offset)
    if change.end_offset is not None:
        draft.drop_above(change.end_offset)
    for segment in change.segments:
        draft.put(segment, change.start_offset)
    return draft.finish(change.forgotten, now_ms)


class _HeadDraft:
    """A manifest during a change. *Opening* a page replaces it with its segments."""

    def __init__(
        self,
        folder: PartitionFolder,
        head: ManifestHead | None,
        pages: Pages,
        stem: ObjectStem,
        limits: ManifestLimits,
    ) -> None:
        self._folder = folder
        self._pages = pages
        self._stem = stem
        self._limits = limits
        self._spans = list(head.spans) if head else []
        # The start and end offset, if no segment remains.
        self._empty_offset = head.start_offset if head else 0
        self._earlier = head.superseded if head else ()
        self._old_names = [head.name] if head else []
        self._removed: list[PageRef | ArchivedSegment] = []
        self._objects: dict[str, bytes] = {}

    def drop_below(self, offset: int) -> None:
        self._open_around(offset)
        self._remove(lambda span: span.end_offset <= offset)
        self._empty_offset = max(self._empty_offset, offset)

    def drop_above(self, offset: int) -> None:
        self._open_around(offset)
        self._remove(lambda span: span.end_offset > offset)
        self._empty_offset = min(self._empty_offset, offset)

    def put(self, segment: ArchivedSegment, start_offset: int) -> None:
        base = segment.base_offset
        end = segment.end_offset
        if base >= end:
            raise ValueError(f"the segment at offset {base} is empty")
        self._open_around(base)
        self._open_around(end)
        for span in self._spans:
            if isinstance(span, PageRef) and (span.base_offset, span.end_offset) == (base, end):
                self._open(span)  # It may list this very segment.
                break
        for old in self._remove(lambda span: span.base_offset < end and span.end_offset > base):
            if max(old.base_offset, start_offset) < base or old.end_offset > end:
                raise ValueError(
                    f"offsets {base} to {end} cover only a part of the archived segment "
                    f"from {old.base_offset} to {old.end_offset}"
                )
            if isinstance(old, ArchivedSegment) and set(old.names) & set(segment.names):
                raise ValueError(f"the segment at offset {base} would supersede its own objects")
        position = sum(span.end_offset <= base for span in self._spans)
        self._spans.insert(position, segment)

    def finish(self, forgotten: frozenset[int], now_ms: int) -> ManifestRevision:
        for left, right in pairwise(self._spans):
            if left.end_offset != right.base_offset:
                raise ValueError(f"offsets {left.end_offset} to {right.base_offset} are missing")
        start_offset = self._spans[0].base_offset if self._spans else self._empty_offset
        newest = self._take_newest()
        head = ManifestHead(
            name=f"{self._stem}{HEAD}",
            topic=self._folder.topic,
            topic_id=self._folder.topic_id.hex(),
            partition=self._folder.partition,
            sequence=self._stem.sequence,
            leader_epoch=self._stem.leader_epoch,
            written_ms=now_ms,
            start_offset=start_offset,
            end_offset=newest[-1].end_offset if newest else start_offset,
            pages=self._as_pages(self._spans),
            segments=newest,
            superseded=self._superseded(forgotten, now_ms),
        )
        data = encode(head)
        self._objects[head.name] = data
        return ManifestRevision(head, pointer_to(head, data), self._objects)

    def _remove(self, matches: Callable[[ManifestSpan], bool]) -> list[PageRef | ArchivedSegment]:
        removed = [span for span in self._spans if matches(span)]
        self._spans = [span for span in self._spans if not matches(span)]
        self._removed += removed
        return removed

    def _open_around(self, offset: int) -> None:
        for span in self._spans:
            if isinstance(span, PageRef) and span.base_offset < offset < span.end_offset:
                self._open(span)
                return

    def _open(self, ref: PageRef) -> None:
        if ref.page.name not in self._pages:
            raise PageNeededError(ref)
        position = self._spans.index(ref)
        self._spans[position : position + 1] = self._pages[ref.page.name]
        self._old_names.append(ref.page.name)

    def _take_newest(self) -> tuple[ArchivedSegment, ...]:
        """Remove and return the segments that the head lists itself."""
        spans = self._spans
        limits = self._limits
        if spans and isinstance(spans[-1], PageRef):
            self._open(spans[-1])
        newest: list[ArchivedSegment] = []
        last_page = None
        while spans:
            span = spans[-1]
            if isinstance(span, PageRef):
                last_page = span
                break
            newest.insert(0, span)
            spans.pop()
        if len(newest) <= limits.head_segments:
            return tuple(newest)
        # Filling the last page keeps the pages few. The newest segments stay, for merges.
        if last_page is not None and last_page.segment_count < limits.page_segments:
            self._open(last_page)
        kept = max(1, limits.head_segments // 4)
        spans += newest[:-kept]
        return tuple(newest[-kept:])

    def _as_pages(self, spans: Sequence[PageRef | ArchivedSegment]) -> tuple[PageRef, ...]:
        """Write each run of consecutive segments as pages."""
        pages = [span for span in spans if isinstance(span, PageRef)]
        runs: list[list[ArchivedSegment]] = []
        for span in spans:
            if isinstance(span, ArchivedSegment):
                follows = runs and runs[-1][-1].end_offset == span.base_offset
                if not follows or len(runs[-1]) == self._limits.page_segments:
                    runs.append([])
                runs[-1].append(span)
        pages += map(self._write_page, runs)
        return tuple(sorted(pages, key=lambda page: page.base_offset))

    def _write_page(self, segments: Sequence[ArchivedSegment]) -> PageRef:
        folder = self._folder
        name = f"{self._stem}.{len(self._objects)}{PAGE}"
        page = ManifestPage(
            topic_id=folder.topic_id.hex(), partition=folder.partition, segments=tuple(segments)
        )
        data = encode(page)
        self._objects[name] = data
        return page_ref(name, page, data)

    def _superseded(self, forgotten: frozenset[int], now_ms: int) -> tuple[SupersededObjects, ...]:
        if not self._old_names and not self._removed:
            return ()
        removed: Sequence[PageRef | ArchivedSegment] = self._removed
        if len(removed) > self._limits.head_segments:
            removed = self._as_pages(removed)
        segments = [span for span in removed if isinstance(span, ArchivedSegment)]
        latest = SupersededObjects(
            self._stem.sequence,
            now_ms,
            (*self._old_names, *(name for segment in segments for name in segment.names)),
            tuple(span for span in removed if isinstance(span, PageRef)),
        )
        earlier = [group for group in self._earlier if group.sequence not in forgotten]
        return (*earlier, latest)
