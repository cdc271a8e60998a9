"""``apply_entry`` applies one log entry to an image. Nothing else changes the metadata.

Every node must get the same result, so no clock, randomness or configuration is used here. An entry
is atomic: all its commands take effect, or none. A rejection is a result, not an exception.
Three checks come before a command is applied:

- exactly once: a request id that was executed before gets the same response again, and a request of
  an unknown or expired session is rejected, never executed (invariant 1b, request ids);
- one controller: an entry carries the controller epoch in which it was decided, and entries of a
  former controller are rejected (invariant 1a, controller epochs);
- the feature gate: the cluster's metadata version must include the command.
"""

from collections.abc import Callable, Mapping
from typing import Any

from google.protobuf.message import DecodeError
from msgspec import Struct
from msgspec.structs import replace

from millstream_metadata import exact_case
from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import skipped_ms
from millstream_metadata.commands import archive, backups, nodes, partitions, topics
from millstream_metadata.commands.image_builder import ImageBuilder
from millstream_metadata.default_retention import report_of, settings_of
from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, RequestSession
from millstream_metadata.metadata_version import (
    COMMAND_VERSIONS,
    EXACT_CASE_VERSION,
    IDENTITY_VERSION,
    NewerMetadataError,
    check_supported,
)
from millstream_metadata.partitions.possible_losses import aged
from millstream_metadata.security_records import changed
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as controller_pb
from millstream_protocol.v1 import metadata_command_pb2 as pb
from millstream_protocol.v1.clock_pb2 import ClockRecord
from millstream_protocol.v1.schema_record_pb2 import ChangeSchemas

SESSIONS_MAX = 10_000
REPLIES_PER_SESSION_MAX = 16
# These kinds of responses have no version field of their own, only the one of ExecuteResponse.
REPLIES_WITHOUT_VERSION = frozenset({"allocate_producer_id", "altered_partitions"})


class Applied(Struct, frozen=True):
    """What an entry did. A rejected or duplicate entry does not change the image."""

    image: Image
    delta: Delta
    result: pb.MetadataEntryResult


def apply_entry(image: Image, data: bytes) -> Applied:
    """Apply a serialised ``MetadataEntry``. Raises only NewerMetadataError, for a command or a
    metadata version that this software does not support."""
    try:
        entry = pb.MetadataEntry.FromString(data)
        return _apply(image, entry)
    except DecodeError as error:
        refused = ServiceError(Reason.INVALID_REQUEST, f"not a metadata entry: {error}")
    except ServiceError as error:
        refused = error
    result = pb.MetadataEntryResult(
        version=image.version, reason=refused.reason, message=refused.message
    )
    return Applied(image, Delta(image, image), result)


def _apply(image: Image, entry: pb.MetadataEntry) -> Applied:
    request_id = entry.request_id if entry.HasField("request_id") else None
    if request_id is not None:
        known = answered(image, request_id.session_id, request_id.sequence)
        if known is not None:
            result = pb.MetadataEntryResult(version=image.version, reply=known)
            return Applied(image, Delta(image, image), result)
    if not entry.commands:  # it would have an effect without raising the version
        raise ServiceError(Reason.INVALID_REQUEST, "the entry has no commands")
    elected = [
        command for command in entry.commands if command.WhichOneof("kind") == "controller_elected"
    ]
    if elected and len(entry.commands) > 1:
        raise ServiceError(
            Reason.INVALID_REQUEST, "controller_elected must be the only command of its entry"
        )
    if not elected and entry.controller_epoch != image.controller_epoch:
        raise ServiceError(
            Reason.NOT_CONTROLLER,
            f"controller epoch is {image.controller_epoch}, not {entry.controller_epoch}",
        )
    builder = ImageBuilder(image)
    for command in entry.commands:
        builder.version += 1
        _apply_command(builder, command)
    backups.settle(builder)
    reply = _finished_reply(entry.reply, builder)
    if request_id is not None:
        _remember(builder, request_id.session_id, request_id.sequence, reply)
    number = builder.number
    after, delta = builder.build()
    result = pb.MetadataEntryResult(version=after.version, reply=reply, number=number)
    return Applied(after, delta, result)


def answered(image: Image, session_id: int, sequence: int) -> bytes | None:
    """The response that a request got before; None if it was not executed yet.

    Raises ServiceError UNKNOWN_SESSION for a session that is not open, and INVALID_REQUEST for a
    sequence whose response was dropped. Such requests are never executed.
    """
    session = image.sessions.get(session_id)
    if session is None:
        raise ServiceError(
            Reason.UNKNOWN_SESSION, f"request session {session_id} is unknown or expired"
        )
    reply = session.reply(sequence)
    if reply is None and sequence <= session.forgotten_sequence:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"sequence {sequence} is too old: this session accepts only sequences above "
            f"{session.forgotten_sequence}",
        )
    return reply


def _apply_command(builder: ImageBuilder, command: pb.MetadataCommand) -> None:
    kind = command.WhichOneof("kind")
    if kind is None:
        if command.ByteSize():
            raise NewerMetadataError("an unknown metadata command")
        raise ServiceError(Reason.UNSUPPORTED, "the command is empty")
    # A raise is checked against the version that it enables.
    enabled = max(builder.metadata_version, command.raise_metadata_version.version)
    if COMMAND_VERSIONS[kind] > enabled:
        raise ServiceError(
            Reason.UNSUPPORTED,
            f"{kind} needs metadata version {COMMAND_VERSIONS[kind]}, but the cluster is at "
            f"version {builder.metadata_version}",
        )
    _APPLY[kind](builder, getattr(command, kind))


def _raise_metadata_version(builder: ImageBuilder, command: pb.RaiseMetadataVersion) -> None:
    if command.version <= builder.metadata_version:
        raise ServiceError(
            Reason.VERSION_CONFLICT, f"the metadata version is already {builder.metadata_version}"
        )
    if command.expected_next_node_epoch != builder.next_node_epoch:
        raise ServiceError(
            Reason.VERSION_CONFLICT, "a node has registered since the raise was decided"
        )
    check_supported(command.version)
    if builder.metadata_version < EXACT_CASE_VERSION <= command.version:
        builder.catalog = exact_case.migrated(builder.catalog)
    builder.metadata_version = command.version
    if command.is_initial:
        builder.initial_metadata_version = command.version


def _take_producer_id(builder: ImageBuilder, command: pb.TakeProducerId) -> None:
    builder.number = builder.next_producer_id
    builder.next_producer_id += 1


def _open_session(builder: ImageBuilder, command: pb.OpenSession) -> None:
    if builder.session_count() >= SESSIONS_MAX:
        raise ServiceError(Reason.THROTTLED, f"{SESSIONS_MAX} request sessions are open already")
    builder.number = builder.next_session_id
    builder.next_session_id += 1
    builder.put_session(
        RequestSession(builder.number, used_version=builder.version, owner=command.owner)
    )


def _expire_sessions(builder: ImageBuilder, command: pb.ExpireSessions) -> None:
    for idle in command.sessions:
        session = builder.session(idle.session_id)
        if session is not None and session.used_version == idle.used_version:
            builder.drop_session(idle.session_id)


def _change_reassignment_throttle(
    builder: ImageBuilder, command: pb.ChangeReassignmentThrottle
) -> None:
    builder.reassignment_bytes_per_s = command.bytes_per_s


def _change_security(builder: ImageBuilder, command: pb.ChangeSecurity) -> None:
    builder.security = changed(builder.security, command)
    removed = {*command.removed_provider_accounts, *command.removed_provider_users}
    # Entries of lower versions marked no owners, and must replay to the same catalog revision.
    if removed and builder.metadata_version >= IDENTITY_VERSION:
        builder.catalog = builder.catalog.with_provider_owners(removed)


def _change_schemas(builder: ImageBuilder, command: ChangeSchemas) -> None:
    if command.revision != builder.schemas.revision + 1:
        raise ServiceError(Reason.VERSION_CONFLICT, "the schemas have changed since the decision")
    builder.schemas = builder.schemas.changed(command)


def _change_catalog(builder: ImageBuilder, command: pb.ChangeCatalog) -> None:
    if command.revision != builder.catalog.revision + 1:
        raise ServiceError(Reason.VERSION_CONFLICT, "the catalog has changed since the decision")
    builder.catalog = builder.catalog.changed(command)


def _report_retention(builder: ImageBuilder, command: pb.RetentionReport) -> None:
    builder.retention = builder.retention.with_report(command.node_id, report_of(command))
    builder.settle_retention()


def _confirm_retention(builder: ImageBuilder, command: pb.ConfirmRetention) -> None:
    builder.retention = builder.retention.confirmed(settings_of(command.settings))


def _set_clock(builder: ImageBuilder, command: ClockRecord) -> None:
    if command.revision != builder.clock.revision + 1:
        raise ServiceError(Reason.VERSION_CONFLICT, "the cluster's clock has changed meanwhile")
    state = ClockState.of(command)
    shift_ms = skipped_ms(state.jumps) - skipped_ms(builder.clock.jumps)
    elapsed_ms = state.steady_ms - builder.clock.steady_ms
    builder.possible_losses = aged(builder.possible_losses, elapsed_ms)
    builder.clock = state
    builder.catalog = builder.catalog.with_mutes_shifted(shift_ms)


_APPLY: Mapping[str, Callable[[ImageBuilder, Any], None]] = {
    "controller_elected": nodes.apply_controller_elected,
    "register_node": nodes.apply_register_node,
    "set_node_listeners": nodes.apply_set_node_listeners,
    "set_node_log_topics": nodes.apply_set_node_log_topics,
    "fence_node": nodes.apply_fence_node,
    "unfence_node": nodes.apply_unfence_node,
    "drain_node": nodes.apply_drain_node,
    "unregister_node": nodes.apply_unregister_node,
    "take_log_directory_offline": nodes.apply_take_log_directory_offline,
    "add_topic": topics.apply_add_topic,
    "remove_topic": topics.apply_remove_topic,
    "add_partitions": topics.apply_add_partitions,
    "change_topic_configs": topics.apply_change_topic_configs,
    "change_partition": partitions.apply_change_partition,
    "remove_damaged_replica": partitions.apply_remove_damaged_replica,
    "note_recovered_log": partitions.apply_note_recovered_log,
    "elect_leader": partitions.apply_elect_leader,
    "complete_handover": partitions.apply_complete_handover,
    "record_trim": partitions.apply_record_trim,
    "reassign_partition": partitions.apply_reassign_partition,
    "cancel_reassignment": partitions.apply_cancel_reassignment,
    "change_decommissioning": nodes.apply_change_decommissioning,
    "change_reassignment_throttle": _change_reassignment_throttle,
    "take_producer_id": _take_producer_id,
    "open_session": _open_session,
    "expire_sessions": _expire_sessions,
    "raise_metadata_version": _raise_metadata_version,
    "change_security": _change_security,
    "report_retention": _report_retention,
    "confirm_retention": _confirm_retention,
    "set_clock": _set_clock,
    "change_catalog": _change_catalog,
    "change_schemas": _change_schemas,
    "bind_archive": archive.apply_bind_archive,
    "commit_archive_pointers": archive.apply_commit_pointers,
    "forget_deleted_topics": archive.apply_forget_deleted_topics,
    "change_backups": backups.apply_change_backups,
    "attach_sources": backups.apply_attach_sources,
}


def _remember(builder: ImageBuilder, session_id: int, sequence: int, reply: bytes) -> None:
    session = builder.session(session_id)
    if session is None:  # a command of this entry expired it
        raise ServiceError(Reason.UNKNOWN_SESSION, f"request session {session_id} has expired")
    replies = (*session.replies, (sequence, reply))
    forgotten = session.forgotten_sequence
    if len(replies) > REPLIES_PER_SESSION_MAX:
        forgotten = max(forgotten, replies[0][0])
        replies = replies[1:]
    builder.put_session(
        replace(
            session, forgotten_sequence=forgotten, replies=replies, used_version=builder.version
        )
    )


def _finished_reply(data: bytes, builder: ImageBuilder) -> bytes:
    reply = controller_pb.ExecuteResponse.FromString(data)
    reply.version = builder.version
    kind = reply.WhichOneof("kind")
    if kind == "open_request_session":
        reply.open_request_session.session_id = builder.number
    elif kind == "allocate_producer_id":
        reply.allocate_producer_id.producer_id = builder.number
    if kind is not None and kind not in REPLIES_WITHOUT_VERSION:
        getattr(reply, kind).version = builder.version
    return reply.SerializeToString()


def encode_entry(
    commands: list[pb.MetadataCommand],
    *,
    controller_epoch: int,
    request_id: Any = None,
    reply: bytes = b"",
) -> bytes:
    """A serialised ``MetadataEntry``; ``request_id`` is a ``millstream.v1.RequestId`` or None."""
    entry = pb.MetadataEntry(controller_epoch=controller_epoch, commands=commands, reply=reply)
    if request_id is not None:
        entry.request_id.CopyFrom(request_id)
    return entry.SerializeToString()
