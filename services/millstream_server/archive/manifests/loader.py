"""Downloads and caches manifests, and finds segments in them."""

import asyncio
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import contextmanager
from operator import attrgetter
from typing import Any, cast

from msgspec import Struct

from millstream.transport.shielding import shield
from millstream_metadata.archive import ArchivePointer
from millstream_server.archive.manifests.changes import (
    ManifestChange,
    ManifestLimits,
    ManifestRevision,
    PageNeededError,
    revise,
)
from millstream_server.archive.manifests.format import (
    ArchivedSegment,
    CorruptManifestError,
    ManifestHead,
    ManifestSpan,
    ObjectRef,
    PageRef,
    decode_aborted,
    decode_head,
    decode_page,
)
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder
from millstream_server.archive.store.errors import StoreError, StoreErrorCause
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.storage.model.aborted import AbortedTransaction
from millstream_server.storage.model.errors import NewerFormatError


class _Download(Struct):
    """A download that concurrent calls share. The last one to leave cancels it."""

    task: "asyncio.Task[Any]"
    waiter_count: int = 0


class ManifestLoader:
    """Reads the manifests in one store. Its methods raise StoreError.

    Objects never change, so the cache needs no invalidation. ``bytes_max`` limits their encoded
    size. Decoded, they take about twice as much memory.
    """

    def __init__(self, store: ObjectStore, bytes_max: int = 8 * 1024 * 1024) -> None:
        self._store = store
        self._bytes_max = bytes_max
        self._size_bytes = 0
        # The content and size by key, least recently used first.
        self._cached: OrderedDict[str, tuple[object, int]] = OrderedDict()
        self._downloads: dict[str, _Download] = {}

    async def head(self, folder: PartitionFolder, pointer: ArchivePointer) -> ManifestHead:
        """Return the head that a pointer refers to."""
        ref = ObjectRef(pointer.head, pointer.head_bytes, pointer.head_crc32c)
        return await self.load(folder, ref, decode_head)

    async def page(self, folder: PartitionFolder, ref: PageRef) -> tuple[ArchivedSegment, ...]:
        """Return the segments of a page."""
        return (await self.load(folder, ref.page, decode_page)).segments

    async def aborted(
        self, folder: PartitionFolder, segment: ArchivedSegment
    ) -> tuple[AbortedTransaction, ...]:
        """Return the aborted transactions that overlap a segment."""
        return await self.load(folder, segment.aborted, decode_aborted) if segment.aborted else ()

    async def segment_at(
        self, folder: PartitionFolder, head: ManifestHead, offset: int
    ) -> ArchivedSegment | None:
        """Return the segment that covers an offset, or None if the manifest does not."""
        span = next(between(head.spans, offset, offset + 1), None)
        if isinstance(span, PageRef):
            return next(between(await self.page(folder, span), offset, offset + 1))
        return span

    async def segments(
        self,
        folder: PartitionFolder,
        head: ManifestHead,
        start_offset: int = 0,
        end_offset: int | None = None,
        *,
        where: Callable[[ManifestSpan], bool] | None = None,
    ) -> AsyncIterator[ArchivedSegment]:
        """Yield the segments that overlap a range of offsets, in order. ``where`` filters both
        segments and pages, such as by time, and a page that it rejects is not downloaded."""
        end = head.end_offset if end_offset is None else end_offset
        for span in between(head.spans, start_offset, end):
            if where is not None and not where(span):
                continue
            if isinstance(span, PageRef):
                page = await self.page(folder, span)
                for segment in filter(where, between(page, start_offset, end)):
                    yield segment
            else:
                yield span

    async def revise(
        self,
        folder: PartitionFolder,
        head: ManifestHead | None,
        change: ManifestChange,
        stem: ObjectStem,
        now_ms: int,
        limits: ManifestLimits,
    ) -> ManifestRevision:
        """Call ``changes.revise`` with the pages that it needs, and cache the new head."""
        pages: dict[str, Sequence[ArchivedSegment]] = {}
        while True:
            try:
                revision = revise(folder, head, change, pages, stem, now_ms, limits)
                break
            except PageNeededError as error:
                needed = error.ref
            pages[needed.page.name] = await self.page(folder, needed)
        self.keep(folder.key(revision.head.name), revision.head, revision.pointer.head_bytes)
        return revision

    async def load[Decoded](
        self, folder: PartitionFolder, ref: ObjectRef, decode: Callable[[bytes], Decoded]
    ) -> Decoded:
        """Return a verified and decoded object. Concurrent calls share one download."""
        key = folder.key(ref.name)
        if key in self._cached:
            self._cached.move_to_end(key)
            decoded, _ = self._cached[key]
            return cast(Decoded, decoded)
        download = self._downloads.get(key)
        if download is None:
            task = asyncio.create_task(self._download(key, ref, decode))
            download = _Download(task)
            self._downloads[key] = download
        download.waiter_count += 1
        try:
            return cast(Decoded, await shield(download.task))
        finally:
            download.waiter_count -= 1
            if not download.waiter_count or download.task.done():
                download.task.cancel()
                if self._downloads.get(key) is download:
                    del self._downloads[key]

    async def _download[Decoded](
        self, key: str, ref: ObjectRef, decode: Callable[[bytes], Decoded]
    ) -> Decoded:
        data = await self._store.get(key)
        with decoding(self._store, key):
            ref.verify(data)
            decoded = decode(data)
        self.keep(key, decoded, len(data))
        return decoded

    def keep(self, key: str, decoded: object, size_bytes: int) -> None:
        """Cache the content of an object, whose encoded form has this size."""
        if key not in self._cached:
            self._cached[key] = decoded, size_bytes
            self._size_bytes += size_bytes
        while self._size_bytes > self._bytes_max:
            _, (_, evicted_bytes) = self._cached.popitem(last=False)
            self._size_bytes -= evicted_bytes


@contextmanager
def decoding(store: ObjectStore, key: str) -> Iterator[None]:
    """Turn the errors of decoding an object into a StoreError that names the object."""
    try:
        yield
    except CorruptManifestError as error:
        raise StoreError(
            StoreErrorCause.CORRUPT, f"{key} in {store.url} is corrupt: {error}"
        ) from None
    except NewerFormatError as error:
        raise StoreError(StoreErrorCause.FAILED, f"{key} in {store.url}: {error}") from None


def between[Span: ManifestSpan](
    spans: Sequence[Span], start_offset: int, end_offset: int
) -> Iterator[Span]:
    """Yield the sorted spans that overlap a range of offsets."""
    for span in spans[bisect_right(spans, start_offset, key=attrgetter("end_offset")) :]:
        if max(span.base_offset, start_offset) >= end_offset:
            return
        yield span
