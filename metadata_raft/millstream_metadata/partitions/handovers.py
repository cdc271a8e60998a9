"""Computes the two steps of a planned change of leader. The functions are pure.

A leader has acknowledged ``acks=1`` records that its followers may still lack. An election, a drain
or a reassignment therefore only begins a handover. The leader then rejects writes, and reports when
its followers have caught up, which completes the handover. A failover cancels it without waiting.
"""

from collections.abc import Collection

from msgspec.structs import replace

from millstream_metadata.image import Handover, PartitionState
from millstream_metadata.partitions.elections import Nodes, elected, stepped
from millstream_metadata.partitions.reassignments import successors


def begun(partition: PartitionState, successor_id: int) -> PartitionState:
    """Return the partition after an election has named the leader's successor."""
    return stepped(partition, replace(partition, handover=Handover(successor_id)))


def completed(
    partition: PartitionState, lagging_ids: Collection[int], nodes: Nodes
) -> PartitionState:
    """Return the partition after its handover.

    A drain or a reassignment always moves the leadership, to a replica that has caught up if there
    is one. An election is optional: if its successor lags or has failed, the leader stays.
    """
    leader_id = _next_leader(partition, lagging_ids, nodes)
    changed = replace(partition, leader_id=leader_id, handover=None)
    return stepped(partition, elected(changed, nodes, lagging_ids))


def _next_leader(
    partition: PartitionState, lagging_ids: Collection[int], nodes: Nodes
) -> int | None:
    assert partition.handover is not None
    if successor_ids := successors(partition, nodes):
        return min(successor_ids, key=lambda replica_id: replica_id in lagging_ids)
    named_id = partition.handover.successor_id
    if named_id in partition.isr and named_id not in lagging_ids and nodes[named_id].may_lead:
        return named_id
    return partition.leader_id
