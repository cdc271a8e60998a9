"""The admin operation that describes the log directories of brokers."""

from collections.abc import Iterable

from millstream._admin.operation import Operation, for_each
from millstream._admin.types import LogDirInfo, LogDirPartitionInfo
from millstream._client import methods
from millstream._client.cluster import NodeInfo, node_from_proto
from millstream._errors import InvalidRequestError
from millstream.v1 import broker_service_pb2 as pb
from millstream.v1 import metadata_service_pb2 as metadata


async def describe_log_dirs(
    operation: Operation, node_ids: Iterable[int] | None, topics: Iterable[str]
) -> list[LogDirInfo]:
    """Return the log directories of the given brokers, or of all live brokers."""
    cluster = await operation.call(methods.DESCRIBE_CLUSTER, metadata.DescribeClusterRequest())
    nodes = {node.node_id: node for node in map(node_from_proto, cluster.nodes)}
    wanted = list(topics)
    if node_ids is None:
        brokers = [node for node in nodes.values() if node.is_broker and not node.fenced]
    else:
        ids = list(node_ids)
        for node_id in ids:
            if node_id not in nodes:
                raise InvalidRequestError(f"no node has the id {node_id}")
        brokers = [nodes[node_id] for node_id in ids]

    async def query(node: NodeInfo) -> list[LogDirInfo]:
        response = await operation.call_node(
            node, methods.DESCRIBE_LOG_DIRS, pb.DescribeLogDirsRequest(topics=wanted)
        )
        return [_log_dir(response.node_id, each) for each in response.log_dirs]

    found = await for_each(brokers, query)
    return [each for of_node in found for each in of_node]


def _log_dir(node_id: int, each: pb.LogDir) -> LogDirInfo:
    partitions = tuple(
        LogDirPartitionInfo(
            p.topic, p.topic_id, p.partition, p.size_bytes, p.segment_count,
            p.log_start_offset, p.log_end_offset, p.synced_end_offset, p.offline_reason,
            p.last_epoch if p.HasField("last_epoch") else None,
        )
        for p in each.partitions
    )  # fmt: skip
    return LogDirInfo(
        node_id, each.path, each.total_bytes, each.free_bytes, each.offline_reason, partitions,
        each.refusal,
    )  # fmt: skip
