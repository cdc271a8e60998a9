"""The shards of this node, taken over and given up according to the leases in the image.

A lease only counts once this start of the process is registered. Before that it belongs to the
previous process, whose writes in the same epoch may still be in flight (invariant 28).
"""

import asyncio
from collections.abc import Callable, Collection, Iterator

import structlog

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.cluster.topic_lookup import NamedPartitions, lacks_any
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.group_requests import GroupSummary
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import GroupState
from millstream_server.coordinator.groups.state.topics import TopicIndex, index_of
from millstream_server.coordinator.shards.log_interfaces import ShardLogs
from millstream_server.coordinator.shards.runtime import ShardPhase, ShardRuntime
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()


class Shards:
    """Runs the shards that are leased to this node."""

    def __init__(
        self,
        config: CoordinatorConfig,
        identity: NodeIdentity,
        cluster: NodePlane,
        logs: ShardLogs,
        clock: Clock,
        new_shard: Callable[[], GroupShard],
    ) -> None:
        self.topics = TopicIndex()
        self._config = config
        self._identity = identity
        self._cluster = cluster
        self._images = FreshImages(cluster)
        self._logs = logs
        self._clock = clock
        self._new_shard = new_shard
        self._runtimes: dict[int, ShardRuntime] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._stopping = False

    def of_group(self, group_id: str) -> ShardRuntime:
        """The shard of a group. Raises ServiceError NOT_COORDINATOR or COORDINATOR_LOADING."""
        image = self._cluster.image
        number = image.shard_of_group(group_id)
        if number is None:
            raise ServiceError(
                Reason.COORDINATOR_LOADING, "no group has been used in this cluster yet"
            )
        runtime = self._runtimes.get(number)
        if runtime is not None:
            return runtime
        if self._owned_epoch(image, number) is not None and not self._stopping:
            raise ServiceError(Reason.COORDINATOR_LOADING, f"shard {number} is being taken over")
        raise ServiceError(Reason.NOT_COORDINATOR, f"shard {number} belongs to another coordinator")

    async def catch_up(self, wanted: NamedPartitions) -> None:
        """Bring ``topics`` up to date if it lacks one of these topics or partitions, so that a
        client is never told that a topic which it has just created does not exist.

        Raises ServiceError COORDINATOR_LOADING or NOT_COORDINATOR if the controller does not
        respond. Clients retry after both.
        """
        if lacks_any(self._cluster.image, wanted) and not await self._images.catch_up():
            raise ServiceError(
                Reason.COORDINATOR_LOADING
                if self._cluster.in_session()
                else Reason.NOT_COORDINATOR,
                "this coordinator does not know a topic or partition of the request, and cannot "
                "reach the controller to check whether it exists",
            )

    def serves(self, group_id: str) -> bool:
        """True if the group's shard is served by this node now."""
        number = self._cluster.image.shard_of_group(group_id)
        runtime = self._runtimes.get(number) if number is not None else None
        return runtime is not None and runtime.phase is ShardPhase.SERVING

    def check_used(self, group_id: str) -> None:
        """Raise ServiceError UNKNOWN_GROUP if no group has ever been used in this cluster. Unlike
        joining, asking for a group does not create the topic that stores groups."""
        if self._cluster.image.shard_of_group(group_id) is None:
            raise ServiceError(Reason.UNKNOWN_GROUP, f"there is no group {group_id!r}")

    def serving(self) -> Iterator[ShardRuntime]:
        """The shards that are being served."""
        for runtime in self._runtimes.values():
            if runtime.phase is ShardPhase.SERVING:
                yield runtime

    def count(self) -> tuple[int, int]:
        """Number of shards of this node that are served, and that are not served yet."""
        served = sum(1 for _ in self.serving())
        return served, len(self._runtimes) - served

    async def list_groups(self, states: Collection[GroupState]) -> list[GroupSummary]:
        """The groups of this node in one of these states, by id; without states: all. Raises
        ServiceError."""
        loading = self.count()[1]
        if loading:  # the list would lack their groups
            raise ServiceError(Reason.COORDINATOR_LOADING, f"{loading} shards are being loaded")
        groups = [
            summary
            for shard in list(self.serving())
            for summary in await shard.call(lambda core, _: core.groups.list_groups(states))
        ]
        groups.sort(key=lambda summary: summary.group_id)
        return groups

    def follow(self, delta: Delta) -> None:
        """Apply a change of the image."""
        if self._topics_changed(delta):
            self.topics = index_of(delta.image)
            topics = self.topics
            deleted = frozenset(topic.topic_id for topic in delta.removed_topics)
            for runtime in self.serving():
                runtime.change(lambda core, now: core.topics_changed(topics, now))
                if deleted:
                    runtime.change(lambda core, _: core.offsets.topics_removed(deleted))
        if delta.changed_shards or delta.reset or self._identity.node_id in delta.changed_node_ids:
            self._follow_leases(delta.image)

    async def drain(self) -> None:
        """Refuse new requests and wait for a limited time until all accepted ones are stored."""
        self._stopping = True
        draining = [asyncio.ensure_future(one.drain()) for one in self._runtimes.values()]
        if draining:
            timeout_s = self._config.stop_timeout_ms / 1000
            _, late = await asyncio.wait(draining, timeout=timeout_s)
            for task in late:
                _log.warning("stopping before all changes of groups were stored")
                task.cancel()

    async def close(self) -> None:
        """Give up all shards."""
        self._stopping = True
        for number in list(self._runtimes):
            self._give_up(number)
        if self._closing:
            await asyncio.gather(*self._closing)

    def _follow_leases(self, image: Image) -> None:
        for number, runtime in list(self._runtimes.items()):
            if self._owned_epoch(image, number) != runtime.lease.shard_epoch:
                self._give_up(number)
        if self._stopping:
            return
        for lease in image.shards:
            owned = self._owned_epoch(image, lease.shard) is not None
            if owned and lease.shard not in self._runtimes:
                self._runtimes[lease.shard] = ShardRuntime(
                    lease,
                    self._identity.node_id,
                    self._logs.shard(lease.shard),
                    config=self._config,
                    clock=self._clock,
                    new_shard=self._new_shard,
                    topics=lambda: self.topics,
                    in_session=self._cluster.in_session,
                )

    def _owned_epoch(self, image: Image, number: int) -> int | None:
        """Epoch of a shard if this node owns it, else None."""
        node = image.node(self._identity.node_id)
        if node is None or node.fenced or node.incarnation_id != self._identity.incarnation_id:
            return None
        if number >= len(image.shards) or image.shards[number].owner_id != node.node_id:
            return None
        return image.shards[number].shard_epoch

    def _give_up(self, number: int) -> None:
        runtime = self._runtimes.pop(number)
        _log.info("groups handed over", shard=number, shard_epoch=runtime.lease.shard_epoch)
        closing = asyncio.ensure_future(runtime.close())
        self._closing.add(closing)
        closing.add_done_callback(self._closing.discard)

    def _topics_changed(self, delta: Delta) -> bool:
        if delta.reset or delta.removed_topics:
            return True
        for topic_id in delta.changed_topic_ids:
            before = delta.previous.topics.get(topic_id)
            after = delta.image.topics[topic_id]
            if before is None or len(before.partitions) != len(after.partitions):
                return True
        return False
