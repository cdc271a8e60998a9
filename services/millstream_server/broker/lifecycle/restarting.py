"""When a broker may be restarted without harm: after its start, others may rely on it only once its
replicas are in sync again; before its stop, other brokers should be able to take over. So a rolling
restart takes no partition below ``min.insync.replicas``. Pure.
"""

from collections.abc import Mapping

from millstream_metadata.image import Image, NodeState, PartitionState


def still_copying(image: Image, node_id: int) -> int:
    """How many replicas of a node have to copy before they are in sync again.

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


def short_without(image: Image, node_id: int) -> int:
    """How many partitions would have fewer in-sync replicas than they need if a node stopped now,
    and enough a little later: a replica elsewhere is on its way."""
    return sum(
        partition.leader_id is not None
        and node_id in partition.isr
        and len(partition.isr) - 1 < partition.min_isr <= len(partition.isr)
        and _one_is_on_its_way(partition, image.nodes)
        for _, partition in image.partitions_of_node(node_id)
    )


def _one_is_on_its_way(partition: PartitionState, nodes: Mapping[int, NodeState]) -> bool:
    return any(
        node.may_lead
        for one in partition.target
        if one not in partition.isr and (node := nodes.get(one)) is not None
    )
