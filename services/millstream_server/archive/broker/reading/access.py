"""What consumers and searches share when they read the archive or a restore source: the manifests,
the block cache, and the handling of failures. Everything here runs on the event loop."""

from collections.abc import Awaitable, Callable
from contextlib import suppress

from millstream_server.archive.broker.reading.errors import LostObjectError
from millstream_server.archive.broker.reading.listing import EntryListing, not_archived
from millstream_server.archive.broker.reading.lost_objects import LostObject, LostObjectTracker
from millstream_server.archive.broker.reading.sources import RestoreSources
from millstream_server.archive.broker.reading.watched_store import WatchedStore
from millstream_server.archive.cache.block_cache import BlockCache, CacheLease
from millstream_server.archive.cache.folder import CacheFolder
from millstream_server.archive.manifests.format import ManifestSpan, ObjectRef
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import LOST, StoreError, StoreErrorCause
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.resources.disk_shares import short_below_bytes
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.sealed.cached import RemoteFile

_DISK_PERCENT_MAX = 5


class ArchiveAccess:
    """One broker's way to the records that are not on its disk."""

    def __init__(
        self,
        context: BrokerContext,
        archive: ArchiveBinding | None,
        sources: RestoreSources,
        folder: CacheFolder,
    ) -> None:
        self._context = context
        self._archive = archive
        self._own: WatchedStore | None = None
        if archive is not None:
            self._own = WatchedStore(
                context, archive.store, archive.manifests, lambda: archive.problem
            )
        self.sources = sources
        self.cache = BlockCache(folder, self.cache_limit_bytes)
        self.problems = LostObjectTracker(context)
        # The partition and the base offset of each cached object.
        self._origins: dict[str, tuple[LogKey, int]] = {}

    def cache_limit_bytes(self) -> int:
        """Return the size of the cache. It gives way before the logs run short of disk space."""
        disk = self._context.disk
        needed_bytes = 2 * short_below_bytes(disk.total_bytes) + disk.reserve_bytes
        return min(
            self._context.config.archive.cache_bytes,
            disk.total_bytes * _DISK_PERCENT_MAX // 100,
            max(0, disk.free_bytes + self.cache.size_bytes - needed_bytes) // 2,
        )

    def lease(self, listing: EntryListing) -> CacheLease:
        """Begin to read through the cache."""
        return self.cache.lease(listing.store.objects)

    def file(self, listing: EntryListing, entry: ManifestSpan, part: ObjectRef) -> RemoteFile:
        """Return an object of an entry. It leaves the cache when its records are deleted."""
        key = listing.folder.key(part.name)
        self._origins[key] = listing.key, entry.base_offset
        return RemoteFile(key, part.size_bytes)

    def forget_deleted(self) -> None:
        """Remove the objects that have deleted records from the cache."""
        origins = self._origins
        self._origins = {}
        for key in self.cache.object_keys():
            if key in origins and not self.is_deleted(*origins[key]):
                self._origins[key] = origins[key]
            else:
                self.cache.forget(key)

    def is_deleted(self, key: LogKey, offset: int) -> bool:
        """Return True if an archived offset has left the manifest. A source loses no offsets."""
        image = self._context.cluster.image
        pointer = image.archive.pointer(*key)
        return (pointer is None or offset < pointer.start_offset) and not image.backups.source(*key)

    def is_restoring(self, key: LogKey, offset: int) -> bool:
        """Return True if an offset must be read from a restore source."""
        image = self._context.cluster.image
        source = image.backups.source(*key)
        pointer = image.archive.pointer(*key)
        is_archived = pointer is not None and pointer.start_offset <= offset < pointer.end_offset
        return source is not None and offset < source.end_offset and not is_archived

    async def listing(self, key: LogKey, offset: int) -> EntryListing:
        """Return the current manifest that serves an offset. Raises StoreError, and StorageError if
        there is none, as happens while this broker's image is behind."""
        if self.is_restoring(key, offset):
            return await self.sources.listing(key, offset)
        image = self._context.cluster.image
        own = self._own
        pointer = image.archive.pointer(*key)
        if own is None or not (pointer and pointer.start_offset <= offset < pointer.end_offset):
            raise not_archived(offset)
        folder = PartitionFolder.of(image, *key)
        head = await own.wait(own.manifests.head(folder, pointer))
        return EntryListing(key, own, folder, head.spans, range(head.start_offset, head.end_offset))

    def corrupt(self, listing: EntryListing, key: str, message: str) -> StoreError:
        """Forget an object that fails its checksum, and return the error."""
        self.cache.forget(key)
        return StoreError(
            StoreErrorCause.CORRUPT, f"{listing.store.url}/{key} is corrupt: {message}"
        )

    async def retrying[T](self, key: LogKey, offset: int, attempt: Callable[[], Awaitable[T]]) -> T:
        """Run a read that finds its objects through the current manifest, and convert StoreError
        to StorageError, which clients retry.

        A missing object may have been replaced, and a corrupt one may have been a bad download. So
        an object counts as lost only if a second attempt fails under an unchanged manifest.
        """
        archive = self._archive
        own = self._own
        if archive is None or own is None or self.is_restoring(key, offset):
            return await self.retrying_source(key, offset, attempt)
        failure = f"offset {offset} cannot be read from the archive"
        try:
            try:
                return await attempt()
            except StoreError as error:
                if error.cause not in LOST:
                    raise
            pointer = self._context.cluster.image.archive.pointer(*key)
            try:
                return await attempt()
            except StoreError as error:
                if error.cause in LOST:
                    # An unmounted share lacks every object, but has lost none.
                    await own.wait(archive.confirm())
                    end_offset = await self._end_of_loss(key, offset)
                    cluster = self._context.cluster
                    if cluster.in_session() and cluster.image.archive.pointer(*key) == pointer:
                        self.problems.report(LostObject(key, offset, str(error), end_offset))
                        raise LostObjectError(
                            f"{failure}: {error}; the next segment begins at offset {end_offset}"
                        ) from error
                raise
        except StoreError as error:
            raise StorageError(f"{failure}: {error}") from error

    async def retrying_source[T](
        self, key: LogKey, offset: int, attempt: Callable[[], Awaitable[T]]
    ) -> T:
        """Like ``retrying``, for a restore source. The second attempt uses the backup's newest
        point. The background copy meets every lost object too, and reports it to the operator."""
        try:
            try:
                return await attempt()
            except StoreError as error:
                if error.cause not in LOST:
                    raise
            await (await self.sources.open(key)).find_replacement(offset)
            return await attempt()
        except StoreError as error:
            failure = f"offset {offset} cannot be restored: {error}"
            if error.cause not in LOST:
                raise StorageError(f"{failure}; {error.action}") from error
            advice = "put the object back"
            with suppress(StoreError):
                end_offset = await self._end_of_loss(key, offset)
                if end_offset > offset:
                    advice += f", or delete all records below offset {end_offset} with a trim"
            raise LostObjectError(
                f"{failure}; {advice}; `millstream backup verify` lists all such objects"
            ) from error

    async def _end_of_loss(self, key: LogKey, offset: int) -> int:
        """Return the end of the entry at an offset, or of the page or manifest that is lost."""
        pointer = self._context.cluster.image.archive.pointer(*key)
        end_offset = offset if pointer is None else pointer.end_offset
        try:
            listing = await self.listing(key, offset)
            end_offset = next(span.end_offset for span in listing.spans if span.end_offset > offset)
            return (await listing.entry_at(offset)).end_offset
        except StoreError as error:
            if error.cause not in LOST:
                raise
        return end_offset
