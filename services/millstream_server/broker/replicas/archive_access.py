"""What consumers and searches share when they read the archive: the block cache, a limit on
waiting, and the handling of failures. Everything here runs on the event loop."""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf

from millstream_server.archive.binding import ArchiveBinding
from millstream_server.archive.cache.block_cache import BlockCache, Lease
from millstream_server.archive.cache.folder import CacheFolder
from millstream_server.archive.manifests.format import ArchivedSegment, Head, ObjectRef
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import Cause, StoreError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.disk_shares import short_below_bytes
from millstream_server.broker.replicas.lost_objects import LostObject, Problems
from millstream_server.runtime.system.interfaces import T
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.sealed.cached import RemoteFile

_DOWN = (Cause.UNREACHABLE, Cause.TIMEOUT)
_LOST = (Cause.MISSING_OBJECT, Cause.CORRUPT)
# After one reader has waited in vain, the next ones wait only for this share of the time. A request
# for many partitions then fails about as quickly as a request for one.
_STALLED_SHARE = 0.05
_DISK_PERCENT_MAX = 5


class LostObjectError(StorageError):
    """The archive responds, but an object of its current manifest is missing or corrupt."""


class ArchiveAccess:
    """One broker's way into the archive."""

    def __init__(
        self, context: BrokerContext, archive: ArchiveBinding, folder: CacheFolder
    ) -> None:
        self._context = context
        self._archive = archive
        self.manifests = archive.manifests
        self.cache = BlockCache(folder, self.cache_limit_bytes)
        self.problems = Problems(context, archive)
        # The partition and the base offset of each cached object.
        self._origins: dict[str, tuple[LogKey, int]] = {}
        # When a reader last waited in vain, and the bytes that had been downloaded until then.
        self._stalled_s, self._stalled_at_bytes = -inf, 0

    def cache_limit_bytes(self) -> int:
        """Return the size of the cache. It gives way before the logs run short of disk space."""
        disk = self._context.disk
        needed_bytes = 2 * short_below_bytes(disk.total_bytes) + disk.reserve_bytes
        return min(
            self._context.config.archive.cache_bytes,
            disk.total_bytes * _DISK_PERCENT_MAX // 100,
            max(0, disk.free_bytes + self.cache.size_bytes - needed_bytes) // 2,
        )

    def lease(self) -> Lease:
        """Begin to read through the cache."""
        return self.cache.lease(self._archive.store)

    def file(
        self, folder: PartitionFolder, segment: ArchivedSegment, part: ObjectRef
    ) -> RemoteFile:
        """Return an object of a segment. It leaves the cache when its records are deleted."""
        key = folder.key(part.name)
        self._origins[key] = LogKey(folder.topic_id, folder.partition), segment.base_offset
        return RemoteFile(key, part.size_bytes)

    def forget_deleted(self) -> None:
        """Remove the objects that have deleted records from the cache."""
        origins, self._origins = self._origins, {}
        for key in self.cache.object_keys():
            if key in origins and not self.is_deleted(*origins[key]):
                self._origins[key] = origins[key]
            else:
                self.cache.forget(key)

    def is_deleted(self, key: LogKey, offset: int) -> bool:
        """Return True if an archived offset has left the manifest."""
        pointer = self._context.cluster.image.archive.pointer(*key)
        return pointer is None or offset < pointer.start_offset

    async def head(self, key: LogKey, end_offset: int) -> tuple[PartitionFolder, Head]:
        """Return the current manifest. Raises StoreError, and StorageError if it does not reach
        ``end_offset``, as happens while this broker's image is behind."""
        image = self._context.cluster.image
        pointer = image.archive.pointer(*key)
        if pointer is None or pointer.end_offset < end_offset:
            raise not_archived(end_offset - 1)
        folder = PartitionFolder.of(image, *key)
        return folder, await self.wait(self.manifests.head(folder, pointer))

    async def wait(self, download: Awaitable[T]) -> T:
        """Await the cache or the manifests for as long as any download completes from time to time.
        Otherwise raise StoreError."""
        context, counters = self._context, self._archive.store.counters
        patience_s = context.config.archive.read_stall_ms / 1000
        known = self._archive.problem
        is_stalled = (known is not None and known.cause in _DOWN) or (
            counters.downloaded_bytes == self._stalled_at_bytes
            and context.loop_time() < self._stalled_s + patience_s
        )

        timer: asyncio.TimerHandle

        def check(downloaded_bytes: int) -> None:
            nonlocal timer
            if counters.downloaded_bytes == downloaded_bytes:
                timeout.reschedule(context.loop_time())
            else:
                timer = context.call_later(patience_s, check, counters.downloaded_bytes)

        first_s = patience_s * _STALLED_SHARE if is_stalled else patience_s
        timer = context.call_later(first_s, check, counters.downloaded_bytes)
        try:
            async with asyncio.timeout(None) as timeout:
                return await download
        except TimeoutError:
            if not is_stalled:  # Otherwise a slow archive would never get the full time again.
                self._stalled_s = context.loop_time()
                self._stalled_at_bytes = counters.downloaded_bytes
            message = str(known) if known else f"{self._archive.store.url} does not respond"
            raise StoreError(Cause.TIMEOUT, message) from None
        finally:
            timer.cancel()

    def corrupt(self, key: str, message: str) -> StoreError:
        """Forget an object that fails its checksum, and return the error."""
        self.cache.forget(key)
        return StoreError(Cause.CORRUPT, f"{self._archive.store.url}/{key} is corrupt: {message}")

    async def retrying(self, log: Log, offset: int, attempt: Callable[[], Awaitable[T]]) -> T:
        """Run a read that finds its objects through the current manifest, and convert StoreError
        to StorageError, which clients retry.

        A missing object may have been replaced, and a corrupt one may have been a bad download. So
        an object counts as lost only if a second attempt fails under an unchanged manifest.
        """
        failure = f"offset {offset} cannot be read from the archive"
        try:
            try:
                return await attempt()
            except StoreError as error:
                if error.cause not in _LOST:
                    raise
            pointer = self._context.cluster.image.archive.pointer(*log.key)
            try:
                return await attempt()
            except StoreError as error:
                if error.cause in _LOST:
                    # An unmounted share lacks every object, but has lost none.
                    await self.wait(self._archive.confirm())
                    end_offset = await self._end_of_loss(log.key, offset)
                    cluster = self._context.cluster
                    if cluster.in_session() and cluster.image.archive.pointer(*log.key) == pointer:
                        self.problems.report(LostObject(log.key, offset, str(error), end_offset))
                        raise LostObjectError(
                            f"{failure}: {error}; the next segment begins at offset {end_offset}"
                        ) from error
                raise
        except StoreError as error:
            raise StorageError(f"{failure}: {error}") from error

    async def _end_of_loss(self, key: LogKey, offset: int) -> int:
        """Return the end of the segment at an offset, or of the page or manifest that is lost."""
        pointer = self._context.cluster.image.archive.pointer(*key)
        end_offset = offset if pointer is None else pointer.end_offset
        try:
            folder, head = await self.head(key, offset + 1)
            ends = (span.end_offset for span in head.spans if span.end_offset > offset)
            end_offset = next(ends, end_offset)
            if segment := await self.wait(self.manifests.segment_at(folder, head, offset)):
                return segment.end_offset
        except StoreError as error:
            if error.cause not in _LOST:
                raise
        return end_offset


def not_archived(offset: int) -> StorageError:
    """Return the error for an offset below the local start that the manifest lacks."""
    return StorageError(
        f"offset {offset} is neither on this broker's disk nor in the newest manifest that it knows"
    )
