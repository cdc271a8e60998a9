"""The requests about share groups that a node serves."""

from functools import partial
from typing import Any

from millstream_server.cluster.config import ClusterConfig
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.kafka.protocol.denials import whole
from millstream_server.kafka.protocol.messages import (
    alter_share_group_offsets,
    delete_share_group_offsets,
    describe_share_group_offsets,
    share_acknowledge,
    share_fetch,
    share_group_describe,
    share_group_heartbeat,
)
from millstream_server.kafka.protocol.route import Route
from millstream_server.kafka.share_groups import administration, denials, members, offsets
from millstream_server.kafka.share_groups.cluster_queues import ClusterQueues
from millstream_server.kafka.share_groups.consuming import ShareConsumers
from millstream_server.kafka.share_groups.local_queues import LocalQueues
from millstream_server.queues.serving.front import QUEUE_SERVICE
from millstream_server.runtime.rpc.access import (
    ANY_TOPIC,
    Operation,
    Resource,
    groups,
    one_group,
    topics,
)


def share_group_routes(
    plane: MetadataPlane,
    images: FreshImages,
    config: ClusterConfig,
    node_id: int,
    local: LocalQueues,
    everywhere: ClusterQueues,
) -> list[Route]:
    """Any node serves ShareFetch and ShareAcknowledge. The other requests need the coordinator."""
    consumers = ShareConsumers(plane, images, config, node_id, everywhere)
    return [
        Route(
            share_group_heartbeat.API,
            partial(members.heartbeat, local, everywhere),
            Operation.READ,
            _subscription,
            whole(share_group_heartbeat.ShareGroupHeartbeatResponse),
        ),
        Route(share_fetch.API, consumers.fetch, Operation.READ, _consumed, denials.FETCH),
        Route(
            share_acknowledge.API,
            consumers.acknowledge,
            Operation.READ,
            _consumed,
            denials.ACKNOWLEDGE,
        ),
        Route(
            share_group_describe.API,
            partial(administration.describe, local),
            Operation.DESCRIBE,
            lambda request: groups(request.group_ids),
            denials.DESCRIBE,
        ),
        Route(
            describe_share_group_offsets.API,
            partial(offsets.describe, local),
            Operation.DESCRIBE,
            _described_offsets,
            denials.described_offsets,
        ),
        Route(
            alter_share_group_offsets.API,
            partial(offsets.alter, local),
            Operation.READ,
            _group_and_topics,
            denials.ALTER_OFFSETS,
            audit=QUEUE_SERVICE.rows["ResetQueue"],
        ),
        Route(
            delete_share_group_offsets.API,
            partial(offsets.delete, local),
            Operation.DELETE,
            partial(_group_and_topics, on_topics=Operation.READ),
            denials.DELETE_OFFSETS,
            audit=QUEUE_SERVICE.rows["DeleteQueue"],
        ),
    ]


def _subscription(request: share_group_heartbeat.ShareGroupHeartbeatRequest) -> list[Resource]:
    return [*one_group(request), *topics(request.subscribed_topic_names or (), Operation.DESCRIBE)]


def _consumed(request: Any) -> list[Resource]:
    return [*groups([request.group_id or ""]), *topics(topic.topic_id for topic in request.topics)]


def _group_and_topics(request: Any, on_topics: Operation | None = None) -> list[Resource]:
    """A null list of topics stands for all topics."""
    if request.topics is None:
        return [*one_group(request), ANY_TOPIC]
    return [*one_group(request), *topics((one.topic_name for one in request.topics), on_topics)]


def _described_offsets(
    request: describe_share_group_offsets.DescribeShareGroupOffsetsRequest,
) -> list[Resource]:
    return list(
        dict.fromkeys(resource for group in request.groups for resource in _group_and_topics(group))
    )
