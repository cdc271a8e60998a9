"""Commands that change one partition each. A command names the partition epoch that it expects,
and is rejected if the partition has another one (invariant 1, partition changes)."""

from typing import Any

from msgspec.structs import replace

from millstream_metadata.commands.image_builder import ImageBuilder
from millstream_metadata.delta import CLEAN, PREFERRED, UNCLEAN
from millstream_metadata.image import PartitionState, RecoveredLog, Trim
from millstream_metadata.partitions import elections, handovers, reassignments
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb


def apply_change_partition(builder: ImageBuilder, command: pb.ChangePartition) -> None:
    """Change the ISR as the leader proposed (invariants 1 and 4: partition changes and ISR
    changes)."""
    partition = _expected(builder, command)
    isr = tuple(command.in_sync_replica_ids)
    if len(set(isr)) != len(isr) or not set(isr) <= set(partition.replicas):
        raise ServiceError(
            Reason.INVALID_REQUEST, f"ISR {list(isr)} is not a subset of {list(partition.replicas)}"
        )
    if partition.leader_id not in isr:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"leader {partition.leader_id} is not in the ISR {list(isr)}"
        )
    if partition.recovering and len(isr) != 1:
        raise ServiceError(
            Reason.INVALID_REQUEST, "the ISR of a recovering partition must have one member"
        )
    epochs = {joiner.node_id: joiner.node_epoch for joiner in command.added}
    for node_id in isr:
        if node_id not in partition.isr:
            _check_registration(builder, node_id, epochs.get(node_id, 0))
            if not builder.nodes[node_id].may_lead:
                raise ServiceError(
                    Reason.VERSION_CONFLICT, f"replica {node_id} is not eligible to join the ISR"
                )
    changed = elections.with_in_sync_replicas(partition, isr, builder.nodes)
    builder.put_partition(command.topic_id, changed)


def apply_remove_damaged_replica(builder: ImageBuilder, command: pb.RemoveDamagedReplica) -> None:
    """Take a replica whose log is corrupt out of every set (invariants 6 and 34: eligible replicas
    and recovery)."""
    partition = _expected(builder, command)
    node_id = _own_replica(builder, partition, command.replica)
    builder.put_partition(
        command.topic_id, elections.with_damaged_log(partition, node_id, builder.nodes)
    )


def apply_note_recovered_log(builder: ImageBuilder, command: pb.NoteRecoveredLog) -> None:
    """Record the end of a recovered log, and elect a leader once all members of LastKnownELR have
    reported theirs (invariant 7, unclean restarts)."""
    partition = _expected(builder, command)
    node_id = _own_replica(builder, partition, command.replica)
    log = RecoveredLog(command.last_epoch, command.synced_end_offset, node_id)
    builder.put_partition(
        command.topic_id, elections.with_recovered_log(partition, log, builder.nodes)
    )


def apply_elect_leader(builder: ImageBuilder, command: pb.ElectLeader) -> None:
    """Elect the leader that was chosen, or begin the handover to it (invariant 5, clean
    elections)."""
    partition = _expected(builder, command)
    node = builder.nodes.get(command.leader_id)
    if node is None or not node.may_lead or command.leader_id not in partition.replicas:
        raise ServiceError(Reason.VERSION_CONFLICT, f"replica {command.leader_id} cannot lead now")
    if partition.leader_id is not None if command.unclean else node.node_id not in partition.isr:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"replica {command.leader_id} may not be elected"
        )
    if builder.hands_over and partition.leader_id not in (None, command.leader_id):
        builder.put_partition(command.topic_id, handovers.begun(partition, command.leader_id))
        return
    changed = elections.with_leader(partition, command.leader_id, unclean=command.unclean)
    kind = UNCLEAN if command.unclean else PREFERRED
    builder.put_partition(command.topic_id, changed, election=kind)


def apply_complete_handover(builder: ImageBuilder, command: pb.CompleteHandover) -> None:
    """Move the leadership at the end of a handover."""
    partition = _expected(builder, command)
    if partition.handover is None:
        raise ServiceError(Reason.INVALID_REQUEST, "the partition is not being handed over")
    changed = handovers.completed(partition, command.lagging_replica_ids, builder.nodes)
    kind = PREFERRED if changed.leader_id == partition.handover.successor_id else CLEAN
    builder.put_partition(command.topic_id, changed, election=kind)


def apply_record_trim(builder: ImageBuilder, command: pb.RecordTrim) -> None:
    """Store a trim for the partition's later leaders, or remove all trims."""
    partition = _expected(builder, command)
    trims: list[Trim] = []
    if command.start_offset:
        # After an unclean election, a later trim can have a lower offset. It then does not cover
        # the earlier trim, whose records another replica may still have.
        trims = [trim for trim in partition.trims if trim.start_offset > command.start_offset]
        trims.append(Trim(partition.leader_epoch, command.start_offset))
    changed = replace(partition, trims=tuple(trims))
    builder.put_partition(command.topic_id, elections.stepped(partition, changed))


def apply_reassign_partition(builder: ImageBuilder, command: pb.ReassignPartition) -> None:
    """Start a reassignment. It completes through the leader's changes to the ISR."""
    partition = _expected(builder, command)
    target = tuple(command.target_replica_ids)
    for node_id in target:
        node = builder.nodes.get(node_id)
        if node is None or "broker" not in node.roles:
            raise ServiceError(Reason.VERSION_CONFLICT, f"there is no broker {node_id}")
    if not 1 <= command.min_isr <= max(1, len(target)):
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"min_isr {command.min_isr} is invalid for {len(target)} replicas",
        )
    changed = reassignments.begun(partition, target, command.min_isr, builder.nodes)
    builder.put_partition(command.topic_id, changed)


def apply_cancel_reassignment(builder: ImageBuilder, command: pb.CancelReassignment) -> None:
    """Cancel a partition's reassignment."""
    partition = _expected(builder, command)
    builder.put_partition(command.topic_id, reassignments.cancelled(partition, builder.nodes))


def _expected(builder: ImageBuilder, command: Any) -> PartitionState:
    """The partition of a command. Raises ServiceError if it is not at the expected partition
    epoch."""
    # A deleted topic is a conflict too, so that the request's other partitions are decided again.
    topic = builder.topic(command.topic_id)
    partitions = builder.partitions(command.topic_id)
    if topic is None or command.partition >= len(partitions):
        raise ServiceError(Reason.VERSION_CONFLICT, "the partition no longer exists")
    partition: PartitionState = partitions[command.partition]
    if partition.partition_epoch != command.expected_partition_epoch:
        raise ServiceError(
            Reason.VERSION_CONFLICT,
            f"partition epoch is {partition.partition_epoch}, "
            f"not {command.expected_partition_epoch}",
        )
    return partition


def _own_replica(
    builder: ImageBuilder, partition: PartitionState, replica: pb.ReplicaRegistration
) -> int:
    if replica.node_id not in partition.replicas:
        raise ServiceError(Reason.INVALID_REQUEST, f"node {replica.node_id} holds no replica")
    _check_registration(builder, replica.node_id, replica.node_epoch)
    return replica.node_id


def _check_registration(builder: ImageBuilder, node_id: int, node_epoch: int) -> None:
    # The partition epoch cannot replace this check, because it does not change when a replica
    # outside the ISR and the ELR registers.
    node = builder.nodes.get(node_id)
    if node is None or node.epoch != node_epoch:
        raise ServiceError(
            Reason.VERSION_CONFLICT, f"node {node_id} is not registered with epoch {node_epoch}"
        )
