"""Decisions on the reports of leaders and restarted brokers about replicas. They are pure.

Each request names many partitions, and the response has one result for each. An entry takes effect
as a whole or not at all: if one partition changes between decision and command, the request is
decided again.
"""

from collections.abc import Callable, Iterable
from typing import Any

from millstream_metadata.decisions.decision import ClusterDefaults, Decision
from millstream_metadata.image import Image, NodeState, PartitionState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

# The maximum number of partitions in one request. It keeps the commands far below the size limit of
# an entry.
PARTITIONS_PER_REQUEST_MAX = 1_000
# The image already shows what the request reports.
UP_TO_DATE = "UP_TO_DATE"
# The sender knows a later change than this node, so this node is not the controller any more.
NOT_CONTROLLER = Reason.NOT_CONTROLLER

_Decide = Callable[[Any, PartitionState], command_pb.MetadataCommand | str]


def alter_partitions(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Decide on the ISR changes that leaders propose (invariant 4, ISR changes)."""
    sender = _sender(image, body)

    def decide(proposal: Any, partition: PartitionState) -> command_pb.MetadataCommand | str:
        reason = _why_not(image, sender, proposal, partition)
        return reason or _change(proposal, partition)

    return _by_partition(image, body.proposals, decide)


def report_recovered_logs(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Record the log ends of the replicas among which a leader has to be elected (invariant 7,
    unclean restarts)."""
    sender = _sender(image, body)

    def decide(log: Any, partition: PartitionState) -> command_pb.MetadataCommand | str:
        known = next(
            (
                recovered_log
                for recovered_log in partition.recovered_logs
                if recovered_log.node_id == sender.node_id
            ),
            None,
        )
        if sender.node_id not in partition.last_known_elr or (
            known is not None and known.end == (log.last_epoch, log.synced_end_offset)
        ):
            return UP_TO_DATE
        return command_pb.MetadataCommand(
            note_recovered_log=command_pb.NoteRecoveredLog(
                topic_id=log.topic_id,
                partition=log.partition,
                expected_partition_epoch=partition.partition_epoch,
                replica=_registration(sender),
                last_epoch=log.last_epoch,
                synced_end_offset=log.synced_end_offset,
            )
        )

    return _by_partition(image, body.logs, decide)


def report_damaged_logs(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Take replicas with corrupt logs out of ISR, ELR and LastKnownELR (invariants 6 and 34:
    eligible replicas and recovery)."""
    sender = _sender(image, body)

    def decide(log: Any, partition: PartitionState) -> command_pb.MetadataCommand | str:
        node_id = sender.node_id
        if node_id not in partition.replicas:
            return UP_TO_DATE
        # A late report must not remove a replica that has since replicated its log again.
        if log.partition_epoch != partition.partition_epoch:
            return _other_epoch(log, partition)
        return command_pb.MetadataCommand(
            remove_damaged_replica=command_pb.RemoveDamagedReplica(
                topic_id=log.topic_id,
                partition=log.partition,
                expected_partition_epoch=partition.partition_epoch,
                replica=_registration(sender),
            )
        )

    return _by_partition(image, body.logs, decide)


def report_handovers(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Complete the handovers whose leaders have waited for their followers."""
    sender = _sender(image, body)

    def decide(report: Any, partition: PartitionState) -> command_pb.MetadataCommand | str:
        if reason := _why_not_leader(sender, report, partition):
            return reason
        # In another partition epoch, the leader may have accepted writes again.
        if report.partition_epoch != partition.partition_epoch:
            return _other_epoch(report, partition)
        if partition.handover is None:
            return UP_TO_DATE
        return handover_completion(report.topic_id, partition, report.lagging_replica_ids)

    return _by_partition(image, body.handovers, decide)


def handover_completion(
    topic_id: bytes, partition: PartitionState, lagging_ids: Iterable[int] = ()
) -> command_pb.MetadataCommand:
    """Return the command that completes a partition's handover."""
    return command_pb.MetadataCommand(
        complete_handover=command_pb.CompleteHandover(
            topic_id=topic_id,
            partition=partition.number,
            expected_partition_epoch=partition.partition_epoch,
            lagging_replica_ids=lagging_ids,
        )
    )


def report_trims(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    """Store the trims of current leaders, so that every later leader knows them when it is
    elected."""
    sender = _sender(image, body)

    def decide(report: Any, partition: PartitionState) -> command_pb.MetadataCommand | str:
        if reason := _why_not_leader(sender, report, partition):
            return reason
        known = partition.trims[-1] if partition.trims else None
        if report.confirmed:
            if known is None or known.start_offset != report.start_offset:
                return UP_TO_DATE
        elif (
            known is not None
            and known.leader_epoch == report.leader_epoch
            and known.start_offset >= report.start_offset
        ):
            return UP_TO_DATE
        return command_pb.MetadataCommand(
            record_trim=command_pb.RecordTrim(
                topic_id=report.topic_id,
                partition=report.partition,
                expected_partition_epoch=partition.partition_epoch,
                start_offset=0 if report.confirmed else report.start_offset,
            )
        )

    return _by_partition(image, body.trims, decide)


def _sender(image: Image, body: Any) -> NodeState:
    node = image.nodes.get(body.node_id)
    if node is None or node.epoch != body.node_epoch:
        known = "not registered" if node is None else f"registered with epoch {node.epoch}"
        raise ServiceError(
            Reason.STALE_NODE_EPOCH, f"node {body.node_id} is {known}, not {body.node_epoch}"
        )
    return node


def _by_partition(image: Image, changes: Any, decide: _Decide) -> Decision:
    if len(changes) > PARTITIONS_PER_REQUEST_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"the request has {len(changes)} partitions; "
            f"at most {PARTITIONS_PER_REQUEST_MAX} are allowed",
        )
    reply = pb.ExecuteResponse()
    reply.altered_partitions.SetInParent()
    commands: list[command_pb.MetadataCommand] = []
    epochs: dict[tuple[bytes, int], int] = {}
    for change in changes:
        key = change.topic_id, change.partition
        answer = reply.altered_partitions.partitions.add(
            topic_id=change.topic_id, partition=change.partition
        )
        partition = image.partition(*key)
        if partition is None:
            known = change.topic_id in image.topics
            answer.reason = Reason.UNKNOWN_PARTITION if known else Reason.UNKNOWN_TOPIC
            continue
        decided = Reason.INVALID_REQUEST if key in epochs else decide(change, partition)
        epoch = epochs.get(key, partition.partition_epoch)
        if isinstance(decided, str):
            answer.reason = decided
        else:
            epoch += 1
            commands.append(decided)
        answer.partition_epoch = epochs[key] = epoch
    return Decision(reply, tuple(commands))


def _why_not_leader(sender: NodeState, change: Any, partition: PartitionState) -> str:
    """Return the reason to reject a change that is not from the current leader, or ""."""
    if change.leader_epoch < partition.leader_epoch:
        return Reason.FENCED_LEADER_EPOCH
    if change.leader_epoch > partition.leader_epoch:
        return NOT_CONTROLLER
    return "" if partition.leader_id == sender.node_id else Reason.NOT_LEADER


def _why_not(image: Image, sender: NodeState, proposal: Any, partition: PartitionState) -> str:
    """The reason to reject a proposal, "" if there is none (invariant 4, ISR changes)."""
    if reason := _why_not_leader(sender, proposal, partition):
        return reason
    if proposal.partition_epoch != partition.partition_epoch:
        return _other_epoch(proposal, partition)
    members = [member.node_id for member in proposal.members]
    if (
        len(set(members)) != len(members)
        or not set(members) <= set(partition.replicas)
        or sender.node_id not in members
        or (partition.recovering and len(members) != 1)
    ):
        return Reason.INVALID_REQUEST
    added = _added(proposal, partition)
    return "" if all(_may_join(image, joiner) for joiner in added) else "INELIGIBLE_REPLICA"


def _other_epoch(change: Any, partition: PartitionState) -> str:
    # The lower epoch comes from a stale image, on either the sender or this node (invariant 1,
    # partition changes).
    older = change.partition_epoch < partition.partition_epoch
    return "INVALID_UPDATE_VERSION" if older else NOT_CONTROLLER


def _may_join(image: Image, member: Any) -> bool:
    node = image.nodes.get(member.node_id)
    return node is not None and node.may_lead and node.epoch == member.node_epoch


def _added(proposal: Any, partition: PartitionState) -> Iterable[Any]:
    return [member for member in proposal.members if member.node_id not in partition.isr]


def _change(proposal: Any, partition: PartitionState) -> command_pb.MetadataCommand:
    return command_pb.MetadataCommand(
        change_partition=command_pb.ChangePartition(
            topic_id=proposal.topic_id,
            partition=proposal.partition,
            expected_partition_epoch=partition.partition_epoch,
            in_sync_replica_ids=[member.node_id for member in proposal.members],
            added=[
                command_pb.ReplicaRegistration(node_id=joiner.node_id, node_epoch=joiner.node_epoch)
                for joiner in _added(proposal, partition)
            ],
        )
    )


def _registration(node: NodeState) -> command_pb.ReplicaRegistration:
    return command_pb.ReplicaRegistration(node_id=node.node_id, node_epoch=node.epoch)
