"""Builds manifests without a broker."""

from random import Random

from millstream_server.archive.manifests.changes import ManifestChange, ManifestLimits
from millstream_server.archive.manifests.format import ArchivedSegment, ObjectRef
from millstream_server.archive.manifests.loader import ManifestLoader
from millstream_server.archive.manifests.names import OUTLINE, PARQUET, ObjectStem, PartitionFolder
from millstream_server.storage.model.epochs import EpochStart

FOLDER = PartitionFolder("cluster/archive", "logs", bytes(16), 0)
SMALL = ManifestLimits(head_segments=2, page_segments=3)


class ManifestWriter:
    """Writes the versions of one partition's manifest to a store, and deletes nothing."""

    def __init__(self, store, folder=FOLDER, limits=SMALL):
        self.store, self.folder, self.limits = store, folder, limits
        self.loader = ManifestLoader(store)
        self.head = self.pointer = None
        self.epoch = self.now_ms = 0
        self._random = Random(0)

    def stem(self):
        return ObjectStem.new(self.head.sequence + 1 if self.head else 1, self.epoch, self._random)

    def entry(self, base, end):
        """Describe a segment without storing it. Its timestamps equal its offsets."""
        stem = self.stem()
        return ArchivedSegment(
            base_offset=base,
            end_offset=end,
            size_bytes=end - base,
            record_bytes=6 * (end - base),
            max_timestamp_ms=end - 1,
            append_timestamp_ms=end - 1,
            oldest_ms=base,
            parquet=ObjectRef.of(f"{stem}{PARQUET}", b""),
            outline=ObjectRef.of(f"{stem}{OUTLINE}", b""),
            index=None,
            aborted=None,
            tail_bytes=0,
            record_count=end - base,
            parser_version=1,
            epochs=(EpochStart(self.epoch, base),),
        )

    async def prepare(self, *segments, **changes):
        """Store the next version without committing it."""
        change = ManifestChange(segments=segments, **changes)
        revision = await self.loader.revise(
            self.folder, self.head, change, self.stem(), self.now_ms, self.limits
        )
        for name, data in revision.objects.items():
            await self.store.put(self.folder.key(name), data)
        return revision

    async def commit(self, *segments, **changes):
        revision = await self.prepare(*segments, **changes)
        self.head, self.pointer = revision.head, revision.pointer
        name = self.head.name
        await self.store.put(self.folder.published_key(name), revision.objects[name])
        return revision

    async def append(self, count):
        """Commit segments of ten offsets each."""
        end = self.head.end_offset if self.head else 0
        bases = range(end, end + 10 * count, 10)
        return await self.commit(*(self.entry(base, base + 10) for base in bases))
