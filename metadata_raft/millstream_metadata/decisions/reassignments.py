"""Decisions that move the replicas of existing topics.

Like ``decide.py``, this module has only pure functions.
"""

from contextlib import suppress
from typing import Any

from millstream_metadata.decisions.decision import ClusterDefaults, Decision
from millstream_metadata.decisions.elections import set_error
from millstream_metadata.image import Image, PartitionState, TopicState
from millstream_metadata.partitions import reassignments
from millstream_metadata.partitions.placement import Placer, check_takes_replicas, keep_replicas
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

# The maximum number of partitions in one request. It keeps the commands far below the size limit of
# an entry.
REASSIGNMENTS_MAX = 1_000

Commands = tuple[command_pb.MetadataCommand, ...]


def alter_partition_reassignments(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Start or cancel partition reassignments."""
    if len(body.partitions) > REASSIGNMENTS_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"the request has {len(body.partitions)} partitions; "
            f"at most {REASSIGNMENTS_MAX} are allowed",
        )
    reply = pb.ExecuteResponse()
    reply.alter_partition_reassignments.SetInParent()
    commands: list[command_pb.MetadataCommand] = []
    placer = Placer.of(image)
    seen: set[tuple[bytes, int]] = set()
    for wanted in body.partitions:
        result = reply.alter_partition_reassignments.results.add(
            topic_id=wanted.topic_id, partition=wanted.partition
        )
        try:
            topic, partition = _partition(image, wanted)
            if (wanted.topic_id, wanted.partition) in seen:
                raise ServiceError(Reason.INVALID_REQUEST, "the partition is named twice")
            seen.add((wanted.topic_id, wanted.partition))
            target, found = _alteration(image, topic, partition, wanted, placer, defaults)
        except ServiceError as refused:
            set_error(result, refused)
            continue
        result.replica_ids.extend(target)
        commands += found
    rate = body.throttle_bytes_per_s
    if body.HasField("throttle_bytes_per_s") and rate != image.reassignment_bytes_per_s:
        throttle = command_pb.ChangeReassignmentThrottle(bytes_per_s=rate)
        commands.append(command_pb.MetadataCommand(change_reassignment_throttle=throttle))
    return Decision(reply, () if body.validate_only else tuple(commands))


def decommission_broker(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    """Mark a broker as decommissioning. The controller then moves its replicas away in batches."""
    node = image.nodes.get(body.node_id)
    if node is None or "broker" not in node.roles:
        raise ServiceError(Reason.UNKNOWN_NODE, f"there is no broker {body.node_id}")
    held = [partition for _, partition in image.partitions_of_node(body.node_id)]
    reply = pb.ExecuteResponse()
    reply.decommission_broker.replica_count = len(held)
    if node.decommissioning != body.cancel:  # already in the requested state
        return Decision(reply)
    if not body.cancel:
        left = sum(node.takes_replicas for node in image.nodes.values()) - 1
        factor = max((len(partition.target) for partition in held), default=0)
        if factor > left:
            raise ServiceError(
                Reason.INVALID_REPLICATION_FACTOR,
                f"broker {body.node_id} has partitions with {factor} replicas, but only {left} "
                "other brokers are left",
            )
    command = command_pb.ChangeDecommissioning(
        node_id=body.node_id, decommissioning=not body.cancel
    )
    return Decision(reply, (command_pb.MetadataCommand(change_decommissioning=command),))


def drain_broker(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    """Move leaders and shards away from a node until it registers again."""
    node = image.nodes.get(body.node_id)
    if node is None:
        raise ServiceError(Reason.UNKNOWN_NODE, f"no node is registered with id {body.node_id}")
    reply = pb.ExecuteResponse()
    reply.drain_broker.SetInParent()
    if node.shutting_down:
        return Decision(reply)
    command = command_pb.DrainNode(node_id=node.node_id, node_epoch=node.epoch)
    return Decision(reply, (command_pb.MetadataCommand(drain_node=command),))


def decommissioning(image: Image, defaults: ClusterDefaults, ongoing_max: int) -> Commands:
    """The next reassignments away from brokers that are decommissioned. At most ``ongoing_max``
    partitions of the cluster move at a time."""
    leaving = {node.node_id for node in image.nodes.values() if node.decommissioning}
    if not leaving:
        return ()
    moving, waiting = 0, []
    for name in sorted(image.topic_ids):
        topic = image.topics[image.topic_ids[name]]
        for partition in topic.partitions:
            if not leaving.isdisjoint(partition.target):
                waiting.append((topic, partition))
            # A move to a broker that is down makes no progress, and must not block the others.
            elif any(image.nodes[replica_id].may_lead for replica_id in partition.adding):
                moving += 1
    placer = Placer.of(image)
    commands: list[command_pb.MetadataCommand] = []
    for topic, partition in waiting:
        if moving + len(commands) >= ongoing_max:
            break
        target = _without(image, partition, leaving, placer)
        if target is None:
            continue
        # A partition that cannot move now must not stop the others.
        with suppress(ServiceError):
            commands += _begun(image, topic, partition, target, defaults)
    return tuple(commands)


def _without(
    image: Image, partition: PartitionState, leaving: set[int], placer: Placer
) -> tuple[int, ...] | None:
    """The target with each leaving broker replaced, in the same order. None if there are not enough
    other brokers, or if the partition has to wait for a broker that is down."""
    kept = [replica_id for replica_id in partition.target if replica_id not in leaving]
    count = len(partition.target) - len(kept)
    taken = placer.take(kept, count)
    if sum(image.nodes[replica_id].may_lead for replica_id in taken) < count:
        return None
    fresh = iter(taken)
    return tuple(
        next(fresh) if replica_id in leaving else replica_id for replica_id in partition.target
    )


def _alteration(
    image: Image,
    topic: TopicState,
    partition: PartitionState,
    wanted: Any,
    placer: Placer,
    defaults: ClusterDefaults,
) -> tuple[tuple[int, ...], Commands]:
    """The replicas after the move, and the command that starts it. Raises ServiceError."""
    if not wanted.replica_ids and not wanted.replication_factor:
        after = reassignments.cancelled(partition, image.nodes)
        if after is partition:
            return after.target, ()
        _check_writable(after)
        command = command_pb.CancelReassignment(
            topic_id=topic.topic_id,
            partition=partition.number,
            expected_partition_epoch=partition.partition_epoch,
        )
        return after.target, (command_pb.MetadataCommand(cancel_reassignment=command),)
    target = tuple(wanted.replica_ids)
    if not target:
        target = _with_factor(image, partition, wanted.replication_factor, placer)
    for node_id in target:
        check_takes_replicas(image, node_id, has_one=node_id in partition.replicas)
    return target, _begun(image, topic, partition, target, defaults)


def _with_factor(
    image: Image, partition: PartitionState, factor: int, placer: Placer
) -> tuple[int, ...]:
    racks = {replica_id: image.nodes[replica_id].rack for replica_id in partition.target}
    target = keep_replicas(partition.target, partition.isr, factor, racks)
    target += placer.take(target, factor - len(target))
    if len(target) < factor:
        raise ServiceError(
            Reason.INVALID_REPLICATION_FACTOR,
            f"replication factor {factor} exceeds the number of usable brokers, {len(target)}",
        )
    return tuple(target)


def _begun(
    image: Image,
    topic: TopicState,
    partition: PartitionState,
    target: tuple[int, ...],
    defaults: ClusterDefaults,
) -> Commands:
    """Return the command that starts a reassignment, or no command if the partition already has
    these replicas or is being reassigned to them."""
    if partition.reassignment is not None and target == partition.target:
        return ()
    min_isr = topic_config.min_insync_replicas(topic.configs, defaults.topic_configs, len(target))
    after = reassignments.begun(partition, target, min_isr, image.nodes)
    if after is partition:
        return ()
    _check_writable(after)
    command = command_pb.ReassignPartition(
        topic_id=topic.topic_id,
        partition=partition.number,
        expected_partition_epoch=partition.partition_epoch,
        target_replica_ids=target,
        min_isr=min_isr,
    )
    return (command_pb.MetadataCommand(reassign_partition=command),)


def _check_writable(after: PartitionState) -> None:
    """A partition that was created while brokers were down may need them to reach its
    min.insync.replicas. Raises ServiceError if a change would drop them."""
    min_isr = after.min_isr if after.reassignment is None else after.reassignment.min_isr
    if min_isr > len(after.target):
        raise ServiceError(
            Reason.INVALID_REPLICA_ASSIGNMENT,
            f"replicas {list(after.target)} are too few for min.insync.replicas={min_isr}: "
            "lower that setting first",
        )


def _partition(image: Image, wanted: Any) -> tuple[TopicState, PartitionState]:
    topic = image.topics.get(wanted.topic_id)
    if topic is None:
        raise ServiceError(Reason.UNKNOWN_TOPIC, "no topic has this id")
    partition = image.partition(wanted.topic_id, wanted.partition)
    if partition is None:
        raise ServiceError(
            Reason.UNKNOWN_PARTITION, f"{topic.name} has no partition {wanted.partition}"
        )
    return topic, partition
