"""Computes the steps of partition reassignments. The functions are pure.

New replicas are added first. The old ones leave only when all replicas of the target are in sync,
so no acknowledged record ever has fewer replicas. The end of a move raises the leader epoch
(invariant 2, one leader per epoch).

A leader that is not in the target loses the leadership first, but stays in the ISR: it serves
clients until it learns of the change or its session ends (invariant 3, node sessions). As long as
the high watermark waits for it, nothing is committed that its responses lack. So nothing here
removes a replica from the ISR. The new leader does that, once the replica replicates from it; see
``in_sync_changes``.
"""

from msgspec.structs import replace

from millstream_metadata.image import Handover, PartitionState, Reassignment
from millstream_metadata.partitions.elections import Nodes, elected, stepped
from millstream_protocol.errors import Reason, ServiceError


def begun(
    partition: PartitionState, target: tuple[int, ...], min_isr: int, nodes: Nodes
) -> PartitionState:
    """Return the partition after a reassignment to ``target`` began. Replicas that an earlier
    reassignment was adding stay only if they are in the new target, the ISR or the ELR.

    Raises ServiceError INVALID_REPLICA_ASSIGNMENT if it is not known yet which replica has every
    acknowledged record.
    """
    if not target or len(set(target)) != len(target):
        raise ServiceError(
            Reason.INVALID_REPLICA_ASSIGNMENT,
            f"the replica list {list(target)} is empty or has duplicates",
        )
    added = tuple(replica_id for replica_id in target if replica_id not in partition.settled)
    return _moved(partition, target, added, min_isr, nodes)


def cancelled(partition: PartitionState, nodes: Nodes) -> PartitionState:
    """Return the partition after its reassignment was cancelled. Added replicas in the ISR are
    removed only once at least min.insync.replicas of the old replicas are in the ISR. The other
    added replicas are removed immediately.

    Raises ServiceError NO_REASSIGNMENT_IN_PROGRESS, and INVALID_REPLICA_ASSIGNMENT if it is not
    known yet which replica has every acknowledged record."""
    if partition.reassignment is None:
        raise ServiceError(
            Reason.NO_REASSIGNMENT_IN_PROGRESS, "the partition is not being reassigned"
        )
    return _moved(partition, partition.settled, (), partition.min_isr, nodes)


def carried_on(
    before: PartitionState, after: PartitionState, nodes: Nodes, *, hands_over: bool = False
) -> PartitionState:
    """``after`` with the next step of its reassignment, if one is due. ``before`` is the partition
    before the command that changed it.

    Once enough replicas of the target are in the ISR, one of them becomes the leader. Once the ISR
    has no other members, the reassignment completes, which increments the leader epoch (invariant
    2, one leader per epoch). Any change of a partition can make a step possible. For example, an
    election may leave only replicas of the target in the ISR.

    With ``hands_over``, a leader that has been serving is replaced only at the end of a
    handover."""
    moved = after.reassignment
    if moved is None:
        return after
    there = tuple(replica_id for replica_id in moved.target if replica_id in after.isr)
    if len(there) < after.target_in_sync_min:
        return after
    led = after
    if successor_ids := successors(after, nodes):
        if hands_over and after.leader_id == before.leader_id:
            return stepped(before, replace(after, handover=after.handover or Handover()))
        led = replace(after, leader_id=successor_ids[0])
    if len(there) == len(led.isr):
        finished = replace(
            led,
            replicas=moved.target,
            isr=there,
            elr=(),
            min_isr=moved.min_isr,
            damaged=tuple(replica_id for replica_id in after.damaged if replica_id in moved.target),
            reassignment=None,
        )
        led = elected(finished, nodes)
    elif led is after:
        return after
    return replace(
        led,
        leader_epoch=before.leader_epoch + 1,
        partition_epoch=before.partition_epoch + 1,
    )


def successors(partition: PartitionState, nodes: Nodes) -> list[int]:
    """Return the replicas of which a reassignment must now make one the leader, if any."""
    there = [replica_id for replica_id in partition.target if replica_id in partition.isr]
    if (
        partition.leader_id in (None, *partition.target)
        or len(there) < partition.target_in_sync_min
    ):
        return []
    return [replica_id for replica_id in there if (node := nodes.get(replica_id)) and node.may_lead]


def _moved(
    partition: PartitionState,
    target: tuple[int, ...],
    added: tuple[int, ...],
    min_isr: int,
    nodes: Nodes,
) -> PartitionState:
    stays = {*partition.settled, *added}
    added = (
        *added,
        *(replica_id for replica_id in (*partition.isr, *partition.elr) if replica_id not in stays),
    )
    moving = _held_by(partition, (*partition.settled, *added))
    if target != moving.replicas or added:
        moving = replace(moving, reassignment=Reassignment(target, added, min_isr))
    return stepped(partition, elected(moving, nodes))


def _held_by(partition: PartitionState, replicas: tuple[int, ...]) -> PartitionState:
    """The partition with exactly these replicas and without a reassignment."""

    def stay(node_ids: tuple[int, ...]) -> tuple[int, ...]:
        return tuple(replica_id for replica_id in node_ids if replica_id in replicas)

    compared = partition.last_known_elr
    if (
        stay(compared) != compared
    ):  # a removed replica may have the longest log (invariant 7, unclean restarts)
        raise ServiceError(
            Reason.INVALID_REPLICA_ASSIGNMENT,
            f"the logs of replicas {list(compared)} must be compared before one of them is removed",
        )
    return replace(
        partition,
        replicas=replicas,
        damaged=stay(partition.damaged),
        reassignment=None,
    )
