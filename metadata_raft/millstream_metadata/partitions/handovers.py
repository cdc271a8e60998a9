"""Computes the two steps of a planned change of leader. The functions are pure.

A leader has acknowledged ``acks=1`` records that its followers may still lack. An election, a drain
or a reassignment therefore only begins a handover. The leader then rejects writes, and reports when
its followers have caught up, which completes the handover. A failover cancels it without waiting.
"""

from collections.abc import Collection

from msgspec.structs import replace

from millstream_metadata.image import Handover, PartitionState
from millstream_metadata.partitions.elections import Nodes, elected, stepped


def begun(partition: PartitionState, successor_id: int) -> PartitionState:
    """Return the partition after an election has named the leader's successor."""
    return stepped(partition, replace(partition, handover=Handover(successor_id)))


def completed(
    partition: PartitionState, lagging_ids: Collection[int], nodes: Nodes
) -> PartitionState:
    """Return the partition after its handover. If the reason for the move is gone, for example
    because the successor has failed, the leader stays and accepts writes again."""
    leader_id = _next_leader(partition, lagging_ids, nodes)
    changed = replace(partition, leader_id=leader_id, handover=None)
    return stepped(partition, elected(changed, nodes))


def _next_leader(
    partition: PartitionState, lagging_ids: Collection[int], nodes: Nodes
) -> int | None:
    assert partition.handover is not None
    able = [
        replica_id
        for replica_id in partition.replicas
        if replica_id in partition.isr and nodes[replica_id].may_lead
    ]
    if partition.handover.successor_id in able:
        return partition.handover.successor_id
    caught_up = [replica_id for replica_id in able if replica_id not in lagging_ids]
    if partition.leader_id not in partition.target and set(partition.target) <= set(partition.isr):
        caught_up = [replica_id for replica_id in partition.target if replica_id in caught_up]
    elif partition.leader_id in able:
        return partition.leader_id
    return caught_up[0] if caught_up else partition.leader_id
