"""``decide(image, request, ...)`` turns a request into commands.

These functions are pure: random values (a topic id) and the node's configuration (the defaults) are
arguments. A decision changes nothing. Its commands do, once they are committed. They carry the
epochs and versions that the decision was based on, so ``apply_entry`` rejects them if these have
changed.
"""

from collections.abc import Callable, Mapping
from typing import Any

from millstream.v1.metadata_service_pb2 import AcceptClockResponse
from millstream_metadata import adopted_grants, exact_case
from millstream_metadata.backups import check_imported
from millstream_metadata.clock.decisions import accept, next_to_accept
from millstream_metadata.clock.timeline import unexplained_ms
from millstream_metadata.commands.apply import REPLIES_WITHOUT_VERSION, SESSIONS_MAX, answered
from millstream_metadata.commands.backups import apply_change_backups
from millstream_metadata.commands.image_builder import ImageBuilder
from millstream_metadata.decisions import archive, elections, in_sync, reassignments, topics
from millstream_metadata.decisions.decision import ClusterDefaults, Decision
from millstream_metadata.decisions.nodes import decide_unregistration
from millstream_metadata.decisions.queue_registrations import register_queues
from millstream_metadata.decisions.replica_logs import NO_LOGS, ReplicaLogs
from millstream_metadata.decisions.topic_batches import decide_batch
from millstream_metadata.default_retention import setting_records
from millstream_metadata.image import Image
from millstream_metadata.local_names import users_losing_credentials
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

# These limits keep one principal from blocking the others, and all of them from blocking the nodes,
# which need a session to revoke access.
SESSIONS_PER_OWNER_MAX = SESSIONS_MAX // 2
_OWNED_SESSIONS_MAX = SESSIONS_MAX - SESSIONS_MAX // 10


def decide(
    image: Image,
    request: pb.ExecuteRequest,
    *,
    topic_id: bytes,
    defaults: ClusterDefaults,
    logs: ReplicaLogs = NO_LOGS,
) -> Decision:
    """Decide what a request does to an image. ``topic_id`` is a new random id of 16 bytes, used if
    the request creates a topic. ``logs`` is used by unclean elections. Raises ServiceError."""
    kind = request.WhichOneof("kind")
    if kind is None:
        raise ServiceError(Reason.UNSUPPORTED, "this version does not know this kind of request")
    body = getattr(request, kind)
    request_id = request_id_of(request)
    if request_id is not None:
        if not request_id.sequence:
            raise ServiceError(
                Reason.INVALID_REQUEST, "request_id.sequence is zero; it counts from 1"
            )
        known = answered(image, request_id.session_id, request_id.sequence)
        if known is not None:
            return Decision(pb.ExecuteResponse.FromString(known))
    if kind == "elect_leaders":
        decision = elections.elect_leaders(image, body, logs)
    else:
        decision = _DECIDE[kind](image, body, topic_id, defaults)
    if kind != "create_restored_topic" and any(
        command.HasField("add_topic") for command in decision.commands
    ):
        check_imported(image, restores=defaults.restores)
    if not decision.commands:
        decision.reply.version = image.version
        answer = decision.reply.WhichOneof("kind")
        if answer is not None and answer not in REPLIES_WITHOUT_VERSION:
            getattr(decision.reply, answer).version = image.version
        return decision
    return Decision(decision.reply, decision.commands, request_id)


def request_id_of(request: pb.ExecuteRequest) -> Any:
    """The ``millstream.v1.RequestId`` of a request, None if it has none."""
    kind = request.WhichOneof("kind")
    body = getattr(request, kind) if kind is not None else None
    if body is None or "request_id" not in body.DESCRIPTOR.fields_by_name:
        return None
    return body.request_id if body.HasField("request_id") else None


def _open_request_session(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    reply = pb.ExecuteResponse()
    reply.open_request_session.SetInParent()
    command = command_pb.OpenSession(owner=getattr(body, "owner", ""))
    if command.owner:
        owned = sum(session.owner == command.owner for session in image.sessions.values())
        if owned >= SESSIONS_PER_OWNER_MAX or len(image.sessions) >= _OWNED_SESSIONS_MAX:
            raise ServiceError(
                Reason.THROTTLED,
                f"too many request sessions are open, and {command.owner} has {owned} of them",
            )
    return Decision(reply, (command_pb.MetadataCommand(open_session=command),))


def _allocate_producer_id(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if body.transactional_id:
        raise ServiceError(
            Reason.UNSUPPORTED,
            "transactional_id: must be empty; for transactions, call InitTransactions",
        )
    reply = pb.ExecuteResponse()
    reply.allocate_producer_id.producer_epoch = 0
    reply.allocate_producer_id.SetInParent()
    return Decision(
        reply, (command_pb.MetadataCommand(take_producer_id=command_pb.TakeProducerId()),)
    )


def _unregister_node(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    reply = pb.ExecuteResponse()
    reply.unregister_node.SetInParent()
    return Decision(reply, decide_unregistration(image, body.node_id))


def _alter_security(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    adopted_grants.check_version(body.change, image.metadata_version)
    command = command_pb.MetadataCommand(change_security=body.change)
    former_users = users_losing_credentials(image.security, body.change)
    command.change_security.local_names.extend(former_users)
    return Decision(pb.ExecuteResponse(), (command,))


def _alter_catalog(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    if body.change.revision != image.catalog.revision + 1:
        return Decision(pb.ExecuteResponse(stale_catalog=True))
    exact_case.check_version(body.change, image.metadata_version)
    creations = topics.alert_topics(image, topic_id, defaults) if body.change.rules else []
    command = command_pb.MetadataCommand(change_catalog=body.change)
    return Decision(pb.ExecuteResponse(), (*creations, command))


def _change_schemas(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if body.next_id:  # A new id must not precede the ids of a backup.
        check_imported(image, restores=defaults.restores)
    if body.revision != image.schemas.revision + 1:
        return Decision(pb.ExecuteResponse(stale_catalog=True))
    return Decision(pb.ExecuteResponse(), (command_pb.MetadataCommand(change_schemas=body),))


def _confirm_retention(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if not body.settings:
        raise ServiceError(Reason.INVALID_REQUEST, "settings: this field is required")
    if image.retention.confirmed(body.settings) == image.retention:
        return Decision(pb.ExecuteResponse())
    command = command_pb.ConfirmRetention(settings=setting_records(body.settings))
    return Decision(pb.ExecuteResponse(), (command_pb.MetadataCommand(confirm_retention=command),))


def _accept_clock(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    jump_ms = unexplained_ms(next_to_accept(image.clock))
    reply = pb.ExecuteResponse(accept_clock=AcceptClockResponse(jump_ms=jump_ms))
    if body.validate_only or not jump_ms:
        return Decision(reply)
    if body.HasField("expected_jump_ms") and body.expected_jump_ms != jump_ms:
        raise ServiceError(Reason.INVALID_REQUEST, "the clock has jumped again; check it first")
    state = accept(image.clock, keep_ages=body.keep_ages)
    return Decision(reply, (command_pb.MetadataCommand(set_clock=state.record()),))


def _change_backups(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    trial = ImageBuilder(image)
    apply_change_backups(trial, body)
    if trial.backups == image.backups:
        return Decision(pb.ExecuteResponse())
    return Decision(pb.ExecuteResponse(), (command_pb.MetadataCommand(change_backups=body),))


_DECIDE: Mapping[str, Callable[[Image, Any, bytes, ClusterDefaults], Decision]] = {
    "open_request_session": _open_request_session,
    "open_owned_session": _open_request_session,
    "create_topic": topics.create_topic,
    "delete_topic": topics.delete_topic,
    "create_partitions": topics.create_partitions,
    "create_assigned_topic": topics.create_assigned_topic,
    "create_assigned_partitions": topics.create_assigned_partitions,
    "topic_batch": decide_batch,
    "alter_configs": topics.alter_configs,
    "allocate_producer_id": _allocate_producer_id,
    "ensure_offsets_topic": topics.ensure_offsets_topic,
    "ensure_transactions_topic": topics.ensure_transactions_topic,
    "ensure_share_groups_topic": topics.ensure_share_groups_topic,
    "register_queues": register_queues,
    "auto_create_topic": topics.auto_create_topic,
    "unregister_node": _unregister_node,
    "alter_partition_reassignments": reassignments.alter_partition_reassignments,
    "decommission_broker": reassignments.decommission_broker,
    "drain_broker": reassignments.drain_broker,
    "alter_partitions": in_sync.alter_partitions,
    "report_recovered_logs": in_sync.report_recovered_logs,
    "report_damaged_logs": in_sync.report_damaged_logs,
    "report_handovers": in_sync.report_handovers,
    "report_trims": in_sync.report_trims,
    "alter_security": _alter_security,
    "confirm_retention": _confirm_retention,
    "accept_clock": _accept_clock,
    "alter_catalog": _alter_catalog,
    "change_schemas": _change_schemas,
    "bind_archive": archive.bind_archive,
    "commit_archive_pointers": archive.commit_pointers,
    "forget_deleted_topics": archive.forget_deleted_topics,
    "change_backups": _change_backups,
    "ensure_erasures_topic": topics.ensure_erasures_topic,
    "create_restored_topic": topics.create_restored_topic,
}
