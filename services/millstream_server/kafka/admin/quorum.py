"""DescribeQuorum: the Raft log of the metadata, as the partition ``__cluster_metadata-0``.

An entry's index is its offset, and the Raft term is the leader epoch. There are no observers,
because the other nodes follow the image and not the log.
"""

from millstream.v1 import metadata_service_pb2 as public
from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.cluster.serving.listener_addresses import quorum_for
from millstream_server.kafka.protocol.messages import describe_quorum as describe
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.network.addresses import split_address

_TOPIC = "__cluster_metadata"
_UNKNOWN = -1


async def describe_quorum(
    plane: MetadataPlane, request: describe.DescribeQuorumRequest, call: Call
) -> describe.DescribeQuorumResponse:
    """Describe the voters. As in Kafka, the request must name the one partition and no other."""
    named = [
        (topic.topic_name, partition.partition_index)
        for topic in request.topics
        for partition in topic.partitions
    ]
    if named != [(_TOPIC, 0)]:
        return _unknown_partitions(request)
    try:
        quorum = (await plane.describe_quorum()).quorum
    except ServiceError as error:
        return describe.DescribeQuorumResponse(error.reason.kafka_code, error.message)
    quorum = quorum_for(quorum, plane.image, call.listener)
    return describe.DescribeQuorumResponse(
        topics=[describe.TopicData(_TOPIC, [_partition(quorum)])],
        nodes=[
            describe.Node(node.node_id, [describe.Listener("GRPC", *split_address(node.address))])
            for node in quorum.nodes
        ],
    )


def _partition(quorum: public.DescribeQuorumResponse) -> describe.PartitionData:
    if not quorum.HasField("leader_id"):
        return describe.PartitionData(
            error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER,
            error_message="the metadata quorum has no leader",
            leader_id=_UNKNOWN,
            leader_epoch=quorum.term,
        )
    return describe.PartitionData(
        leader_id=quorum.leader_id,
        leader_epoch=quorum.term,
        high_watermark=quorum.commit_index + 1,
        current_voters=[_replica(node) for node in quorum.nodes],
        observers=[_replica(learner) for learner in quorum.learners],
    )


def _replica(node: public.QuorumNode) -> describe.ReplicaState:
    end_offset = node.last_index + 1 if node.HasField("last_index") else _UNKNOWN
    return describe.ReplicaState(node.node_id, log_end_offset=end_offset)


def _unknown_partitions(request: describe.DescribeQuorumRequest) -> describe.DescribeQuorumResponse:
    code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    message = f"the request must name only partition 0 of {_TOPIC}"
    topics = [
        describe.TopicData(
            topic.topic_name,
            [
                describe.PartitionData(partition.partition_index, code, message)
                for partition in topic.partitions
            ],
        )
        for topic in request.topics
    ]
    return describe.DescribeQuorumResponse(topics=topics)
