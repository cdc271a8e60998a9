"""Gives a replica the log with which it goes online: the newest part of its restore source.

That part begins at the *seam*. The records below it count as evicted, and are read from the source.
"""

from contextlib import suppress
from functools import partial

from millstream_metadata.image import OFFSETS_TOPIC, SHARE_GROUPS_TOPIC, TopicState
from millstream_protocol.v1.backup_metadata_pb2 import RestoreSource
from millstream_server.archive.backup_objects.chunks import batches_in
from millstream_server.archive.backup_objects.loader import BackupLoader, Offload
from millstream_server.archive.backup_objects.manifest import BackupChunk, BackupManifest
from millstream_server.archive.broker.reading.errors import LostObjectError
from millstream_server.archive.broker.reading.reads import remote_reads
from millstream_server.archive.manifests.format import ref_of
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import MissingObjectError
from millstream_server.backup.broker.restoring.group_offsets import RestoredGroupOffsets
from millstream_server.backup.broker.restoring.queue_states import RestoredQueues
from millstream_server.backup.broker.restoring.rebuilt_shard import RebuiltShard
from millstream_server.backup.broker.restoring.space import claim_space
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.epochs import EpochHistory
from millstream_server.storage.model.evicted import EvictedPart
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.snapshot import ProducerSnapshot
from millstream_server.storage.restoring.seeding import LogSeed

# The partition is offline while it is seeded, so optional chunks are added only up to this size.
_OPTIONAL_BYTES = 4 * 1024 * 1024
# The internal topics that are rebuilt instead of copied.
_SHARD_TYPES: dict[str, type[RebuiltShard]] = {
    OFFSETS_TOPIC: RestoredGroupOffsets,
    SHARE_GROUPS_TOPIC: RestoredQueues,
}


class LogSeeder:
    """Seeds one log. Its methods raise StorageError, StoreError, ServiceError and OSError."""

    def __init__(
        self,
        replicas: Replicas,
        topic: TopicState,
        source: RestoreSource,
        config: LogConfig,
        offload: Offload,
    ) -> None:
        self._context = replicas.context
        self._topic = topic
        self._source = source
        self._offload = offload
        self._key = key = LogKey(source.topic_id, source.partition)
        remote = remote_reads(replicas)
        self._frames = partial(remote.batches, key, log_append_time=config.log_append_time)
        self._loader = BackupLoader(remote.access.sources.store(source.url).objects)
        self._folder = PartitionFolder(source.root, "", source.source_topic_id, source.partition)
        self._seed = LogSeed(self._context.directory, key, config)
        # New batches get an epoch that no leader has, so clients see where the original's log ends.
        self._stamp = source.first_leader_epoch - 1, source.time_ms

    async def seed(self) -> None:
        """Add the log to the directory."""
        shard_type = _SHARD_TYPES.get(self._topic.name) if self._topic.internal else None
        try:
            await (self._copy() if shard_type is None else self._rebuild(shard_type))
            await self._offload(self._seed.commit)
        finally:
            with suppress(OSError):  # The next start removes the files.
                await self._offload(self._seed.discard)

    async def _rebuild(self, shard_type: type[RebuiltShard]) -> None:
        source = self._source
        origin = self._context.cluster.image.backups.origin
        assert origin is not None
        ends = {topic.topic_id: list(topic.end_offsets) for topic in origin.ends}
        shard = shard_type(ends, source.time_ms)
        async for frames in self._frames(range(source.start_offset, source.end_offset)):
            await self._offload(partial(shard.replay, frames))
        await self._offload(
            partial(self._seed.begin, EvictedPart(0, 0, (), None), ProducerSnapshot())
        )
        await self._offload(partial(self._seed.append_new, shard.batches(), *self._stamp))

    async def _copy(self) -> None:
        manifest = await self._loader.manifest(self._folder, ref_of(self._source.manifest))
        required = await self._required_seam(manifest)
        try:
            await self._copy_from(manifest, await self._preferred_seam(manifest, required))
        except LostObjectError, MissingObjectError:  # The copy of the history reports the object.
            await self._offload(self._seed.discard)
            await self._copy_from(manifest, required)

    async def _required_seam(self, manifest: BackupManifest) -> int:
        """The log must have the transactions that it aborts, and all of an internal topic."""
        start = self._source.start_offset
        end = self._source.end_offset
        first_open = min((each.first_offset for each in manifest.open_transactions), default=end)
        offset = start if self._topic.internal else max(start, first_open)
        entry = await self._loader.entry_at(self._folder, manifest, offset)
        return entry.base_offset if entry else end

    async def _preferred_seam(self, manifest: BackupManifest, seam: int) -> int:
        """Add the newest chunks, which consumers read first and the original replaces soonest."""
        size_bytes = 0
        while seam > self._source.start_offset and size_bytes < _OPTIONAL_BYTES:
            entry = await self._loader.entry_at(self._folder, manifest, seam - 1)
            if not isinstance(entry, BackupChunk):
                break
            seam = entry.base_offset
            size_bytes = size_bytes + entry.record_bytes
        return seam

    async def _copy_from(self, manifest: BackupManifest, seam: int) -> None:
        source = self._source
        seed = self._seed
        total = manifest.total
        epochs = EpochHistory(manifest.epochs)
        epochs.truncate_start(source.start_offset)
        newest_ms = max(total.max_timestamp_ms, total.append_timestamp_ms)
        history = EvictedPart.of(epochs, source.start_offset, seam, newest_ms)
        snapshot = await self._loader.snapshot_at(self._folder, manifest, seam)
        await self._offload(partial(seed.begin, history, snapshot))
        async for frames in self._frames(range(seam, source.end_offset)):
            claim_space(self._context, self._key, len(frames))
            await self._offload(partial(seed.append, (batch for batch, _ in batches_in(frames))))
        await self._offload(partial(seed.abort_open_transactions, *self._stamp))
