"""Finds the objects of the archive that the continuous backup needs.

A backup point refers to archived segments instead of copying them. For example, retention may drop
a segment from the archive's manifest while the newest point still lists it. The point then *pins*
the segment's objects, and the garbage collector skips them until a later point no longer needs
them.
"""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager

from millstream_metadata.archive import ArchivePointer
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit
from millstream_server.archive.backup_objects.garbage import walk_names
from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.backup_objects.point import BackupPoint
from millstream_server.archive.backup_objects.points import (
    published_names,
    read_point,
    read_published,
)
from millstream_server.archive.manifests.format import ObjectRef, ref_of
from millstream_server.archive.manifests.names import ObjectStem, PartitionFolder, root_of
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.cluster.metadata_plane import MetadataPlane

# A round that fails may still commit, even though its retry has made two more copies.
_DRAFTS_MAX = 3


class LostPointError(ServiceError):
    """The pins are unknown, because the committed point cannot be read."""

    def __init__(self) -> None:
        super().__init__(
            Reason.UNAVAILABLE,
            "the newest point of the continuous backup is lost; see `millstream backup status`",
        )


class BackupPins:
    """A manifest pins its objects while it is in the committed or the newest published point, is
    a restore source, or can still be committed. While the committed point is lost, every object is
    pinned. The methods raise StoreError and ServiceError."""

    def __init__(self, cluster: MetadataPlane, archive: ArchiveBinding) -> None:
        self._cluster = cluster
        self._archive = archive
        self.loader = BackupLoader(archive.store, archive=archive.manifests)
        self._loaded: dict[str, BackupPoint | None] = {}
        # The name of the last committed point that was seen to be the newest published one.
        self._published = ""
        self._copying: list[tuple[PartitionFolder, ArchivePointer | None]] = []
        self._drafts: dict[PartitionFolder, list[ObjectRef]] = {}

    @contextmanager
    def copying(self, folder: PartitionFolder, pointer: ArchivePointer | None) -> Iterator[None]:
        """Pin the archive's current manifest while the copier reads it."""
        self._copying.append((folder, pointer))
        try:
            yield
        finally:
            self._copying.remove((folder, pointer))

    def has_older_copy(self, folder: PartitionFolder, current: ArchivePointer | None) -> bool:
        """Return True if a copy in progress pins a manifest that has been replaced since."""
        return any(
            copied == folder and pointer not in (None, current) for copied, pointer in self._copying
        )

    def add_draft(self, folder: PartitionFolder, manifest: ObjectRef) -> None:
        """Pin a manifest until a point with its sequence number has been committed."""
        if self._is_draft(manifest) and manifest not in self._drafts.get(folder, ()):
            self._drafts[folder] = [*self._drafts.get(folder, ()), manifest][-_DRAFTS_MAX:]

    def forget_drafts(self) -> None:
        """Free the memory of the manifests that can no longer be committed."""
        self._drafts = {key: refs for key, refs in self._drafts.items() if self._is_draft(refs[-1])}

    def _is_draft(self, manifest: ObjectRef) -> bool:
        commit = self._cluster.image.backups.commit
        stem = ObjectStem.parse(manifest.name)
        return commit is None or stem is None or stem.sequence > commit.sequence

    async def among(self, folder: PartitionFolder, names: Iterable[str]) -> set[str]:
        """Return the pinned ones of some names in a partition's folder. A set of all pinned names
        would block the event loop for a long history."""
        candidates = set(names)
        try:
            return await self.exactly_among(folder, candidates)
        except LostPointError:
            return candidates

    async def exactly_among(self, folder: PartitionFolder, names: Iterable[str]) -> set[str]:
        """Like ``among``, but raise LostPointError instead of pinning every object. An erasure
        would mistake those pins for objects that the backup is about to purge."""
        pinned: set[str] = set()
        candidates = set(names)
        if not candidates:
            return pinned
        # A copy becomes a draft and then part of a point, so they are inspected in this order.
        pointers = [pointer for copied, pointer in self._copying if pointer and copied == folder]
        manifests = list(filter(self._is_draft, self._drafts.get(folder, ())))
        await self._cluster.read_barrier()
        for point in await self._points():
            for topic in (each for each in point.topics if each.topic_id == folder.topic_id.hex()):
                manifests += (
                    p.manifest for p in topic.partitions if p.partition == folder.partition
                )
        manifests += (ref for source, ref in self.sources() if source.path == folder.path)
        # A lost manifest must not stop deletions for good.
        async for used in walk_names(self.loader, folder, manifests, skips_missing=True):
            pinned |= candidates.intersection(used)
        for pointer in pointers:
            head = await self._archive.manifests.head(folder, pointer)
            pinned |= candidates & {head.name, *(page.page.name for page in head.pages)}
            async for segment in self._archive.manifests.segments(folder, head):
                pinned |= candidates.intersection(segment.names)
        return pinned

    async def has_topic(self, topic_id: bytes) -> bool:
        """Return True if a point or a restore needs a deleted topic."""
        await self._cluster.read_barrier()
        try:
            points = await self._points()
        except LostPointError:
            return True
        kept = {topic.topic_id for point in points for topic in point.topics}
        return topic_id.hex() in kept.union(folder.topic_id.hex() for folder, _ in self.sources())

    def sources(self) -> list[tuple[PartitionFolder, ObjectRef]]:
        """Return the manifests in this archive from which topics are being restored."""
        image = self._cluster.image
        return [
            (
                PartitionFolder(each.root, "", each.source_topic_id, each.partition),
                ref_of(each.manifest),
            )
            for each in image.backups.sources.values()
            if each.root == root_of(image)
        ]

    async def point(
        self, commit: BackupCommit | None, *, reloads: bool = False
    ) -> BackupPoint | None:
        """Return a committed point. Return None without a commit, or if both copies are lost."""
        if commit is None:
            return None
        store = self._archive.store
        root = root_of(self._cluster.image)
        ref = ref_of(commit.point)
        point = None if reloads else self._loaded.get(ref.name)
        if point is None:
            with _unless_lost():
                point = await read_point(store, root, ref)
        if point is None:
            await self._archive.confirm()  # An unmounted share has lost nothing.
            with _unless_lost():
                point = await read_published(store, root, ref.name)
        self._loaded = {ref.name: point}
        return point

    async def _points(self) -> list[BackupPoint]:
        """Return the points that pin objects. Raises LostPointError."""
        store = self._archive.store
        image = self._cluster.image
        commit = image.backups.commit
        if commit is None:
            return []
        committed = await self.point(commit)
        if committed is None:
            raise LostPointError
        points = [committed]
        if self._published != commit.point.name:
            for name in (await published_names(store, root_of(image)))[-1:]:
                if name == commit.point.name:
                    self._published = name
                else:
                    points.append(await read_published(store, root_of(image), name))
        return points


@contextmanager
def _unless_lost() -> Iterator[None]:
    try:
        yield
    except StoreError as error:
        if error.cause not in LOST:
            raise
