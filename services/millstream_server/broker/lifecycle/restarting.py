"""Pure functions that keep a rolling restart from taking partitions below their minimum ISR size.

After it starts, a broker is ready only when its replicas have rejoined their ISRs. Before it stops,
enough other replicas should be in each ISR to satisfy ``min.insync.replicas``.

A stopping broker also waits until it has left the ISR of every partition that has a leader. As a
former leader, it could otherwise return an outdated end offset.
"""

from collections.abc import Mapping

from millstream_metadata.image import Image, NodeState, PartitionState


def count_catching_up(image: Image, node_id: int) -> int:
    """Count the replicas of a node that must still catch up to rejoin the ISR.

    Replicas that a reassignment removes, or that do not count towards the replication factor yet,
    are ignored. So are partitions without a leader and a failed disk, since waiting would not help.
    """
    node = image.node(node_id)
    if node is not None and node.log_dir_offline:
        return 0
    return sum(
        partition.leader_id is not None
        and node_id not in partition.isr
        and node_id in partition.target
        and node_id in partition.counted
        for _, partition in image.partitions_of_node(node_id)
    )


def count_under_min_isr_without(image: Image, node_id: int) -> int:
    """Count the partitions that would fall below ``min.insync.replicas`` if the node stopped now,
    but have a replica on another available broker that is about to join the ISR."""
    return sum(
        partition.leader_id is not None
        and node_id in partition.isr
        and len(partition.isr) - 1 < partition.min_isr <= len(partition.isr)
        and _has_joining_replica(partition, image.nodes)
        for _, partition in image.partitions_of_node(node_id)
    )


def _has_joining_replica(partition: PartitionState, nodes: Mapping[int, NodeState]) -> bool:
    return any(
        node.may_lead
        for replica_id in partition.target
        if replica_id not in partition.isr and (node := nodes.get(replica_id)) is not None
    )
