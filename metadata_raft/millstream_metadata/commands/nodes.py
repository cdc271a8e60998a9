"""Applies the commands about controllers, brokers and coordinators, for ``apply_entry``."""

from msgspec.structs import replace

from millstream_metadata.commands.image_builder import ImageBuilder
from millstream_metadata.image import NodeState
from millstream_metadata.image_codec import listeners_of
from millstream_metadata.metadata_version import FIRST_VERSION
from millstream_metadata.partitions import elections
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb

NODES_MAX = 1000
_ROLES = frozenset({"broker", "metadata", "coordinator"})
_ID_BYTES = 16


def apply_controller_elected(builder: ImageBuilder, command: pb.ControllerElected) -> None:
    """Start the next controller epoch (invariant 1a, controller epochs)."""
    if not command.node_id or not command.cluster_id:
        raise ServiceError(Reason.INVALID_REQUEST, "a controller needs a node id and a cluster id")
    if command.expected_epoch != builder.controller_epoch:
        raise ServiceError(
            Reason.VERSION_CONFLICT,
            f"controller epoch is {builder.controller_epoch}, not {command.expected_epoch}",
        )
    if builder.cluster_id and builder.cluster_id != command.cluster_id:
        raise ServiceError(
            Reason.CLUSTER_MISMATCH, f"this is the metadata of cluster {builder.cluster_id}"
        )
    builder.cluster_id = command.cluster_id
    builder.controller_id = command.node_id
    builder.controller_epoch += 1
    builder.number = builder.controller_epoch


def apply_register_node(builder: ImageBuilder, command: pb.RegisterNode) -> None:
    """Add or replace a registration, and update the node's partitions (invariant 7, unclean
    restarts). Fails while another incarnation of the node has a session."""
    _check_registration(command)
    if (command.supported_metadata_version or FIRST_VERSION) < builder.metadata_version:
        raise ServiceError(
            Reason.VERSION_CONFLICT,
            "the metadata version was raised after the registration was decided",
        )
    before = builder.nodes.get(command.node_id)
    if before is not None and before.incarnation_id == command.incarnation_id:
        builder.number = before.epoch
        return
    if before is not None and not before.fenced:
        raise ServiceError(
            Reason.NODE_ID_IN_USE,
            f"node {command.node_id} at {before.address} still has a session",
        )
    if before is None and len(builder.nodes) >= NODES_MAX:
        raise ServiceError(
            Reason.THROTTLED, f"{NODES_MAX} nodes are registered already, which is the limit"
        )
    same_directory = before is not None and before.directory_id == command.directory_id
    after = NodeState(
        node_id=command.node_id,
        epoch=builder.next_node_epoch,
        incarnation_id=command.incarnation_id,
        roles=frozenset(command.roles),
        host=command.host,
        port=command.port,
        kafka_host=command.kafka_host,
        kafka_port=command.kafka_port,
        rack=command.rack,
        version=command.version,
        directory_id=command.directory_id,
        fenced=True,
        clean_shutdown=command.clean_shutdown,
        served_epoch=before.served_epoch if before is not None and same_directory else 0,
        registered_version=builder.version,
        session_timeout_ms=command.session_timeout_ms,
        decommissioning=before is not None and before.decommissioning,
    )
    builder.next_node_epoch += 1
    builder.number = after.epoch
    builder.put_node(after)
    if before is not None:
        replaced = before
        if same_directory:
            _remove_truncated_replicas(builder, command)
        builder.change_partitions_of(
            after.node_id,
            lambda partition: elections.after_registration(
                partition, replaced, after, command.previous_epoch, builder.nodes
            ),
        )
    builder.lease_shards()


def _remove_truncated_replicas(builder: ImageBuilder, command: pb.RegisterNode) -> None:
    # Records that recovery truncated may have been acknowledged, so the replica leaves the ISR and
    # the ELR whatever else the registration proves (invariant 7, unclean restarts).
    for log in command.cut_logs:
        partitions = builder.partitions(log.topic_id)
        if log.partition < len(partitions):
            partition = partitions[log.partition]
            changed = elections.after_unclean_restart(partition, command.node_id, builder.nodes)
            if changed is not partition:
                builder.put_partition(log.topic_id, changed)


def apply_set_node_listeners(builder: ImageBuilder, command: pb.SetNodeListeners) -> None:
    """Store the named listeners of the incarnation that is registered."""
    node = _incarnation(builder, command.node_id, command.incarnation_id)
    builder.put_node(replace(node, listeners=listeners_of(command.listeners)))


def apply_set_node_log_topics(builder: ImageBuilder, command: pb.SetNodeLogTopics) -> None:
    """Store the log topics of the incarnation that is registered."""
    node = _incarnation(builder, command.node_id, command.incarnation_id)
    builder.put_node(replace(node, log_topics=tuple(command.log_topics)))


def _incarnation(builder: ImageBuilder, node_id: int, incarnation_id: bytes) -> NodeState:
    node = builder.nodes.get(node_id)
    if node is None or node.incarnation_id != incarnation_id:
        raise ServiceError(Reason.STALE_NODE_EPOCH, f"node {node_id} registered again or is gone")
    return node


def apply_fence_node(builder: ImageBuilder, command: pb.FenceNode) -> None:
    """End a node's session. The same command elects other leaders and moves its shards
    (invariant 3, node sessions)."""
    node = _in_session(builder, command)
    builder.put_node(replace(node, fenced=True, registered_version=builder.version))
    builder.change_partitions_of(
        node.node_id,
        lambda partition: elections.without_replica(partition, node.node_id, builder.nodes),
    )
    builder.lease_shards()


def apply_unfence_node(builder: ImageBuilder, command: pb.UnfenceNode) -> None:
    """Let a registered node lead and coordinate."""
    node = _in_session(builder, command)
    live = replace(node, fenced=False, served_epoch=node.epoch)
    builder.put_node(live)
    if live.may_lead:
        builder.change_partitions_of(
            node.node_id,
            lambda partition: elections.with_live_replica(partition, builder.nodes),
        )
    builder.lease_shards()


def apply_drain_node(builder: ImageBuilder, command: pb.DrainNode) -> None:
    """Move leaders and shards away from a node that is about to stop."""
    node = _registered(builder, command.node_id, command.node_epoch)
    builder.put_node(replace(node, shutting_down=True))
    builder.change_partitions_of(
        node.node_id,
        lambda partition: elections.without_draining_leader(
            partition, node.node_id, builder.nodes, hands_over=builder.hands_over
        ),
    )
    builder.lease_shards()


def apply_unregister_node(builder: ImageBuilder, command: pb.UnregisterNode) -> None:
    """Remove a registration that nothing depends on. Node epochs are counted for the whole cluster,
    so a node that registers again with this id still gets a higher epoch (invariant 3, node
    sessions)."""
    node = builder.nodes.get(command.node_id)
    if node is None or node.epoch != command.node_epoch:
        raise ServiceError(
            Reason.VERSION_CONFLICT, f"node {command.node_id} registered again or is gone"
        )
    if not node.fenced or builder.has_replicas(node.node_id) or builder.owns_shards(node.node_id):
        raise ServiceError(Reason.VERSION_CONFLICT, f"node {command.node_id} is in use again")
    builder.remove_node(node)
    builder.settle_retention()


def apply_change_decommissioning(builder: ImageBuilder, command: pb.ChangeDecommissioning) -> None:
    """Mark a broker whose replicas are to be moved away, or remove the mark."""
    node = builder.nodes.get(command.node_id)
    if node is None or "broker" not in node.roles:
        raise ServiceError(Reason.UNKNOWN_NODE, f"there is no broker {command.node_id}")
    builder.put_node(replace(node, decommissioning=command.decommissioning))


def apply_take_log_directory_offline(
    builder: ImageBuilder, command: pb.TakeLogDirectoryOffline
) -> None:
    """Move leadership away from a node whose disk failed, and remove the node from every ISR and
    ELR (invariant 6, eligible replicas)."""
    node = _registered(builder, command.node_id, command.node_epoch)
    builder.put_node(replace(node, log_dir_offline=True))
    builder.change_partitions_of(
        node.node_id,
        lambda partition: elections.without_damaged_replica(
            partition, node.node_id, builder.nodes, directory_kept=True
        ),
    )


def _registered(builder: ImageBuilder, node_id: int, node_epoch: int) -> NodeState:
    node = builder.nodes.get(node_id)
    if node is None or node.epoch != node_epoch:
        known = "not registered" if node is None else f"registered with epoch {node.epoch}"
        raise ServiceError(Reason.STALE_NODE_EPOCH, f"node {node_id} is {known}, not {node_epoch}")
    return node


def _in_session(builder: ImageBuilder, command: pb.FenceNode | pb.UnfenceNode) -> NodeState:
    """The node, if it is still in the session that the command was decided for. Raises ServiceError
    if that session has ended: the node may be in a new one, with its own timeout."""
    node = _registered(builder, command.node_id, command.node_epoch)
    if command.registered_version != node.registered_version:
        raise ServiceError(
            Reason.VERSION_CONFLICT, f"this session of node {node.node_id} has already ended"
        )
    return node


def _check_registration(command: pb.RegisterNode) -> None:
    if not command.node_id:
        raise ServiceError(Reason.INVALID_REQUEST, "node_id is zero")
    if len(command.incarnation_id) != _ID_BYTES:
        raise ServiceError(Reason.INVALID_REQUEST, "incarnation_id is not 16 bytes long")
    if len(command.directory_id) not in (0, _ID_BYTES):
        raise ServiceError(
            Reason.INVALID_REQUEST, "directory_id is neither empty nor 16 bytes long"
        )
    roles = set(command.roles)
    if not roles or not roles <= _ROLES:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"roles {sorted(roles)} are not among {sorted(_ROLES)}"
        )
    if "broker" in roles and not command.directory_id:
        raise ServiceError(Reason.INVALID_REQUEST, "a broker needs a directory_id")
