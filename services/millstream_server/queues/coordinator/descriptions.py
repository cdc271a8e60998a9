"""Describes the queues of this node, from their state and from the logs that they read."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator

from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.clock.timeline import Timeline
from millstream_metadata.image import Image, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.queue_log_service_pb2 import LocatePositionResponse
from millstream_server.coordinator.shards.owned_shards import Shards
from millstream_server.queues.coordinator.feed import PartitionFeed
from millstream_server.queues.coordinator.logs import QueueLogs
from millstream_server.queues.coordinator.protected_topics import adopt_topics
from millstream_server.queues.coordinator.runtime import QueueRuntime
from millstream_server.queues.coordinator.survey import LogSurvey
from millstream_server.queues.state.group import PartitionKey, ShareGroup, check_id
from millstream_server.queues.state.partition import SharePartition
from millstream_server.queues.state.settings import list_settings
from millstream_server.runtime.system.interfaces import Clock

# How long a description waits for the leaders.
_WAIT_S = 1.0


class QueueDescriptions:
    """Serves `DescribeQueue`, and this node's part of `ListQueues`. The caller checks the client's
    permissions."""

    def __init__(
        self,
        node_id: int,
        shards: Shards[QueueRuntime],
        logs: QueueLogs,
        image: Callable[[], Image],
        clock: Clock,
    ) -> None:
        self._node_id = node_id
        self._shards = shards
        self._survey = LogSurvey(logs, clock)
        self._image = image
        self._clock = clock

    async def describe(self, request: pb.DescribeQueueRequest) -> pb.DescribeQueueResponse:
        """Describe a queue with its members and settings. Raises ServiceError."""
        group_id, image = request.group_id, self._image()
        check_id("group_id", group_id, Reason.INVALID_GROUP_ID)
        number = image.shard_of_group(group_id)
        if number is None or not image.queue_shards:
            raise ServiceError(Reason.UNKNOWN_GROUP, f"there is no queue {group_id!r}")
        runtime = self._shards.shard(image, number)
        runtime.begin()
        adopt_topics(runtime, image)
        group = runtime.core.group(group_id)
        queue = await self._describe(runtime, group, _WAIT_S)
        if queue is None:
            raise ServiceError(Reason.COORDINATOR_LOADING, "the queue was deleted or reloaded")
        queue.members.extend(_members(group))
        queue.settings.extend(
            list_settings(group.own_settings, group.settings, was_joined=group.was_joined)
        )
        return pb.DescribeQueueResponse(queue=queue)

    async def list_own(self, wait_s: float = _WAIT_S) -> pb.ListQueuesResponse:
        """Describe all queues of this node, and report the shards that it cannot serve now."""
        problems = set()

        async def describe_shard(runtime: QueueRuntime) -> list[pb.Queue]:
            try:
                adopt_topics(runtime, self._image())
                groups = runtime.groups().values()
                found = await asyncio.gather(
                    *(self._describe(runtime, one, wait_s) for one in groups)
                )
            except ServiceError as error:
                problems.add(f"coordinator {self._node_id} cannot list queues: {error.message}")
                return []
            return [queue for queue in found if queue is not None]

        if any(
            lease.owner_id == self._node_id and not self._shards.is_serving(lease.shard)
            for lease in self._image().queue_shards
        ):
            problems.add(f"coordinator {self._node_id} is still loading queues")
        shards = await asyncio.gather(*map(describe_shard, self._shards.serving()))
        queues = sorted((one for shard in shards for one in shard), key=lambda one: one.group_id)
        return pb.ListQueuesResponse(queues=queues, problems=sorted(problems))

    async def _describe(
        self, runtime: QueueRuntime, group: ShareGroup, wait_s: float
    ) -> pb.Queue | None:
        """Return None if the group was deleted or loaded again meanwhile."""

        def feed_of(key: PartitionKey) -> PartitionFeed | None:
            is_current = runtime.groups().get(group.group_id) is group
            return runtime.dispatcher(group).feeds.get(key) if is_current else None

        facts = await self._survey.of(
            group, self._topics(group), self._dead_letters(group), feed_of, wait_s
        )
        if runtime.groups().get(group.group_id) is not group:
            return None
        dispatcher = runtime.dispatcher(group)
        queue = pb.Queue(
            group_id=group.group_id,
            coordinator_id=self._node_id,
            member_count=len(group.members),
            dead_letter_topics=group.dead_letter_topics,
        )
        for topic in self._topics(group):
            for number in range(len(topic.partitions)):
                key = topic.topic_id, number
                described = queue.partitions.add(
                    topic=topic.name, partition=number, last_delay_ms=facts.last_delays_ms.get(key)
                )
                oldest = facts.oldest.get(key)
                if (feed := dispatcher.feeds.get(key)) is not None:
                    described.problem = feed.problem
                    if oldest is not None:
                        feed.note_log_start(oldest.start_offset)
                now = self._clock.timeline().as_known()
                _fill(described, group.partitions.get(key), oldest, now)
                # Without the end offset, the depth lacks these records too.
                if feed is not None and oldest is not None:
                    offset = described.next_offset
                    described.delayed += feed.ahead.count_not_due(offset, now.continuous_ms)
        for name, (before, logs) in facts.dead_letter_logs.items():
            group.backlogs.note_logs(name, before, logs)
        if not any(backlog.waiting for backlog in group.backlogs.values.values()):
            for state in group.partitions.values():
                state.release_originals()
        for topic in self._dead_letters(group):
            backlog = group.backlogs.of(topic.name, topic.topic_id)
            offsets = [backlog.next_offsets.get(one.number, 0) for one in topic.partitions]
            queue.dead_letter_backlogs.add(
                topic=topic.name, waiting=backlog.waiting, next_offsets=offsets
            )
        dispatcher.plan()  # This stores what the logs have revealed.
        return queue

    def _topics(self, group: ShareGroup) -> list[TopicState]:
        """Return the group's topics, including those in which it has no position yet."""
        topics = self._image().topics
        names = {topics[known].name for known in group.topics if known in topics}
        return self._existing(names.union(*(one.value.topics for one in group.members.values())))

    def _dead_letters(self, group: ShareGroup) -> list[TopicState]:
        return self._existing({*group.dead_letter_topics.values(), *group.backlogs.values})

    def _existing(self, names: set[str]) -> list[TopicState]:
        return [topic for topic in map(self._image().topic, sorted(names)) if topic is not None]


def _fill(
    described: pb.QueuePartition,
    state: SharePartition | None,
    oldest: LocatePositionResponse | None,
    now: Timeline,
) -> None:
    if state is not None:
        position = state.position
        described.has_position = True
        described.start_offset = state.start_offset()
        described.next_offset = position.next_offset
        described.depth = state.unfinished_count
        described.in_progress = state.locked_count
        described.delayed = state.delayed.count_not_due(now.continuous_ms)
        described.accepted = position.accepted
        described.dead_letters = position.dead_letters
        described.pending_dead_letters = state.dead_count
        described.discarded = position.discarded
        described.expired = position.expired
        if position.expired:
            described.expired_age_ms = max(0, now.age_ms(position.expired_timestamp_ms))
    elif oldest is not None:
        described.start_offset = described.next_offset = oldest.offset
    if oldest is not None:
        described.end_offset = max(oldest.end_offset, described.next_offset)
        described.depth += described.end_offset - described.next_offset
        if described.depth and oldest.HasField("append_timestamp_ms"):
            described.oldest_age_ms = max(0, now.age_ms(oldest.append_timestamp_ms))


def _members(group: ShareGroup) -> Iterator[pb.QueueMember]:
    in_progress: Counter[str] = Counter()
    for state in group.partitions.values():
        for lock in state.locks():
            in_progress[lock.member_id] += len(lock.counts)
    for member_id, member in sorted(group.members.items()):
        yield pb.QueueMember(
            member_id=member_id,
            client_id=member.value.client_id,
            client_host=member.value.client_host,
            topics=member.value.topics,
            in_progress=in_progress[member_id],
        )
