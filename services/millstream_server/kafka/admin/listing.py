"""The nodes and topics of an image as Kafka's clients see them. This module does no I/O.

Coordinators count as brokers, because clients keep connections only to nodes that are listed.
"""

from collections.abc import Collection, Sequence

from millstream_metadata.image import Image, NodeState, TopicState
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.kafka.protocol.messages.metadata import (
    MetadataResponsePartition,
    MetadataResponseTopic,
)

_NO_NODE = -1
_FIRST_VERSION_WITH_LISTENER_NOT_FOUND = 6


def listed_nodes(image: Image, listener: str, *, with_fenced: bool = False) -> list[NodeState]:
    """The nodes that have a Kafka port on this listener, by id."""
    return [
        node
        for _, node in sorted(image.nodes.items())
        if node.listener(listener).kafka_port and (with_fenced or not node.fenced)
    ]


def controller_id(nodes: Sequence[NodeState]) -> int:
    """Return the node to which clients send administrative writes. The real controller may have no
    Kafka port, and any node forwards writes to it. All nodes choose the same node, preferably a
    broker that is not leaving."""
    live = [node for node in nodes if not node.fenced]
    return min(live, key=lambda node: not node.may_lead).node_id if live else _NO_NODE


def listed_topic(
    topic: TopicState, listed: Collection[int], online: Collection[int], version: int
) -> MetadataResponseTopic:
    """``listed`` has the ids of the nodes in the response, and ``online`` the ids of the nodes
    whose disks work."""
    unlisted = ErrorCode.LEADER_NOT_AVAILABLE
    if version >= _FIRST_VERSION_WITH_LISTENER_NOT_FOUND:
        unlisted = ErrorCode.LISTENER_NOT_FOUND
    partitions = []
    for partition in topic.partitions:
        leader_id = partition.leader_id
        code = ErrorCode.NONE
        if leader_id is None:
            leader_id = _NO_NODE
            code = ErrorCode.LEADER_NOT_AVAILABLE
        elif leader_id not in listed:
            leader_id = _NO_NODE
            code = unlisted
        partitions.append(
            MetadataResponsePartition(
                error_code=code,
                partition_index=partition.number,
                leader_id=leader_id,
                leader_epoch=partition.leader_epoch,
                replica_nodes=partition.replicas,
                isr_nodes=partition.isr,
                offline_replicas=[
                    replica_id for replica_id in partition.replicas if replica_id not in online
                ],
            )
        )
    return MetadataResponseTopic(
        name=topic.name, topic_id=topic.topic_id, is_internal=topic.internal, partitions=partitions
    )
