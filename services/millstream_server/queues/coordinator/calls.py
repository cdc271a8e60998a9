"""Serves the calls of `QueueService` that change a queue of this node. The caller has checked the
client's permissions."""

import asyncio
from collections.abc import Callable, Iterable, Mapping

from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as log_pb
from millstream_server.coordinator.shards.owned_shards import Shards
from millstream_server.queues.coordinator.logs import QueueLogs
from millstream_server.queues.coordinator.runtime import QueueRuntime
from millstream_server.queues.state.acknowledging import acknowledge
from millstream_server.queues.state.group import (
    ShareGroup,
    changed_settings,
    check_dead_letter_topics,
    check_id,
    check_receive,
    member_value,
)
from millstream_server.queues.state.settings import (
    QueueConfig,
    list_settings,
    settings_of,
)


class QueueCalls:
    """Every method raises ServiceError, with NOT_COORDINATOR or COORDINATOR_LOADING if this node
    does not serve the group now."""

    def __init__(
        self,
        config: QueueConfig,
        shards: Shards[QueueRuntime],
        logs: QueueLogs,
        image: Callable[[], Image],
    ) -> None:
        self._config = config
        self._shards = shards
        self._logs = logs
        self._image = image

    def runtime(self, group_id: str) -> QueueRuntime:
        """Return the shard of a group."""
        check_id("group_id", group_id, Reason.INVALID_GROUP_ID)
        image = self._image()
        number = image.shard_of_group(group_id)
        if number is None or not image.queue_shards:
            raise ServiceError(Reason.COORDINATOR_LOADING, "the state of queues is being created")
        return self._shards.shard(image, number)

    async def configure(self, request: pb.ConfigureQueueRequest) -> pb.ConfigureQueueResponse:
        """Change the settings of a queue."""
        runtime = self.runtime(request.group_id)
        runtime.begin()
        known = runtime.core.groups.get(request.group_id)
        own = changed_settings(known.own_settings if known else {}, request.settings, request.unset)
        settings = settings_of(own, self._config.defaults)
        retried = [(one, self._partition(one.topic, one.partition)[0]) for one in request.retried]
        for progress, _ in retried:
            _check_dead_letter_topic(known, progress.topic)
            if progress.source_topic:
                check_topic_name(progress.source_topic)
        if known is None:
            runtime.core.check_new_group(request.group_id)
        elif request.retried:
            known.backlogs.check_retried(request.retried)
        if request.dead_letter_topics:
            self._check_space(known, request.dead_letter_topics)
        if not request.validate_only:
            group = runtime.core.ensure_group(request.group_id)
            for progress, topic in retried:
                group.backlogs.note_retried(progress, topic.topic_id)
            isolation_changes = settings.isolation != group.settings.isolation
            group.configure(own, request.dead_letter_topics)
            if isolation_changes:
                runtime.dispatcher(group).restart_feeds()
            if request.unset and not (own or group.epoch or group.dead_letter_topics):
                runtime.delete(group)  # Kafka's tools have no other way to free such an id.
        await runtime.stored()
        listed = list_settings(own, settings, was_joined=known is not None and known.was_joined)
        return pb.ConfigureQueueResponse(settings=listed)

    def _check_space(self, group: ShareGroup | None, routes: Mapping[str, str]) -> None:
        image = self._image()
        if group is not None and not image.backups.is_importing:
            group.make_space_for(routes, image.topic_ids)
        check_dead_letter_topics({**(group.dead_letter_topics if group else {}), **routes})

    def without_dead_letter_topic(self, group_id: str, sources: Iterable[str]) -> list[str]:
        """Select the topics for which no dead-letter topic was chosen. Raises ServiceError if the
        queue neither exists nor can be created."""
        runtime = self.runtime(group_id)
        if (group := runtime.groups().get(group_id)) is None:
            runtime.core.check_new_group(group_id)
            return list(sources)
        return [source for source in sources if source not in group.dead_letter_topics]

    def has_space_for(self, request: pb.ConfigureQueueRequest) -> bool:
        """Return True if the queue can store the dead-letter topics of a request."""
        group = self.runtime(request.group_id).groups().get(request.group_id)
        try:
            self._check_space(group, request.dead_letter_topics)
        except ServiceError:
            return False
        return True

    def add_dead_letter_topics(self, request: pb.ConfigureQueueRequest) -> None:
        """Set the dead-letter topics of a request, but replace none that was chosen meanwhile. The
        next write stores them, at the latest before any dead letter is copied."""
        runtime = self.runtime(request.group_id)
        runtime.begin()
        group = runtime.core.ensure_group(request.group_id)
        routes = {**request.dead_letter_topics, **group.dead_letter_topics}
        group.configure(group.own_settings, routes)

    def add_dead_letter_sources(self, queue: pb.Queue) -> None:
        """Add the progress of single sources to the description of a queue."""
        backlogs = self.runtime(queue.group_id).core.group(queue.group_id).backlogs
        for backlog in queue.dead_letter_backlogs:
            topic_id = self._image().topic_ids.get(backlog.topic, b"")
            for source, ahead in backlogs.sources_of(backlog.topic, topic_id).items():
                common = enumerate(backlog.next_offsets)
                offsets = [max(offset, ahead.get(number, 0)) for number, offset in common]
                backlog.sources.add(topic=source, next_offsets=offsets)

    async def receive(self, request: pb.ReceiveRequest, client_host: str) -> pb.ReceiveResponse:
        """Wait for records and lock them."""
        runtime = self.runtime(request.group_id)
        now = runtime.begin()
        check_receive(request)
        partitions = self._partitions_of(request)
        group = runtime.core.ensure_group(request.group_id)
        if request.topics:
            member = member_value(request.client_id, client_host, request.topics)
            is_first = not group.was_joined
            group.join(request.member_id, member, now.monotonic_ms)
            if is_first:
                group.use_safe_defaults()
        return await runtime.dispatcher(group).receive(request, partitions)

    def _partitions_of(self, request: pb.ReceiveRequest) -> list[tuple[TopicState, int]]:
        found = [
            (topic, number)
            for topic in map(self._topic, dict.fromkeys(request.topics))
            for number in range(len(topic.partitions))
        ]
        return found or [self._partition(one.topic, one.partition) for one in request.partitions]

    def _topic(self, name: str) -> TopicState:
        topic = self._image().topic(name)
        if topic is None:
            raise ServiceError(Reason.UNKNOWN_TOPIC, f"there is no topic {name!r}", {"topic": name})
        if topic.internal:
            raise ServiceError(Reason.INTERNAL_TOPIC, f"{name} is internal, and cannot be a queue")
        return topic

    def _partition(self, name: str, number: int) -> tuple[TopicState, int]:
        topic = self._topic(name)
        if number >= len(topic.partitions):
            raise ServiceError(
                Reason.UNKNOWN_PARTITION,
                f"topic {name!r} has no partition {number}",
                {"topic": name, "partition": str(number)},
            )
        return topic, number

    async def acknowledge(self, request: pb.AcknowledgeRequest) -> pb.AcknowledgeResponse:
        """Apply the outcomes that a member reports."""
        runtime = self.runtime(request.group_id)
        now = runtime.begin()
        group = runtime.core.group(request.group_id)
        response = acknowledge(group, request, self._image().topic_ids, now)
        dispatcher = runtime.dispatcher(group)
        if request.leave:
            dispatcher.dismiss(request.member_id)
        elif request.abandoned_lock_ids:
            dispatcher.dismiss(request.member_id, request.abandoned_lock_ids)
        dispatcher.plan()
        await runtime.stored()
        return response

    async def reset(self, request: pb.ResetQueueRequest) -> pb.ResetQueueResponse:
        """Move a queue to other offsets, or purge it."""
        runtime = self.runtime(request.group_id)
        if request.purge and not all(position.to.latest for position in request.positions):
            raise ServiceError(Reason.INVALID_REQUEST, "with purge, positions.to must be latest")
        known = self._group_to_reset(runtime, request)
        settings = known.settings if known else self._config.defaults
        targets = [
            log_pb.LocatePositionRequest(
                topic_id=topic.topic_id,
                partition=number,
                position=position.to,
                isolation_level=settings.isolation_level,
            )
            for position in request.positions
            for topic, number in self._partitions_at(position)
        ]
        located = await asyncio.gather(*map(self._locate, targets))
        results = [result for result, _ in located]
        if request.dry_run:
            return pb.ResetQueueResponse(results=results)
        self._group_to_reset(runtime, request)  # A member may have joined meanwhile.
        group, topics = runtime.core.ensure_group(request.group_id), self._image().topics
        for target, (result, log_start_offset) in zip(targets, located, strict=True):
            if not result.error and target.topic_id in topics:
                group.subscribe(target.topic_id, len(topics[target.topic_id].partitions))
                key = target.topic_id, target.partition
                if request.purge:
                    state = group.partitions.get(key) or group.start_at(key, log_start_offset)
                    result.purged = state.purge(log_start_offset, result.offset)
                else:
                    group.start_at(key, result.offset)
        runtime.dispatcher(group).restart_feeds()
        await runtime.stored()
        return pb.ResetQueueResponse(results=results)

    def _group_to_reset(
        self, runtime: QueueRuntime, request: pb.ResetQueueRequest
    ) -> ShareGroup | None:
        runtime.begin()
        group = runtime.core.groups.get(request.group_id)
        if group is not None and not request.purge:
            group.check_empty()
        return group

    def _partitions_at(self, position: pb.QueuePosition) -> list[tuple[TopicState, int]]:
        if position.to.WhichOneof("kind") is None:
            raise ServiceError(Reason.INVALID_REQUEST, "positions.to is missing")
        if position.HasField("partition"):
            return [self._partition(position.topic, position.partition)]
        topic = self._topic(position.topic)
        return [(topic, number) for number in range(len(topic.partitions))]

    async def _locate(
        self, target: log_pb.LocatePositionRequest
    ) -> tuple[pb.QueueResetResult, int]:
        """Return the result for a partition, and its log start offset."""
        topic = self._image().topics.get(target.topic_id)
        result = pb.QueueResetResult(topic=topic.name if topic else "", partition=target.partition)
        try:
            located = await self._logs.locate(target)
        except ServiceError as error:
            result.error, result.error_message = error.reason.number, error.message
            return result, 0
        result.offset = located.offset
        return result, located.start_offset

    async def delete(self, request: pb.DeleteQueueRequest) -> pb.DeleteQueueResponse:
        """Delete a queue, or its state in some topics."""
        runtime = self.runtime(request.group_id)
        runtime.begin()
        group = runtime.core.group(request.group_id)
        group.check_empty()
        if request.topics:
            for topic in [self._topic(name) for name in request.topics]:
                group.forget_topic(topic.topic_id)
            runtime.dispatcher(group).restart_feeds()
        else:
            runtime.delete(group)
        await runtime.stored()
        return pb.DeleteQueueResponse()


def _check_dead_letter_topic(group: ShareGroup | None, name: str) -> None:
    if group is None or name not in (*group.dead_letter_topics.values(), *group.backlogs.values):
        raise ServiceError(
            Reason.INVALID_REQUEST, f"retried: {name!r} is not a dead-letter topic of the queue"
        )
