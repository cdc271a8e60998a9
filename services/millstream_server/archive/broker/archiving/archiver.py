"""Archives the tiered partitions that a broker leads.

One task inspects the partitions without I/O, so the backlog is measured even while the archive
hangs. A partition has a task of its own only while it has work. Appends know nothing of either.
"""

import asyncio

from millstream.transport.shielding import shield
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.broker.archiving.partition import PartitionArchiver
from millstream_server.archive.broker.archiving.segment_eraser import abandoned_segments
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.writing.set_aside import UNLISTED
from millstream_server.archive.manifests.format import CorruptManifestError
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.replicas.replica import Replica
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey

# An inspection pauses after this many partitions, so its share of the processor has a limit.
_PARTITIONS_PER_STEP = 25
_STEPS_PER_INTERVAL = 20
_OTHER_REPLICAS_PER_STEP = 1_000


class Archiver:
    """Runs on the event loop."""

    def __init__(self, context: ArchiverContext) -> None:
        self._context = context
        self.archive = context.archive
        self._partitions: dict[LogKey, PartitionArchiver] = {}
        self._tasks: dict[asyncio.Task[object], None] = {}

    async def run(self) -> None:
        """Inspect the partitions, and start their work, until the task is cancelled."""
        try:
            while True:
                await asyncio.sleep(self._context.interval_ms / 1000)
                await self._inspect_all()
        except asyncio.CancelledError:
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)
            raise

    async def _inspect_all(self) -> None:
        context = self._context
        statuses = {}
        for count, replica in enumerate(tuple(context.replicas.by_key.values()), start=1):
            if partition := self._partition_of(replica):
                statuses[replica.log.key] = partition.inspect()
                if partition.has_work():
                    task = asyncio.create_task(partition.work(), name="broker-archives-partition")
                    self._tasks[task] = None
                    task.add_done_callback(self._tasks.pop)
            is_step_done = partition and not len(statuses) % _PARTITIONS_PER_STEP
            if is_step_done or not count % _OTHER_REPLICAS_PER_STEP:
                await asyncio.sleep(context.interval_ms / _STEPS_PER_INTERVAL / 1000)
        self._partitions = {
            key: partition
            for key, partition in self._partitions.items()
            if partition.manifest.is_led
        }
        context.progress.partitions = statuses
        context.suspects.keep_only(self._partitions.keys())

    def _partition_of(self, replica: Replica) -> PartitionArchiver | None:
        image = self._context.broker.cluster.image
        key = replica.log.key
        if not (replica.state.leading and key.topic_id in image.topics):
            return None
        if not (replica.settings.tiering or image.archive.pointer(*key)):
            return None
        partition = self._partitions.get(key)
        if partition is None or not partition.manifest.is_led:
            partition = self._partitions[key] = PartitionArchiver(self._context, replica)
        return partition if partition.manifest.is_led else None

    async def resume(self, key: LogKey) -> str:
        """Continue the archiving of a partition that a conflict has stopped. Return what was done,
        or an empty string if it was not stopped. Raises ServiceError."""
        partition = self._partition_of(self._context.replicas.find(*key))
        if partition is None:
            return ""
        try:
            result = await partition.resume()
        except (StoreError, CorruptManifestError, StorageError, OSError) as error:
            raise ServiceError(Reason.UNAVAILABLE, f"archiving cannot resume: {error}") from error
        progress = self._context.progress
        progress.partitions = {**progress.partitions, key: partition.inspect()}
        return result

    async def erase(
        self, key: LogKey, erased: ErasedOffsets, only_set_aside: ErasedOffsets
    ) -> bool:
        """Remove erased and deleted records from the archive of a tiered partition. Return True if
        a segment had erased records. Raises ServiceError."""
        partition = self._partition_of(self._context.replicas.find(*key))
        if partition is None:
            raise ServiceError(Reason.NOT_LEADER, "this broker does not lead the partition")
        # A cancelled caller must not let another step begin while a commit is in flight.
        erasing = partition.erase(erased, only_set_aside)
        task = asyncio.create_task(erasing, name="broker-erases-from-archive")
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return await shield(task)

    async def abandoned_objects(self, key: LogKey) -> list[str]:
        """Return the URLs of a led partition's segments that nothing refers to. An erasure cannot
        search them, but deletes them. Raises ServiceError."""
        context = self._context
        partition = self._partition_of(context.replicas.find(*key))
        if partition is None:
            return []
        try:
            keys = await abandoned_segments(partition.manifest)
        except (StoreError, CorruptManifestError) as error:
            raise ServiceError(Reason.UNAVAILABLE, str(error)) from error
        return [f"{context.archive.store.url.rstrip('/')}/{each}" for each in keys]

    async def set_aside_lists(self, key: LogKey) -> list[str]:
        """Return the URLs of a led partition's lists of set-aside objects whose manifest was lost.
        An erasure can neither search nor rewrite those objects. Raises ServiceError."""
        context = self._context
        partition = self._partition_of(context.replicas.find(*key))
        if partition is None:
            return []
        folder = partition.manifest.folder.published_path
        try:
            names = await context.names_in(folder)
        except StoreError as error:
            raise ServiceError(Reason.UNAVAILABLE, str(error)) from error
        url = f"{context.archive.store.url.rstrip('/')}/{folder}"
        return [f"{url}/{name}" for name in names if name.endswith(UNLISTED)]
