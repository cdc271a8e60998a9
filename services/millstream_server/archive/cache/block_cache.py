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

from millstream_server.archive.cache.folder import CacheFolder
from millstream_server.archive.cache.requests import Bounds, coalesced, requests_for
from millstream_server.sealing.format.cached import (
    CachedRanges,
    Extent,
    Missing,
    RemoteFile,
)

_DOWNLOADS_MAX = 64
# Every extent counts as at least this large, which limits their number and their memory.
_EXTENT_BYTES_MIN = 16 * 1024
# Rows never evict indexes that take less than this share of the cache.
_INDEX_PERCENT = 75
_POSITION, _END = attrgetter("position"), attrgetter("end")


class RangeSource(Protocol):
    """The part of an ``ObjectStore`` that the cache uses."""

    url: str

    async def get_range(self, key: str, position: int, length: int) -> memoryview:
        """Return exactly this range of an object."""


class _Entry(Struct, eq=False):
    """A range that is cached or being downloaded."""

    url: str
    file: RemoteFile
    position: int
    end: int
    is_index: bool
    pins: int = 0
    extent: Extent | None = None
    error: Exception | None = None
    # False once new readers can no longer find it.
    is_listed: bool = True

    @property
    def disk_bytes(self) -> int:
        return max(_EXTENT_BYTES_MIN, self.end - self.position)


class BlockCache:
    """The downloaded ranges of one broker. The least recently used rows are evicted first."""

    def __init__(self, folder: CacheFolder, limit_bytes: Callable[[], int]) -> None:
        """``limit_bytes`` returns the current limit, which may depend on the free disk space."""
        self._folder = folder
        self._limit_bytes = limit_bytes
        self._by_file: dict[tuple[str, RemoteFile], list[_Entry]] = {}
        # The entries on the disk in the order of eviction, and their size, by ``is_index``.
        self._stored: tuple[OrderedDict[_Entry, None], ...] = (OrderedDict(), OrderedDict())
        self._sizes = [0, 0]
        self._downloads: dict[_Entry, asyncio.Task[None]] = {}
        self._slots = asyncio.Semaphore(_DOWNLOADS_MAX)
        # The bytes that were requested and needed no download, and the downloaded bytes.
        self.hit_bytes = 0
        self.miss_bytes = 0

    @property
    def size_bytes(self) -> int:
        """The disk space that the cache takes."""
        return sum(self._sizes)

    def lease(self, store: RangeSource) -> "Lease":
        """Begin to read from a store."""
        return Lease(self, store)

    def object_keys(self) -> list[str]:
        """Return the keys of the objects that have cached ranges."""
        return list(dict.fromkeys(file.key for _, file in self._by_file))

    def forget(self, key_prefix: str) -> None:
        """Remove all ranges of some objects, even those that are pinned or being downloaded."""
        for place in [place for place in self._by_file if place[1].key.startswith(key_prefix)]:
            for entry in self._by_file[place][::-1]:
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

    def entries(self, url: str, file: RemoteFile) -> list[_Entry]:
        """Return the entries of a file, in order."""
        return self._by_file.get((url, file), [])

    def overlapping(self, url: str, file: RemoteFile, bounds: Bounds) -> list[_Entry]:
        """Return the entries that overlap a range, in order."""
        entries = self.entries(url, file)
        first = bisect_right(entries, bounds[0], key=_END)
        return entries[first : bisect_left(entries, bounds[1], key=_POSITION)]

    def download(self, store: RangeSource, entry: _Entry, *, may_store: bool) -> None:
        """Begin to download a range that overlaps no other entry."""
        insort(self._by_file.setdefault((entry.url, entry.file), []), entry, key=_POSITION)
        work = self._download(store, entry, may_store)
        self._downloads[entry] = asyncio.create_task(work, name="archive-download")

    async def wait_for(self, entry: _Entry) -> None:
        """Wait for the download of a pinned entry, and raise its error."""
        if entry in self._downloads:
            await asyncio.shield(self._downloads[entry])
        if entry.error is not None:
            raise entry.error

    def unpin(self, entry: _Entry) -> None:
        """End one use of an entry."""
        entry.pins -= 1
        if entry in (stored := self._stored[entry.is_index]):
            stored.move_to_end(entry)
        elif not entry.pins and entry not in self._downloads:
            self.drop(entry)

    def drop(self, entry: _Entry) -> None:
        """Remove an entry and its file."""
        if entry.is_listed:
            entry.is_listed = False
            entries = self._by_file[entry.url, entry.file]
            del entries[bisect_left(entries, entry.position, key=_POSITION)]
            if not entries:
                del self._by_file[entry.url, entry.file]
        if entry.extent is not None and entry in self._stored[entry.is_index]:
            del self._stored[entry.is_index][entry]
            self._sizes[entry.is_index] -= entry.disk_bytes
            self._folder.remove(entry.extent)

    async def _download(self, store: RangeSource, entry: _Entry, may_store: bool) -> None:
        file, length = entry.file, entry.end - entry.position
        try:
            async with self._slots:
                if not entry.pins:  # All readers have left while it waited for a slot.
                    return
                data = await store.get_range(file.key, entry.position, length)
                self.miss_bytes += length
                if may_store and self._free(entry.disk_bytes, for_index=entry.is_index):
                    await self._store(entry, data)
                if entry.extent is None and entry.pins:
                    entry.extent = Extent(entry.position, entry.end, data=bytes(data))
        except Exception as error:  # noqa: BLE001 - every waiter raises it
            entry.error = error
        finally:
            del self._downloads[entry]
            if entry.extent is None or not entry.is_listed:
                self.drop(entry)

    async def _store(self, entry: _Entry, data: memoryview) -> None:
        self._sizes[entry.is_index] += entry.disk_bytes
        with suppress(OSError):  # The logs report a full or failed disk.
            entry.extent = await self._folder.write(entry.position, data)
            self._stored[entry.is_index][entry] = None
        if entry.extent is None:
            self._sizes[entry.is_index] -= entry.disk_bytes

    def _free(self, size_bytes: int, *, for_index: bool) -> bool:
        """Evict entries until there is space for another. Return False if that is impossible."""
        limit_bytes = self._limit_bytes()
        while size_bytes <= limit_bytes < self.size_bytes + size_bytes:
            rows, index = (
                next((entry for entry in stored if not entry.pins), None) for stored in self._stored
            )
            if 100 * self._sizes[True] > _INDEX_PERCENT * limit_bytes:
                evicted = index or rows
            else:
                evicted = rows or (index if for_index else None)
            if evicted is None:
                return False
            self.drop(evicted)
        return size_bytes <= limit_bytes


class Lease:
    """The ranges that one job needs. They are not evicted until the lease is closed."""

    def __init__(self, cache: BlockCache, store: RangeSource) -> None:
        self._cache = cache
        self._store = store
        self._loaded: dict[_Entry, None] = {}
        # The job may use these too. They are released before a download, which needs the space.
        self._viewed: dict[_Entry, None] = {}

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

    async def load(self, wanted: Iterable[Missing]) -> None:
        """Pin ranges, and wait until they are downloaded. Raises the errors of the store."""
        self._release(self._viewed)
        for entry in [entry for missing in wanted for entry in self._begin(missing)]:
            await self._cache.wait_for(entry)

    def _begin(self, missing: Missing) -> list[_Entry]:
        """Pin ranges, and begin their downloads."""
        cache, url, file = self._cache, self._store.url, missing.file
        if missing.unreadable:
            for entry in tuple(cache.entries(url, file)):
                if entry.extent is not None and entry.extent.path in missing.unreadable:
                    cache.drop(entry)
        entries: list[_Entry] = []
        for start, end in coalesced(missing.ranges, file.size_bytes):
            present = cache.overlapping(url, file, (start, end))
            entries += present
            bounds = [(max(start, entry.position), min(end, entry.end)) for entry in present]
            cache.hit_bytes += sum(last - first for first, last in bounds)
            for first, last in requests_for((start, end), bounds):
                entries.append(_Entry(url, file, first, last, missing.is_index))
                cache.download(self._store, entries[-1], may_store=not missing.unreadable)
        for entry in entries:
            _pin(entry, self._loaded)
        return entries

    def _release(self, pinned: dict[_Entry, None]) -> None:
        for entry in pinned:
            self._cache.unpin(entry)
        pinned.clear()


def _pin(entry: _Entry, pinned: dict[_Entry, None]) -> None:
    if entry not in pinned:
        pinned[entry] = None
        entry.pins += 1
