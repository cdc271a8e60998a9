"""Builds and stops the part of a coordinator that runs queues."""

import asyncio
from contextlib import suppress
from functools import partial

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.coordinator.serving.group_shards import GroupShards
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.shards.log_client import BrokerChannels, BrokerShardLogs
from millstream_server.coordinator.shards.owned_shards import Shards
from millstream_server.queues.coordinator.calls import QueueCalls
from millstream_server.queues.coordinator.descriptions import QueueDescriptions
from millstream_server.queues.coordinator.leader_logs import LeaderLogs
from millstream_server.queues.coordinator.metrics import QueueMetrics
from millstream_server.queues.coordinator.protected_topics import (
    has_topics_to_adopt,
    report_finished,
)
from millstream_server.queues.coordinator.registrations import update_registrations
from millstream_server.queues.coordinator.runtime import QUEUES, QueueRuntime
from millstream_server.queues.coordinator.shards import ensure_queue_shards
from millstream_server.queues.state.settings import QueueConfig
from millstream_server.queues.state.shard import QueueShard
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.channels import Dial, NodeChannels
from millstream_server.runtime.system.interfaces import Clock

_CREATION_MS = 5_000


class QueueCoordinator:
    """The shards of queues on one node. The owner passes each change of the image to ``follow``,
    and calls ``shards.drain`` before ``close``."""

    def __init__(
        self,
        config: QueueConfig,
        shard_config: ShardConfig,
        identity: NodeIdentity,
        *,
        groups: GroupShards,
        cluster: NodePlane,
        clock: Clock,
        dial: Dial,
    ) -> None:
        def image() -> Image:
            return cluster.image

        self._cluster = cluster
        self._groups = groups
        self._channels = BrokerChannels(lambda: NodeChannels(dial))
        self._shard_logs = BrokerShardLogs(QUEUES.topic, image, self._channels, shard_config)
        self._leaders = LeaderLogs(cluster, dial)
        self._registration_due = asyncio.Event()

        def start(lease: ShardLease) -> QueueRuntime:
            return QueueRuntime(
                lease,
                identity.node_id,
                self._shard_logs.shard(lease.shard),
                self._leaders,
                image,
                self._registration_due.set,
                config=shard_config,
                clock=clock,
                new_state=partial(QueueShard, config, self._check_not_a_consumer_group),
                in_session=cluster.in_session,
            )

        self.shards = Shards(QUEUES, shard_config, identity, start)
        self.calls = QueueCalls(config, self.shards, self._leaders, image)
        self.descriptions = QueueDescriptions(
            identity.node_id, self.shards, self._leaders, image, clock
        )
        self.metrics = QueueMetrics(self.descriptions, config.metrics_level)

    def follow(self, delta: Delta) -> None:
        """Apply a change of the image, first to the leases and then to the remaining queues."""
        self.shards.follow(delta)
        for runtime in self.shards.serving():
            runtime.follow(delta.image, delta.previous)

    async def sample(self) -> None:
        """Measure all queues, including those without workers, and report their progress to the
        leaders of protected topics. The next sample makes up for any failure."""
        if not self._cluster.image.queue_shards and has_topics_to_adopt(self._cluster.image):
            with suppress(ServiceError):
                await ensure_queue_shards(self._cluster, _CREATION_MS)
        self._registration_due.set()
        await self.metrics.sample()
        await asyncio.gather(*map(self._report_finished, self.shards.serving()))

    async def keep_registered(self) -> None:
        """Register the queues with their topics, until the task is cancelled."""
        while True:
            await self._registration_due.wait()
            self._registration_due.clear()
            shards = self.shards.serving()
            await asyncio.gather(*(update_registrations(one, self._cluster) for one in shards))

    async def _report_finished(self, runtime: QueueRuntime) -> None:
        with suppress(ServiceError):
            await report_finished(runtime, self._cluster.image, self._leaders)

    # An id names either a consumer group or a queue. One lease covers both shards of an id, so
    # their owner can check the other shard in the step in which it creates a group.

    def check_not_a_queue(self, group_id: str) -> None:
        """Raise ServiceError unless a new consumer group can have this id. Consumer groups
        must not depend on the state of queues, so a shard that is still loading rejects no id."""
        image = self._cluster.image
        number = image.shard_of_group(group_id)
        if number is None or not self.shards.is_serving(number):
            return
        runtime = self.shards.loaded_shard(image, number)
        if (group := runtime.core.groups.get(group_id)) is None:
            return
        # A topic's setting needs no permission on the group, so it must not take the id.
        if not group.is_only_adopted:
            raise _id_in_use(group_id, "a queue (share group)", "a consumer group")
        runtime.delete(group)

    def _check_not_a_consumer_group(self, group_id: str) -> None:
        image = self._cluster.image
        number = image.shard_of_group(group_id)
        assert number is not None
        if group_id in self._groups.loaded_shard(image, number).core.state.groups:
            raise _id_in_use(group_id, "a consumer group", "a queue")

    async def close(self) -> None:
        """Release the shards, and close the connections."""
        await self.shards.close()
        await self._leaders.close()
        await self._shard_logs.close()
        await self._channels.close()


def _id_in_use(group_id: str, existing: str, wanted: str) -> ServiceError:
    return ServiceError(
        Reason.INVALID_GROUP_ID,
        f"{group_id!r} is {existing}, and cannot also be {wanted}: choose another group id, or "
        "delete the existing group",
    )
