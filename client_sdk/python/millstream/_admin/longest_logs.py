"""Chooses the leaders of unclean elections for servers up to release 0.5.0.

Their controllers do not compare logs, and could choose an empty replica. The client therefore asks
the brokers, and names the replica with the longest log. Remove this module once the SDK no longer
supports these servers.
"""

from collections.abc import Collection, Mapping

from millstream._admin.cluster import describe_cluster
from millstream._admin.log_dirs import describe_log_dirs
from millstream._admin.operation import Operation
from millstream._admin.topics import list_topics
from millstream._admin.types import LogDirPartitionInfo
from millstream._client.offsets import TopicPartition


async def find_longest_logs(
    operation: Operation, wanted: Collection[TopicPartition] | None
) -> dict[TopicPartition, int]:
    """Return the available broker with the longest intact log of each leaderless partition. None
    selects all partitions.

    The call fails if a live broker does not respond, because its log could be the longest.
    """
    partitions = {
        TopicPartition(topic.name, info.partition): info
        for topic in await list_topics(operation, include_internal=True)
        for info in topic.partitions
        if info.leader_id is None
        and (wanted is None or TopicPartition(topic.name, info.partition) in wanted)
    }
    names = sorted({tp.topic for tp in partitions})
    if not partitions:
        return {}
    replica_ids = {node_id for info in partitions.values() for node_id in info.replica_ids}
    available_ids = [
        node.node_id
        for node in (await describe_cluster(operation)).nodes
        if node.node_id in replica_ids and not (node.fenced or node.shutting_down)
    ]
    logs = {
        (TopicPartition(log.topic, log.partition), log_dir.node_id): log
        for log_dir in await describe_log_dirs(operation, available_ids, names)
        for log in log_dir.partitions
        if not (log_dir.offline_reason or log.offline_reason)
    }
    longest = {}
    for tp, info in partitions.items():
        intact = {
            node_id: logs[tp, node_id]
            for node_id in info.replica_ids
            if (tp, node_id) in logs and node_id not in info.damaged_replica_ids
        }
        if intact:
            longest[tp] = _longest(intact)
    return longest


def _longest(logs: Mapping[int, LogDirPartitionInfo]) -> int:
    """Return the first broker with the longest log. As in KIP-966, the leader epoch counts before
    the offset, because a former leader may have many records that were never acknowledged."""
    if any(log.last_epoch is None for log in logs.values()):
        return max(logs, key=lambda node_id: logs[node_id].log_end_offset)
    return max(logs, key=lambda node_id: (logs[node_id].last_epoch, logs[node_id].log_end_offset))
