"""Runs consumer groups on the shard runtime, with the member streams and topics that they need."""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import cached_property
from typing import Any, Protocol

from millstream_metadata.delta import Delta
from millstream_metadata.image import OFFSETS_TOPIC, ShardLease
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.cluster.topic_lookup import NamedPartitions, lacks_any
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.group_requests import GroupSummary
from millstream_server.coordinator.groups.state.changes import AssignmentPush, GroupResult
from millstream_server.coordinator.groups.state.group import ConsumerGroup, GroupState
from millstream_server.coordinator.groups.state.record_codec import GROUP_CODEC
from millstream_server.coordinator.groups.state.records import Partition, PendingOffsetRecord
from millstream_server.coordinator.groups.state.topics import TopicIndex, TopicIndexer
from millstream_server.coordinator.shards.config import ShardConfig, ShardEvents, ShardKind
from millstream_server.coordinator.shards.log_interfaces import ShardLogs
from millstream_server.coordinator.shards.owned_shards import Shards
from millstream_server.coordinator.shards.runtime import ShardRuntime
from millstream_server.coordinator.shards.state_machine import ShardResult
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.system.interfaces import Clock

GROUPS = ShardKind(
    topic=OFFSETS_TOPIC,
    leases=lambda image: image.shards,
    codec=GROUP_CODEC,
    events=ShardEvents(
        loaded="groups loaded",
        handed_over="groups unloaded",
        unavailable="groups unavailable, loading them again",
        failed="serving groups failed, loading them again",
        replay_retried="loading groups was interrupted, retrying",
        write_retried="partition of __consumer_offsets not reachable, retrying",
        stopped_early="stopping before all changes of groups were stored",
    ),
)


class StreamSink(Protocol):
    """The part of a member's stream that the shard uses."""

    def push(self, message: AssignmentPush) -> None:
        """Send an assignment."""

    def end(self, error: ServiceError) -> None:
        """Close the stream with an error, after sending all earlier messages."""


class GroupRuntime(ShardRuntime[GroupShard]):
    """A shard of groups, which pushes assignments to the streams of its members."""

    @cached_property
    def streams(self) -> dict[int, StreamSink]:
        """The open member streams, by stream number."""
        return {}

    @cached_property
    def _awaiting_outcomes(self) -> dict[asyncio.Event, str]:
        """The group id of each request that waits in ``await_outcomes``."""
        return {}

    async def await_outcomes(self, group_id: str, wanted: Collection[Partition] | None) -> None:
        """Wait a limited time for the outcomes of the offsets that are now pending in these
        partitions, or in any partition of the group for None."""
        group = self.core.state.group(group_id)
        if group is None or not group.pending_offsets:
            return
        pending, changed = group.pending_offsets, asyncio.Event()
        awaited = pending.transactions(wanted)
        self._awaiting_outcomes[changed] = group_id
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(self.core.config.pending_offsets_wait_ms / 1000):
                    while changed in self._awaiting_outcomes and any(map(pending.has, awaited)):
                        await changed.wait()
                        changed.clear()
        finally:
            self._awaiting_outcomes.pop(changed, None)

    def _on_stored(self, result: ShardResult[Any, Any]) -> None:
        assert isinstance(result, GroupResult)
        if result.answered_members:
            self.core.responses_sent(result, self._now())
        if self._awaiting_outcomes:
            groups = {
                record.group_id
                for record in result.records
                if isinstance(record, PendingOffsetRecord)
            }
            for changed, group_id in self._awaiting_outcomes.items():
                if group_id in groups:
                    changed.set()
        for push in result.pushes:
            stream = self.streams.get(push.stream)
            if stream is None:
                continue
            if isinstance(push.message, ServiceError):
                stream.end(push.message)
            else:
                stream.push(push.message)

    def _on_stopped_serving(self) -> None:
        while self._awaiting_outcomes:
            self._awaiting_outcomes.popitem()[0].set()
        streams = list(self.streams.values())
        self.streams.clear()
        message = f"shard {self.lease.shard} is not served by this node"
        for stream in streams:
            stream.end(ServiceError(Reason.NOT_COORDINATOR, message))

    def _log_fields(self) -> Mapping[str, object]:
        return {"group_count": len(self.core.state.groups)}


class GroupShards(Shards[GroupRuntime]):
    """The shards of groups that are leased to this node, and the topics that they share."""

    def __init__(
        self,
        config: ShardConfig,
        identity: NodeIdentity,
        cluster: NodePlane,
        logs: ShardLogs,
        clock: Clock,
        new_shard: Callable[[], GroupShard],
    ) -> None:
        def start(lease: ShardLease) -> GroupRuntime:
            return GroupRuntime(
                GROUPS,
                lease,
                identity.node_id,
                logs.shard(lease.shard),
                config=config,
                clock=clock,
                new_state=new_shard,
                in_session=cluster.in_session,
            )

        super().__init__(GROUPS, config, identity, start)
        self._indexer = TopicIndexer()
        self.topics: TopicIndex = self._indexer.index
        self._cluster = cluster
        self._images = FreshImages(cluster)

    def of_group(self, group_id: str) -> GroupRuntime:
        """Return a group's shard. Raises ServiceError NOT_COORDINATOR or COORDINATOR_LOADING."""
        image = self._cluster.image
        number = image.shard_of_group(group_id)
        if number is None:
            raise ServiceError(
                Reason.COORDINATOR_LOADING, "no group has been used in this cluster yet"
            )
        return self.shard(image, number)

    def serves(self, group_id: str) -> bool:
        """Return True if this node has loaded the group's shard and serves it."""
        number = self._cluster.image.shard_of_group(group_id)
        return number is not None and self.is_serving(number)

    def active_groups(self) -> Iterator[ConsumerGroup]:
        """Yield the groups of this node that are not dormant."""
        for shard in self.serving():
            yield from (group for group in shard.core.state.groups.values() if not group.is_dormant)

    def lacks_any_of(self, group_ids: Collection[str]) -> bool:
        """Return True if this node does not serve the shard of one of these groups. Without
        ``group_ids``, return True if any of its shards is loading."""
        if not group_ids:
            return self.count()[1] > 0
        return bool(self._cluster.image.shards) and not all(map(self.serves, group_ids))

    def check_used(self, group_id: str) -> None:
        """Raise ServiceError UNKNOWN_GROUP if no group has ever been used in this cluster. Unlike a
        join, a request for information about a group does not create ``__consumer_offsets``."""
        if self._cluster.image.shard_of_group(group_id) is None:
            raise ServiceError(Reason.UNKNOWN_GROUP, f"there is no group {group_id!r}")

    async def catch_up(self, wanted: NamedPartitions) -> None:
        """Update ``topics`` if it lacks one of these topics or partitions, so that a topic that the
        client has just created is never reported as unknown.

        Raises ServiceError COORDINATOR_LOADING or NOT_COORDINATOR if the controller does not
        respond. Clients retry after both.
        """
        if lacks_any(self._cluster.image, wanted) and not await self._images.catch_up():
            in_session = self._cluster.in_session()
            raise ServiceError(
                Reason.COORDINATOR_LOADING if in_session else Reason.NOT_COORDINATOR,
                "this coordinator does not know a topic or partition of the request, and cannot "
                "reach the controller to check whether it exists",
            )

    async def await_image(self, version: int) -> None:
        """Wait until this node's image has at least this version. Raises ServiceError."""
        if self._cluster.image.version < version:
            await self._cluster.wait_for_version(version)

    async def list_groups(self, states: Collection[GroupState]) -> list[GroupSummary]:
        """Return this node's groups in the given states, sorted by id. If ``states`` is empty,
        return all groups. Raises ServiceError."""
        loading = self.count()[1]
        if loading:  # the list would be incomplete
            raise ServiceError(Reason.COORDINATOR_LOADING, f"{loading} shards are being loaded")
        groups = [
            summary
            for shard in list(self.serving())
            for summary in await shard.call(lambda core, _: core.groups.list_groups(states))
        ]
        groups.sort(key=lambda summary: summary.group_id)
        return groups

    def follow(self, delta: Delta) -> None:
        """Apply a change of the image, first to the topics and then to the leases."""
        if _topics_changed(delta):
            topics = self.topics = self._indexer.update(delta.image)
            deleted = frozenset(topic.topic_id for topic in delta.removed_topics)
            for runtime in self.serving():
                runtime.change(lambda core, now: core.topics_changed(topics, now))
                if deleted:
                    runtime.change(lambda core, _: core.offsets.topics_removed(deleted))
        super().follow(delta)


def _topics_changed(delta: Delta) -> bool:
    if delta.reset or delta.removed_topics:
        return True
    for topic_id in delta.changed_topic_ids:
        before = delta.previous.topics.get(topic_id)
        after = delta.image.topics[topic_id]
        if before is None or len(before.partitions) != len(after.partitions):
            return True
    return False
