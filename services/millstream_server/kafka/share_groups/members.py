"""Translates ShareGroupHeartbeat, with which members join, stay and leave."""

from collections.abc import Iterable, Iterator

from millstream_metadata.image import Image, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.protocol.messages.share_group_heartbeat import (
    Assignment,
    ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse,
    TopicPartitions,
)
from millstream_server.kafka.protocol.route import Call
from millstream_server.kafka.share_groups.cluster_queues import ClusterQueues
from millstream_server.kafka.share_groups.local_queues import LocalQueues
from millstream_server.queues.coordinator.coordinator import QueueCoordinator
from millstream_server.queues.state.kafka_members import (
    Heartbeat,
    HeartbeatReply,
    apply_heartbeat,
)
from millstream_server.runtime.rpc.access import TOPIC, Operation


async def heartbeat(
    queues: LocalQueues, everywhere: ClusterQueues, request: ShareGroupHeartbeatRequest, call: Call
) -> ShareGroupHeartbeatResponse:
    """Join, leave or renew the session, depending on the member epoch of the request."""
    beat = Heartbeat(
        request.group_id,
        request.member_id,
        request.member_epoch,
        request.subscribed_topic_names,
        request.rack_id,
        call.client_id,
        call.host,
    )

    async def apply(coordinator: QueueCoordinator) -> HeartbeatReply:
        runtime = coordinator.calls.runtime(beat.group_id)
        now = runtime.begin()
        reply = apply_heartbeat(runtime.core, beat, now.monotonic_ms)
        await runtime.stored()
        return reply

    try:
        beat.validate()
        _check_topics(queues.image, beat.topics or ())
        await queues.ensure_shards()
        if beat.topics:
            await queues.groups.catch_up((name, ()) for name in beat.topics)
        reply = await queues.call(apply)
        if reply.topics:
            await everywhere.ensure_dead_letter_topics(beat.group_id, reply.topics, call)
    except ServiceError as error:
        queues.groups.rejections.report(error, request.group_id, call)
        return ShareGroupHeartbeatResponse(error_code=code_for(error), error_message=error.message)
    response = ShareGroupHeartbeatResponse(
        member_id=request.member_id,
        member_epoch=reply.member_epoch,
        heartbeat_interval_ms=reply.heartbeat_interval_ms,
    )
    if reply.topics is not None:
        response.assignment = Assignment(
            [
                TopicPartitions(topic.topic_id, range(len(topic.partitions)))
                for topic in assigned_topics(queues.image, reply.topics)
                if call.caller.access.permits(TOPIC, topic.name, Operation.DESCRIBE)
            ]
        )
    return response


def assigned_topics(image: Image, names: Iterable[str]) -> Iterator[TopicState]:
    """Yield the subscribed topics that exist. A member is assigned all their partitions."""
    return (topic for topic in map(image.topic, names) if topic is not None)


def _check_topics(image: Image, names: Iterable[str]) -> None:
    for topic in assigned_topics(image, names):
        if topic.internal:
            raise ServiceError(
                Reason.INTERNAL_TOPIC, f"a share group cannot read the internal topic {topic.name}"
            )
