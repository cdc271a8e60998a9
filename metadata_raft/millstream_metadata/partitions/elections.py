"""Computes a partition's leader, ISR and ELR after a change, such as a broker that stops.

All functions are pure: they take a partition and the nodes, and return the new partition. Any
change increments the partition epoch, and a change of leader also increments the leader epoch
(invariants 1 and 2: partition changes and one leader per epoch).

The terms ISR, ELR and LastKnownELR are those of KIP-966 (invariants 5 to 7). A replica in the ISR
or the ELR is known to hold every acknowledged record.

A leader that is elected from the ELR starts with all available ELR members in its ISR. One of them
may be a former leader that still serves clients, so the high watermark must wait for it.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from millstream_metadata.image import FLUSH_FSYNC, Handover, NodeState, PartitionState, RecoveredLog

Nodes = Mapping[int, NodeState]


def without_replica(partition: PartitionState, node_id: int, nodes: Nodes) -> PartitionState:
    """Return the partition after a replica's node was fenced. The replica leaves the ISR, and joins
    the ELR if the ISR falls below min.insync.replicas (invariant 6, eligible replicas). If it was
    the leader, another leader is elected."""
    if node_id not in partition.isr and partition.leader_id != node_id:
        return partition
    isr = _without(partition.isr, node_id)
    left = (node_id,) if node_id in partition.isr else ()
    if not _one_may_lead(isr, nodes):  # see ``elected``
        isr, left = (), (*isr, *left)
    elr = partition.elr
    if len(isr) < partition.min_isr:
        elr = _joined(elr, left)
    return stepped(partition, elected(_with_sets(partition, isr, elr), nodes))


def without_draining_leader(
    partition: PartitionState, node_id: int, nodes: Nodes, *, hands_over: bool = False
) -> PartitionState:
    """The partition after one of its nodes began to drain. The node only loses the lead. It stays
    in the ISR because it may not know this yet, and then serves clients until its session ends.
    The new leader removes the node from the ISR once the node replicates from it (see
    ``reassignments.py``). With ``hands_over``, the node leads until its handover is complete."""
    if partition.leader_id != node_id:
        return partition
    changed = partition
    if hands_over and partition.handover is None:
        changed = replace(partition, handover=Handover())
    return stepped(partition, elected(changed, nodes))


def without_damaged_replica(
    partition: PartitionState, node_id: int, nodes: Nodes, *, directory_kept: bool
) -> PartitionState:
    """The partition after a replica's disk failed or was replaced. The replica leaves ISR, ELR and
    LastKnownELR at once (invariant 6, eligible replicas).

    As an exception, the only replica of a partition stays in LastKnownELR if its directory is
    unchanged. No other log could hold more, and a later start must recover this log before the
    replica may lead (invariants 7 and 34: unclean restarts and recovery).
    """
    sole = directory_kept and partition.replicas == (node_id,) and not partition.damaged
    changed = _left_everything(partition, node_id)
    if sole:
        synced = _was_synced(partition, nodes[node_id])
        lost = partition.possible_loss or not synced
        changed = replace(changed, last_known_elr=(node_id,), possible_loss=lost)
    elif not directory_kept and node_id in partition.damaged:
        changed = replace(changed, damaged=_without(partition.damaged, node_id))
    return stepped(partition, elected(changed, nodes))


def with_damaged_log(partition: PartitionState, node_id: int, nodes: Nodes) -> PartitionState:
    """The partition after a replica found corruption in its log. The replica leaves ISR, ELR and
    LastKnownELR at once, even if it is the only one, and returns by copying from a leader
    (invariants 6 and 34: eligible replicas and recovery).

    The partition epoch is incremented even if nothing else changes. The leader may be proposing to
    add the replica to the ISR, based on the log that is about to be set aside.
    """
    changed = _left_everything(partition, node_id)
    if node_id not in changed.damaged:
        changed = replace(changed, damaged=(*changed.damaged, node_id))
    after = stepped(partition, elected(changed, nodes))
    if after is partition:
        return replace(partition, partition_epoch=partition.partition_epoch + 1)
    return after


def with_recovered_log(
    partition: PartitionState, log: RecoveredLog, nodes: Nodes
) -> PartitionState:
    """Return the partition after a member of LastKnownELR reported the end of its log. Once all
    members have reported, the member with the longest log is elected (invariant 7, unclean
    restarts)."""
    if log.node_id not in partition.last_known_elr:
        return partition
    known = _without_log(partition.recovered_logs, log.node_id)
    return stepped(partition, elected(replace(partition, recovered_logs=(*known, log)), nodes))


def after_registration(
    partition: PartitionState,
    before: NodeState,
    after: NodeState,
    previous_epoch: int,
    nodes: Nodes,
) -> PartitionState:
    """The partition after a new incarnation of one of its replicas registered (invariant 7, unclean
    restarts).

    ``before`` is the former registration, ``previous_epoch`` the node epoch on the node's disk.
    """
    node_id = after.node_id
    if before.directory_id != after.directory_id:
        return without_damaged_replica(partition, node_id, nodes, directory_kept=False)
    if not _lost_no_records(partition, before, after, previous_epoch):
        return after_unclean_restart(partition, node_id, nodes)
    if node_id in partition.last_known_elr:
        return stepped(partition, _with_log_forgotten(partition, node_id))
    return without_replica(partition, node_id, nodes)


def after_unclean_restart(partition: PartitionState, node_id: int, nodes: Nodes) -> PartitionState:
    """The partition after a replica registered whose log may have lost acknowledged records
    (invariant 7, unclean restarts).

    The replica leaves ISR and ELR. If the ISR is empty, it enters LastKnownELR, even if an eligible
    replica is left: if that one leaves the ELR too, both logs must be compared, because after a
    power loss in page-cache mode either may be the longer one. No leader was elected in between,
    because an election empties LastKnownELR.
    """
    isr, elr = _without(partition.isr, node_id), _without(partition.elr, node_id)
    changed = _with_log_forgotten(_with_sets(partition, isr, elr), node_id)
    was_eligible = node_id in partition.isr or node_id in partition.elr
    if was_eligible and not isr and node_id not in partition.last_known_elr:
        changed = replace(
            changed,
            last_known_elr=(*partition.last_known_elr, node_id),
            possible_loss=partition.possible_loss or not _was_synced(partition, nodes[node_id]),
        )
    return stepped(partition, elected(changed, nodes))


def with_live_replica(partition: PartitionState, nodes: Nodes) -> PartitionState:
    """The partition after a replica became able to lead. A leader is elected if there is none."""
    return stepped(partition, elected(partition, nodes))


def with_in_sync_replicas(
    partition: PartitionState, isr: tuple[int, ...], nodes: Nodes
) -> PartitionState:
    """The partition after its leader changed the ISR. The caller has checked the new ISR against
    leader, replicas and registrations (invariant 4, ISR changes). Always raises the partition
    epoch."""
    removed = tuple(replica_id for replica_id in partition.isr if replica_id not in isr)
    elr = tuple(replica_id for replica_id in partition.elr if replica_id not in isr)
    if len(isr) < partition.min_isr:
        elr = (*elr, *(replica_id for replica_id in removed if replica_id not in elr))
    changed = replace(
        elected(_with_sets(partition, isr, elr), nodes),
        recovering=False,
        possible_loss=False,
        damaged=tuple(replica_id for replica_id in partition.damaged if replica_id not in isr),
    )
    return replace(stepped(partition, changed), partition_epoch=partition.partition_epoch + 1)


def with_leader(partition: PartitionState, leader_id: int, *, unclean: bool) -> PartitionState:
    """Return the partition with the given leader (invariant 5, clean elections). The caller has
    checked that the replica may lead: it must be in the ISR, unless the election is unclean.

    After an unclean election, all other replicas leave the ISR and the ELR, because their logs may
    differ from the leader's.
    """
    if not unclean:
        return stepped(partition, replace(partition, leader_id=leader_id))
    led = replace(
        partition,
        leader_id=leader_id,
        isr=(leader_id,),
        elr=(),
        last_known_elr=(),
        recovered_logs=(),
        recovering=True,
        possible_loss=True,
        damaged=_without(partition.damaged, leader_id),
    )
    return stepped(partition, led)


def with_settings(
    partition: PartitionState,
    min_isr: int,
    flush_mode: str,
    node_epoch: int,
    *,
    target_min_isr: int = 0,
) -> PartitionState:
    """The partition after min.insync.replicas or flush.mode changed; both are partition state
    (invariant 1, partition changes). ``node_epoch`` is the highest node epoch so far: registrations
    up to it may have served the partition in the former mode. ``target_min_isr`` is the minimum
    after a reassignment."""
    changed = replace(partition, min_isr=min_isr, flush_mode=flush_mode)
    if flush_mode == FLUSH_FSYNC and partition.flush_mode != FLUSH_FSYNC:
        changed = replace(changed, fsync_after_node_epoch=node_epoch)
    if len(partition.isr) >= min_isr:
        changed = replace(changed, elr=())
    if partition.reassignment is not None and target_min_isr:
        moved = replace(partition.reassignment, min_isr=target_min_isr)
        changed = replace(changed, reassignment=moved)
    return stepped(partition, changed)


def _lost_no_records(
    partition: PartitionState, before: NodeState, after: NodeState, previous_epoch: int
) -> bool:
    # The epoch on disk must not be older than the last epoch in which the node served. Later epochs
    # in which the node was never unfenced changed nothing on disk.
    if not before.served_epoch <= previous_epoch <= before.epoch:
        return False
    if after.clean_shutdown:
        return True
    return _was_synced(partition, before)


def _was_synced(partition: PartitionState, node: NodeState) -> bool:
    """Return True if every record that the replica acknowledged when it last served was synced
    (invariant 32, syncs)."""
    return (
        partition.flush_mode == FLUSH_FSYNC and node.served_epoch > partition.fsync_after_node_epoch
    )


def elected(
    partition: PartitionState, nodes: Nodes, lagging_ids: Collection[int] = ()
) -> PartitionState:
    """The partition with a leader, if one can be elected without an operator's order (invariant 5,
    clean elections). Does not raise the epochs. The replicas in ``lagging_ids`` are chosen last."""
    leader = nodes.get(partition.leader_id) if partition.leader_id is not None else None
    if leader is not None and leader.may_lead and leader.node_id in partition.isr:
        return partition
    if partition.handover is not None and _may_hand_over(partition, nodes):
        return partition
    if partition.isr and not _one_may_lead(partition.isr, nodes):
        # All replicas in the ISR are draining. Like the replicas in the ELR, they hold every
        # acknowledged record, so the first available replica of either set may lead.
        eligible = _joined(partition.elr, partition.isr)
        partition = _copy(partition, partition.leader_id, (), eligible)
    candidates, clean = _candidates(partition)
    if lagging_ids:
        candidates = tuple(sorted(candidates, key=lambda node_id: node_id in lagging_ids))
    for node_id in candidates:
        if not _one_may_lead((node_id,), nodes):
            continue
        # If the ISR is empty, the new ISR starts with all available replicas of the ELR. One of
        # them may be the former leader, which may not know yet that it was replaced (see
        # ``reassignments.py``). The others stay in the ELR until the ISR reaches
        # min.insync.replicas.
        there = (replica_id for replica_id in partition.elr if _is_there(nodes.get(replica_id)))
        alone = not clean or partition.recovering
        others = () if alone else (replica_id for replica_id in there if replica_id != node_id)
        isr = partition.isr or (node_id, *others)
        elr = tuple([replica_id for replica_id in partition.elr if replica_id not in isr])
        led = _copy(partition, node_id, isr, () if len(isr) >= partition.min_isr else elr)
        if clean and not partition.last_known_elr and not partition.possible_loss:
            return led
        # If a recovering leader was lost before it changed the ISR, the partition is still
        # recovering.
        recovering = partition.recovering or not clean
        return replace(
            led,
            last_known_elr=(),
            recovered_logs=(),
            recovering=recovering,
            possible_loss=partition.possible_loss and recovering,
        )
    if partition.leader_id is None:
        return partition
    return _copy(partition, None, partition.isr, partition.elr)


def _may_hand_over(partition: PartitionState, nodes: Nodes) -> bool:
    """Return True if the leader is still running, and has a follower that could succeed it."""
    leader_id = partition.leader_id
    if leader_id is None or leader_id not in partition.isr or not _is_there(nodes.get(leader_id)):
        return False
    return len(partition.isr) > 1 or _one_may_lead(partition.elr, nodes)


def _one_may_lead(node_ids: tuple[int, ...], nodes: Nodes) -> bool:
    return any(
        node.may_lead for replica_id in node_ids if (node := nodes.get(replica_id)) is not None
    )


def _is_there(node: NodeState | None) -> bool:
    return node is not None and not node.fenced and not node.log_dir_offline


def _candidates(partition: PartitionState) -> tuple[tuple[int, ...], bool]:
    """Return the replicas that may be elected, best first, and whether the election would be clean
    (invariant 5, clean elections)."""
    in_order = partition.replicas
    if partition.isr:
        return tuple([replica_id for replica_id in in_order if replica_id in partition.isr]), True
    if partition.elr:
        return tuple([replica_id for replica_id in in_order if replica_id in partition.elr]), True
    return _longest_logs(partition), False


def _longest_logs(partition: PartitionState) -> tuple[int, ...]:
    members = partition.last_known_elr
    if len(members) <= 1:  # nothing to compare
        return members
    if len(partition.recovered_logs) < len(members):
        return ()
    longest = max(log.end for log in partition.recovered_logs)
    equal = [log.node_id for log in partition.recovered_logs if log.end == longest]
    return tuple([replica_id for replica_id in partition.replicas if replica_id in equal])


def _left_everything(partition: PartitionState, node_id: int) -> PartitionState:
    isr, elr = _without(partition.isr, node_id), _without(partition.elr, node_id)
    changed = _with_log_forgotten(_with_sets(partition, isr, elr), node_id)
    if (node_id in partition.isr or node_id in partition.elr) and not (isr or elr):
        # This was the last log known to hold every acknowledged record, and comparing the others
        # cannot replace it. Only an operator can make one of them leader (invariants 5 and 7: clean
        # elections and unclean restarts).
        return replace(changed, last_known_elr=(), recovered_logs=())
    if node_id not in partition.last_known_elr:
        return changed
    # Its log may have been the longest, and the others can no longer be compared with it.
    left = _without(partition.last_known_elr, node_id)
    return replace(changed, last_known_elr=left, possible_loss=True)


def _with_log_forgotten(partition: PartitionState, node_id: int) -> PartitionState:
    logs = _without_log(partition.recovered_logs, node_id)
    return (
        partition if logs is partition.recovered_logs else replace(partition, recovered_logs=logs)
    )


def _without_log(logs: tuple[RecoveredLog, ...], node_id: int) -> tuple[RecoveredLog, ...]:
    left = tuple([log for log in logs if log.node_id != node_id])
    return left if len(left) < len(logs) else logs


def _with_sets(
    partition: PartitionState, isr: tuple[int, ...], elr: tuple[int, ...]
) -> PartitionState:
    if len(isr) >= partition.min_isr:
        elr = ()
    if isr == partition.isr and elr == partition.elr:
        return partition
    return _copy(partition, partition.leader_id, isr, elr)


def _copy(
    partition: PartitionState,
    leader_id: int | None,
    isr: tuple[int, ...],
    elr: tuple[int, ...],
) -> PartitionState:
    # ``replace`` takes three times as long, and the end of a session changes thousands of
    # partitions.
    return PartitionState(
        partition.number,
        leader_id,
        partition.leader_epoch,
        partition.partition_epoch,
        partition.replicas,
        isr,
        elr,
        partition.last_known_elr,
        partition.min_isr,
        partition.flush_mode,
        partition.fsync_after_node_epoch,
        partition.recovering,
        partition.recovered_logs,
        partition.damaged,
        partition.reassignment,
        partition.possible_loss,
        partition.handover if leader_id == partition.leader_id else None,
        partition.trims,
    )


def stepped(before: PartitionState, after: PartitionState) -> PartitionState:
    """Return ``after`` with the epochs of ``before``. The partition epoch is incremented for any
    change, and the leader epoch for a change of leader."""
    if before == after:
        return before
    leader_changed = before.leader_id != after.leader_id
    return PartitionState(
        after.number,
        after.leader_id,
        before.leader_epoch + (1 if leader_changed else 0),
        before.partition_epoch + 1,
        after.replicas,
        after.isr,
        after.elr,
        after.last_known_elr,
        after.min_isr,
        after.flush_mode,
        after.fsync_after_node_epoch,
        after.recovering,
        after.recovered_logs,
        after.damaged,
        after.reassignment,
        after.possible_loss,
        after.handover,
        after.trims,
    )


def _joined(ids: tuple[int, ...], others: tuple[int, ...]) -> tuple[int, ...]:
    return (*ids, *(replica_id for replica_id in others if replica_id not in ids))


def _without(ids: tuple[int, ...], node_id: int) -> tuple[int, ...]:
    return (
        tuple(replica_id for replica_id in ids if replica_id != node_id) if node_id in ids else ids
    )
