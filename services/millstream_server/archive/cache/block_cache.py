"""Downloads ranges of archived files, and keeps them on the local disk within a limit.

Objects are immutable, so the cache is never stale. A *lease* pins the ranges that one job needs::

    with cache.lease(store) as lease:
        while missing := (await run(Job(lease.view(file)))).missing:
            await lease.load(missing)

This loop always ends. A range that does not fit, or that the disk fails to keep, stays in memory
while it is pinned, and travels inside the job. Everything here runs on the event loop.
"""

import asyncio
from bisect import bisect_left, bisect_right, insort
from collections import OrderedDict
from collections.abc import Callable, Iterable
from contextlib import suppress
from operator import attrgetter
from typing import Protocol, Self

from msgspec import Struct

from millstream.transport.shielding import shield
from millstream_server.archive.cache.folder import CacheFolder
from millstream_server.archive.cache.requests import Bounds, coalesced, requests_for
from millstream_server.storage.sealed.cached import (
    CachedExtent,
    CachedRanges,
    MissingRanges,
    RemoteFile,
)

_DOWNLOADS_MAX = 64
# Every extent counts as at least this large, which limits their number and their memory.
_EXTENT_BYTES_MIN = 16 * 1024
# Rows never evict indexes that take less than this share of the cache.
_INDEX_PERCENT = 75
_POSITION = attrgetter("position")
_END = attrgetter("end")


class RangeSource(Protocol):
    """The part of an ``ObjectStore`` that the cache uses."""

    url: str

    async def get_range(self, key: str, position: int, length: int) -> memoryview:
        """Return exactly this range of an object."""


class _CacheEntry(Struct, eq=False):
    """A range that is cached or being downloaded."""

    url: str
    file: RemoteFile
    position: int
    end: int
    is_index: bool
    pins: int = 0
    extent: CachedExtent | None = None
    error: Exception | None = None
    # False once new readers can no longer find it.
    is_listed: bool = True

    @property
    def disk_bytes(self) -> int:
        return max(_EXTENT_BYTES_MIN, self.end - self.position)


class _EvictionQueue:
    """The entries of one kind that are on the disk, least recently used first."""

    def __init__(self) -> None:
        self.entries: OrderedDict[_CacheEntry, None] = OrderedDict()
        # This includes the entries that are still being written.
        self.size_bytes = 0

    def first_unpinned(self) -> _CacheEntry | None:
        return next((entry for entry in self.entries if not entry.pins), None)


class BlockCache:
    """The downloaded ranges of one broker. The least recently used rows are evicted first."""

    def __init__(self, folder: CacheFolder, limit_bytes: Callable[[], int]) -> None:
        """``limit_bytes`` returns the current limit, which may depend on the free disk space."""
        self._folder = folder
        self._limit_bytes = limit_bytes
        self._by_file: dict[tuple[str, RemoteFile], list[_CacheEntry]] = {}
        self._rows = _EvictionQueue()
        self._indexes = _EvictionQueue()
        self._downloads: dict[_CacheEntry, asyncio.Task[None]] = {}
        self._slots = asyncio.Semaphore(_DOWNLOADS_MAX)
        # The bytes that were requested and needed no download, and the downloaded bytes.
        self.hit_bytes = 0
        self.miss_bytes = 0

    @property
    def size_bytes(self) -> int:
        """The disk space that the cache takes."""
        return self._rows.size_bytes + self._indexes.size_bytes

    def lease(self, store: RangeSource) -> "CacheLease":
        """Begin to read from a store."""
        return CacheLease(self, store)

    def object_keys(self) -> list[str]:
        """Return the keys of the objects that have cached ranges."""
        return list(dict.fromkeys(file.key for _, file in self._by_file))

    def forget(self, key_prefix: str) -> None:
        """Remove all ranges of some objects, even those that are pinned or being downloaded."""
        for (_, file), entries in list(self._by_file.items()):
            if file.key.startswith(key_prefix):
                for entry in entries[::-1]:
                    self.drop(entry)

    def shrink(self) -> None:
        """Evict ranges if the limit has fallen."""
        self._free(0, for_index=True)

    async def close(self) -> None:
        """Stop all downloads."""
        for task in self._downloads.values():
            task.cancel()
        await asyncio.gather(*self._downloads.values(), return_exceptions=True)

    # For leases

    def entries(self, url: str, file: RemoteFile) -> list[_CacheEntry]:
        """Return the entries of a file, in order."""
        return self._by_file.get((url, file), [])

    def overlapping(self, url: str, file: RemoteFile, bounds: Bounds) -> list[_CacheEntry]:
        """Return the entries that overlap a range, in order."""
        entries = self.entries(url, file)
        start, end = bounds
        first = bisect_right(entries, start, key=_END)
        return entries[first : bisect_left(entries, end, key=_POSITION)]

    def download(self, store: RangeSource, entry: _CacheEntry, *, may_store: bool) -> None:
        """Begin to download a range that overlaps no other entry."""
        insort(self._by_file.setdefault((entry.url, entry.file), []), entry, key=_POSITION)
        work = self._download(store, entry, may_store)
        self._downloads[entry] = asyncio.create_task(work, name="archive-download")

    async def wait_for(self, entry: _CacheEntry) -> None:
        """Wait for the download of a pinned entry, and raise its error."""
        if entry in self._downloads:
            await shield(self._downloads[entry])
        if entry.error is not None:
            raise entry.error

    def unpin(self, entry: _CacheEntry) -> None:
        """End one use of an entry."""
        entry.pins -= 1
        queue = self._indexes if entry.is_index else self._rows
        if entry in queue.entries:
            queue.entries.move_to_end(entry)
        elif not entry.pins and entry not in self._downloads:
            self.drop(entry)

    def drop(self, entry: _CacheEntry) -> None:
        """Remove an entry and its file."""
        if entry.is_listed:
            entry.is_listed = False
            entries = self._by_file[entry.url, entry.file]
            del entries[bisect_left(entries, entry.position, key=_POSITION)]
            if not entries:
                del self._by_file[entry.url, entry.file]
        queue = self._indexes if entry.is_index else self._rows
        if entry.extent is not None and entry in queue.entries:
            del queue.entries[entry]
            queue.size_bytes -= entry.disk_bytes
            self._folder.remove(entry.extent)

    async def _download(self, store: RangeSource, entry: _CacheEntry, may_store: bool) -> None:
        length = entry.end - entry.position
        try:
            async with self._slots:
                if not entry.pins:  # All readers have left while it waited for a slot.
                    return
                data = await store.get_range(entry.file.key, entry.position, length)
                self.miss_bytes += length
                if may_store and self._free(entry.disk_bytes, for_index=entry.is_index):
                    await self._store(entry, data)
                if entry.extent is None and entry.pins:
                    entry.extent = CachedExtent(entry.position, entry.end, data=bytes(data))
        except Exception as error:  # noqa: BLE001 - every waiter raises it
            entry.error = error
        finally:
            del self._downloads[entry]
            if entry.extent is None or not entry.is_listed:
                self.drop(entry)

    async def _store(self, entry: _CacheEntry, data: memoryview) -> None:
        queue = self._indexes if entry.is_index else self._rows
        queue.size_bytes += entry.disk_bytes
        with suppress(OSError):  # The logs report a full or failed disk.
            entry.extent = await self._folder.write(entry.position, data)
            queue.entries[entry] = None
        if entry.extent is None:
            queue.size_bytes -= entry.disk_bytes

    def _free(self, size_bytes: int, *, for_index: bool) -> bool:
        """Evict entries until there is space for another. Return False if that is impossible."""
        limit_bytes = self._limit_bytes()
        while size_bytes <= limit_bytes < self.size_bytes + size_bytes:
            rows = self._rows.first_unpinned()
            index = self._indexes.first_unpinned()
            if 100 * self._indexes.size_bytes > _INDEX_PERCENT * limit_bytes:
                evicted = index or rows
            else:
                evicted = rows or (index if for_index else None)
            if evicted is None:
                return False
            self.drop(evicted)
        return size_bytes <= limit_bytes


class CacheLease:
    """The ranges that one job needs. They are not evicted until the lease is closed."""

    def __init__(self, cache: BlockCache, store: RangeSource) -> None:
        self._cache = cache
        self._store = store
        self._loaded: dict[_CacheEntry, None] = {}
        # The job may use these too. They are released before a download, which needs the space.
        self._viewed: dict[_CacheEntry, None] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.close()

    def close(self) -> None:
        """Release all ranges. Downloads that have begun still complete."""
        self._release(self._viewed)
        self._release(self._loaded)

    def view(self, file: RemoteFile) -> CachedRanges:
        """Return the ranges of a file that a job can read now."""
        extents = []
        for entry in self._cache.entries(self._store.url, file):
            if entry.extent is not None and (entry.extent.path or entry in self._loaded):
                _pin(entry, self._viewed)
                extents.append(entry.extent)
        return CachedRanges(file, tuple(extents))

    async def load(self, wanted: Iterable[MissingRanges]) -> None:
        """Pin ranges, and wait until they are downloaded. Raises the errors of the store."""
        self._release(self._viewed)
        entries = [entry for missing in wanted for entry in self._begin(missing)]
        for entry in entries:
            await self._cache.wait_for(entry)

    def _begin(self, missing: MissingRanges) -> list[_CacheEntry]:
        """Pin ranges, and begin their downloads."""
        cache = self._cache
        url = self._store.url
        file = missing.file
        if missing.unreadable:
            for entry in tuple(cache.entries(url, file)):
                if entry.extent is not None and entry.extent.path in missing.unreadable:
                    cache.drop(entry)
        entries: list[_CacheEntry] = []
        for start, end in coalesced(missing.ranges, file.size_bytes):
            present = cache.overlapping(url, file, (start, end))
            entries += present
            bounds = [(max(start, entry.position), min(end, entry.end)) for entry in present]
            cache.hit_bytes += sum(last - first for first, last in bounds)
            for first, last in requests_for((start, end), bounds):
                entries.append(_CacheEntry(url, file, first, last, missing.is_index))
                cache.download(self._store, entries[-1], may_store=not missing.unreadable)
        for entry in entries:
            _pin(entry, self._loaded)
        return entries

    def _release(self, pinned: dict[_CacheEntry, None]) -> None:
        for entry in pinned:
            self._cache.unpin(entry)
        pinned.clear()


def _pin(entry: _CacheEntry, pinned: dict[_CacheEntry, None]) -> None:
    if entry not in pinned:
        pinned[entry] = None
        entry.pins += 1
