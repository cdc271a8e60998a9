"""Decisions about registrations and sessions.

Like ``decide.py``, this module has only pure functions.
"""

from collections.abc import Iterable, Sequence

from millstream_metadata.image import Image, NodeState
from millstream_metadata.metadata_version import FIRST_VERSION
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

Commands = tuple[command_pb.MetadataCommand, ...]

# Maximum number of truncated logs in one registration. It keeps the command far below the size
# limit of an entry.
TRUNCATED_LOGS_MAX = 10_000
# Numbers of ``millstream.v1.NodeRole``.
ROLE_NAMES = {1: "broker", 2: "metadata", 3: "coordinator"}
# These hosts identify no machine, so several nodes may advertise them with the same port.
_UNSPECIFIC_HOSTS = frozenset({"", "0.0.0.0", "::"})


def decide_registration(
    image: Image,
    registration: pb.Registration,
    *,
    predecessor_is_dead: bool,
    session_timeout_ms: int,
    accepted: Iterable[pb.Registration] = (),
) -> Commands:
    """The commands that register a node; none if this incarnation is registered already.

    If another incarnation is still in its session, it is fenced first if it is known to be dead.
    Otherwise the registration is rejected with NODE_ID_IN_USE (invariant 3, node sessions). The
    same applies if another running node advertises the same address. ``accepted`` has the
    registrations of running nodes that the image may still lack or show as fenced. Raises
    ServiceError.
    """
    if registration.cluster_id != image.cluster_id:
        raise ServiceError(
            Reason.CLUSTER_MISMATCH,
            f"the node belongs to cluster {registration.cluster_id!r}, but this is cluster "
            f"{image.cluster_id!r}: check its data.dir and controller.quorum.voters",
        )
    supported = registration.metadata_versions.supported or FIRST_VERSION
    if supported < image.metadata_version:
        # Every release exits with the message of CLUSTER_MISMATCH, but retries after most reasons.
        raise ServiceError(
            Reason.CLUSTER_MISMATCH,
            f"the cluster is at metadata version {image.metadata_version}, but node "
            f"{registration.node_id} runs a release that supports only version {supported}: "
            "upgrade the node",
        )
    known = image.nodes.get(registration.node_id)
    if known is not None and known.incarnation_id == registration.incarnation_id:
        return ()
    commands = []
    if known is not None and not known.fenced:
        if not predecessor_is_dead:
            raise ServiceError(
                Reason.NODE_ID_IN_USE,
                f"node id {registration.node_id} is in use by the node at "
                f"{known.address} until that node's session ends",
            )
        commands.append(fence(known))
    _check_address(image, registration, accepted)
    # The command has to fit into an entry. If too many logs were truncated, none is named, and the
    # node registers without proof, so that all of its replicas leave the ISR and the ELR.
    lists_all_logs = len(registration.cut_logs) <= TRUNCATED_LOGS_MAX
    commands.append(
        command_pb.MetadataCommand(
            register_node=command_pb.RegisterNode(
                node_id=registration.node_id,
                incarnation_id=registration.incarnation_id,
                roles=sorted(
                    ROLE_NAMES.get(role, f"role {role}") for role in set(registration.roles)
                ),
                host=registration.host,
                port=registration.port,
                kafka_host=registration.kafka_host,
                kafka_port=registration.kafka_port,
                rack=registration.rack,
                version=registration.version,
                directory_id=registration.directory_id,
                previous_epoch=registration.previous_epoch if lists_all_logs else 0,
                clean_shutdown=registration.clean_shutdown and lists_all_logs,
                session_timeout_ms=session_timeout_ms,
                supported_metadata_version=supported,
                cut_logs=[
                    command_pb.PartitionId(topic_id=log.topic_id, partition=log.partition)
                    for log in (registration.cut_logs if lists_all_logs else ())
                ],
            )
        )
    )
    return (
        *commands,
        *decide_listeners(image, registration),
        *decide_log_topics(image, registration),
    )


def _check_address(
    image: Image, registration: pb.Registration, accepted: Iterable[pb.Registration]
) -> None:
    host, port = registration.host.lower(), registration.port
    if host in _UNSPECIFIC_HOSTS or not port:
        return
    running: list[NodeState | pb.Registration] = [*accepted]
    running += (node for node in image.nodes.values() if not node.fenced)
    for other in running:
        is_same = (other.host.lower(), other.port) == (host, port)
        if is_same and other.node_id != registration.node_id:
            address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
            # With this reason, every release retries for a session timeout, and then exits. The
            # address of a dead node is free by then.
            raise ServiceError(
                Reason.NODE_ID_IN_USE,
                f"node {registration.node_id} advertises {address}, but node {other.node_id} is "
                "running with that address: give each node its own advertised.listeners",
            )


def decide_listeners(image: Image, registration: pb.Registration) -> Commands:
    """The command that stores the named listeners of a node, if the image lacks them."""
    if not registration.listeners:
        return ()
    known = image.nodes.get(registration.node_id)
    if known and known.incarnation_id == registration.incarnation_id and known.listeners:
        return ()
    command = command_pb.SetNodeListeners(
        node_id=registration.node_id,
        incarnation_id=registration.incarnation_id,
        listeners=registration.listeners,
    )
    return (command_pb.MetadataCommand(set_node_listeners=command),)


def decide_log_topics(image: Image, registration: pb.Registration) -> Commands:
    """Like ``decide_listeners``, for the log topics of a node."""
    if not registration.log_topics:
        return ()
    known = image.nodes.get(registration.node_id)
    if known and known.incarnation_id == registration.incarnation_id and known.log_topics:
        return ()
    command = command_pb.SetNodeLogTopics(
        node_id=registration.node_id,
        incarnation_id=registration.incarnation_id,
        log_topics=registration.log_topics,
    )
    return (command_pb.MetadataCommand(set_node_log_topics=command),)


def decide_heartbeat(node: NodeState, heartbeat: pb.NodeHeartbeat) -> Commands:
    """The commands that a heartbeat of a registered node leads to; usually none.

    A node is unfenced once it reports that its image has its registration (invariant 3, node
    sessions).
    """
    commands = []
    if heartbeat.HasField("retention"):
        command = command_pb.MetadataCommand(report_retention=heartbeat.retention)
        command.report_retention.node_id = node.node_id
        commands.append(command)
    if heartbeat.log_dir_offline and not node.log_dir_offline:
        commands.append(
            command_pb.MetadataCommand(
                take_log_directory_offline=command_pb.TakeLogDirectoryOffline(
                    node_id=node.node_id, node_epoch=node.epoch
                )
            )
        )
    if heartbeat.shutting_down and not node.shutting_down:
        commands.append(
            command_pb.MetadataCommand(
                drain_node=command_pb.DrainNode(node_id=node.node_id, node_epoch=node.epoch)
            )
        )
    stays = not heartbeat.shutting_down and not node.shutting_down
    if node.fenced and stays and heartbeat.version >= node.registered_version:
        commands.append(
            command_pb.MetadataCommand(
                unfence_node=command_pb.UnfenceNode(
                    node_id=node.node_id,
                    node_epoch=node.epoch,
                    registered_version=node.registered_version,
                )
            )
        )
    return tuple(commands)


def decide_unregistration(image: Image, node_id: int) -> Commands:
    """Remove the registration of a node that will not come back. Raises ServiceError while the node
    has partitions or shards: this deletes nothing, so they must be moved away first."""
    node = image.nodes.get(node_id)
    if node is None:
        raise ServiceError(Reason.UNKNOWN_NODE, f"no node is registered with id {node_id}")
    if not node.fenced:
        raise ServiceError(Reason.NODE_IN_USE, f"node {node_id} still has a session: stop it first")
    count = sum(1 for _ in image.partitions_of_node(node_id))
    if count:
        raise ServiceError(
            Reason.NODE_IN_USE,
            f"node {node_id} holds replicas of {count} partitions: decommission it first",
        )
    shards = image.shards_owned_by(node_id)
    if shards:
        raise ServiceError(Reason.NODE_IN_USE, f"node {node_id} owns {len(shards)} shards")
    return (
        command_pb.MetadataCommand(
            unregister_node=command_pb.UnregisterNode(node_id=node_id, node_epoch=node.epoch)
        ),
    )


def may_stop(image: Image, node: NodeState) -> bool:
    """True if a node that asked to stop leads no partition and owns no shard."""
    return (
        node.shutting_down
        and next(image.partitions_led_by(node.node_id), None) is None
        and not image.shards_owned_by(node.node_id)
    )


def fence(node: NodeState) -> command_pb.MetadataCommand:
    """The command that ends a node's session."""
    return command_pb.MetadataCommand(
        fence_node=command_pb.FenceNode(
            node_id=node.node_id,
            node_epoch=node.epoch,
            registered_version=node.registered_version,
        )
    )


def expire_sessions(image: Image, idle: Sequence[int]) -> Commands:
    """Return the command that expires idle request sessions, or no command if they are all gone
    already."""
    sessions = [
        command_pb.IdleSession(session_id=key, used_version=image.sessions[key].used_version)
        for key in idle
        if key in image.sessions
    ]
    if not sessions:
        return ()
    return (
        command_pb.MetadataCommand(expire_sessions=command_pb.ExpireSessions(sessions=sessions)),
    )
