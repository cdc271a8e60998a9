"""Encodes and decodes images, for snapshots on disk and for the start of every watch.

A snapshot is one ``ImageSnapshot`` message. The image keeps each topic in serialised form, and each
topic its partitions, so that writing a snapshot only joins bytes. This works because repeated
fields may be anywhere in a Protobuf message.
"""

from collections.abc import Iterable
from typing import Any

from google.protobuf.message import DecodeError
from msgspec.structs import asdict, force_setattr, replace

from millstream.shared.varints import encode_varint
from millstream_metadata.archive import ArchiveState
from millstream_metadata.backup_state import BackupState
from millstream_metadata.catalog import Catalog
from millstream_metadata.clock.state import ClockState
from millstream_metadata.default_retention import (
    DefaultRetention,
    report_of,
    report_record,
    setting_records,
    settings_of,
)
from millstream_metadata.image import (
    FLUSH_FSYNC,
    FLUSH_PAGE_CACHE,
    Handover,
    Image,
    NamedListener,
    NodeState,
    PartitionState,
    Reassignment,
    RecoveredLog,
    RequestSession,
    ShardLease,
    TopicState,
    Trim,
    shape_of,
)
from millstream_metadata.metadata_version import FIRST_VERSION, check_supported
from millstream_metadata.schemas import SchemaRegistry
from millstream_metadata.security_records import changed, snapshot_of
from millstream_metadata.security_state import SecurityState
from millstream_protocol.v1 import metadata_command_pb2 as pb

# Starts every snapshot above metadata version 1. No Protobuf message starts with a zero byte.
_MARKER = b"\0"
# Tags of length-delimited fields: field number << 3 | 2.
_SNAPSHOT_TOPIC = bytes([12 << 3 | 2])
_SNAPSHOT_SCHEMAS = bytes([(24 << 3 | 2) & 127 | 128, 24 >> 4])
_TOPIC_PARTITION = bytes([5 << 3 | 2])
# Tag of a number: field number << 3.
_RECORD_NUMBER = bytes([1 << 3])


class CorruptImageError(ValueError):
    """The bytes are not a snapshot, or its content is inconsistent."""


def encode_image(image: Image) -> bytes:
    """The image as a serialised ``ImageSnapshot``; equal images give equal bytes."""
    head = pb.ImageSnapshot(
        version=image.version,
        cluster_id=image.cluster_id,
        metadata_version=image.metadata_version,
        initial_metadata_version=image.initial_metadata_version,
        controller_id=image.controller_id,
        controller_epoch=image.controller_epoch,
        next_node_epoch=image.next_node_epoch,
        next_producer_id=image.next_producer_id,
        next_session_id=image.next_session_id,
        nodes=[_node_record(image.nodes[node_id]) for node_id in sorted(image.nodes)],
        shards=[_shard_record(lease) for lease in image.shards],
        sessions=[_session_record(image.sessions[key]) for key in sorted(image.sessions)],
        reassignment_bytes_per_s=image.reassignment_bytes_per_s,
        security=None if image.security == SecurityState() else snapshot_of(image.security),
        remembered_retention=setting_records(image.retention.remembered),
        retention_reports=[
            report_record(*item) for item in sorted(image.retention.reports.items())
        ],
        catalog=image.catalog.snapshot() if image.catalog.revision else None,
        archive=image.archive.record() if image.archive.archive_id else None,
        backups=None if image.backups == BackupState() else image.backups.record(),
        clock=None if image.clock == ClockState() else image.clock.record(),
        possible_losses=[
            pb.PossibleLossRecord(topic_id=topic_id, partition=number, age_ms=age_ms)
            for (topic_id, number), age_ms in sorted(image.possible_losses.items())
        ],
    )
    marker = _MARKER if image.metadata_version > FIRST_VERSION else b""
    pieces = [marker, head.SerializeToString(deterministic=True)]
    if image.schemas.revision:
        _append_field(pieces, _SNAPSHOT_SCHEMAS, image.schemas.encoded)
    for topic_id in sorted(image.topics):
        _append_field(pieces, _SNAPSHOT_TOPIC, image.topics[topic_id].encoded)
    return b"".join(pieces)


def decode_image(data: bytes) -> Image:
    """The image of ``encode_image``. Raises CorruptImageError or NewerMetadataError."""
    try:
        snapshot = pb.ImageSnapshot.FromString(data.removeprefix(_MARKER))
        schemas = SchemaRegistry.decode(snapshot.schemas)
    except DecodeError as error:
        raise CorruptImageError(f"not a metadata snapshot: {error}") from None
    check_supported(snapshot.metadata_version)
    shapes: dict[bytes, tuple[Any, ...]] = {}
    topics = {record.topic_id: _topic_of(record, shapes) for record in snapshot.topics}
    image = Image(
        version=snapshot.version,
        cluster_id=snapshot.cluster_id,
        metadata_version=snapshot.metadata_version,
        initial_metadata_version=snapshot.initial_metadata_version,
        controller_id=snapshot.controller_id,
        controller_epoch=snapshot.controller_epoch,
        next_node_epoch=snapshot.next_node_epoch,
        next_producer_id=snapshot.next_producer_id,
        next_session_id=snapshot.next_session_id,
        nodes={record.node_id: _node_of(record) for record in snapshot.nodes},
        topics=topics,
        topic_ids={topic.name: topic_id for topic_id, topic in topics.items()},
        shards=tuple(_lease_of(number, record) for number, record in enumerate(snapshot.shards)),
        sessions={record.session_id: _session_of(record) for record in snapshot.sessions},
        reassignment_bytes_per_s=snapshot.reassignment_bytes_per_s,
        security=changed(SecurityState(), snapshot.security),
        retention=DefaultRetention(
            settings_of(snapshot.remembered_retention),
            {record.node_id: report_of(record) for record in snapshot.retention_reports},
        ),
        catalog=Catalog().changed(snapshot.catalog),
        schemas=schemas,
        archive=ArchiveState.of(snapshot.archive),
        backups=BackupState.of(snapshot.backups),
        clock=ClockState.of(snapshot.clock),
        possible_losses={
            (loss.topic_id, loss.partition): loss.age_ms for loss in snapshot.possible_losses
        },
    )
    if len(image.topics) != len(snapshot.topics) or len(image.topic_ids) != len(image.topics):
        raise CorruptImageError("two topics have the same id or name")
    return image


def encode_partition(partition: PartitionState) -> bytes:
    """The partition as a field of a serialised ``TopicRecord``."""
    return _partition_field(_numbered(partition.number, _encode_shape(partition)))


def seal_partitions(partitions: Iterable[PartitionState]) -> None:
    """Set the serialised form of partitions, which every partition in an image has. The partitions
    must not be in use elsewhere yet, because they are changed in place. When a node is fenced,
    copying thousands of partitions would double the time spent on the Raft thread."""
    encoded_shapes: dict[tuple[Any, ...], bytes] = {}
    for partition in partitions:
        shape = shape_of(partition)
        encoded = encoded_shapes.get(shape)
        if encoded is None:
            encoded = encoded_shapes[shape] = _encode_shape(partition)
        record = _numbered(partition.number, encoded)
        force_setattr(partition, "encoded", _partition_field(record))


def sealed_topic(topic: TopicState) -> TopicState:
    """The topic with its serialised form, joined from those of its partitions."""
    head = pb.TopicRecord(
        name=topic.name,
        topic_id=topic.topic_id,
        internal=topic.internal,
        configs=[
            pb.ConfigRecord(key=key, value=topic.configs[key]) for key in sorted(topic.configs)
        ],
    )
    pieces = [head.SerializeToString(), *[partition.encoded for partition in topic.partitions]]
    return replace(topic, encoded=b"".join(pieces))


def _encode_shape(partition: PartitionState) -> bytes:
    # Without the number: Protobuf writes it first, so ``_numbered`` can add it.
    reassignment = partition.reassignment
    return pb.PartitionRecord(
        leader_id=partition.leader_id or 0,
        leader_epoch=partition.leader_epoch,
        partition_epoch=partition.partition_epoch,
        replica_ids=partition.replicas,
        in_sync_replica_ids=partition.isr,
        eligible_leader_replica_ids=partition.elr,
        last_known_eligible_leader_ids=partition.last_known_elr,
        min_isr=partition.min_isr,
        page_cache=partition.flush_mode == FLUSH_PAGE_CACHE,
        fsync_after_node_epoch=partition.fsync_after_node_epoch,
        recovering=partition.recovering,
        recovered_logs=[
            pb.RecoveredLogRecord(
                node_id=log.node_id,
                last_epoch=log.last_epoch,
                synced_end_offset=log.synced_end_offset,
            )
            for log in partition.recovered_logs
        ],
        damaged_replica_ids=partition.damaged,
        adding_replica_ids=reassignment.added if reassignment is not None else (),
        target_replica_ids=reassignment.target if reassignment is not None else (),
        target_min_isr=reassignment.min_isr if reassignment is not None else 0,
        possible_loss=partition.possible_loss,
        handover_successor_id=(partition.handover.successor_id or 0)
        if partition.handover
        else None,
        trims=[pb.TrimRecord(**asdict(trim)) for trim in partition.trims],
    ).SerializeToString()


def _numbered(number: int, encoded_shape: bytes) -> bytes:
    if number == 0:  # Protobuf leaves out zeros
        return encoded_shape
    return _RECORD_NUMBER + encode_varint(number) + encoded_shape


def _partition_field(record: bytes) -> bytes:
    return _TOPIC_PARTITION + encode_varint(len(record)) + record


def _append_field(pieces: list[bytes], tag: bytes, value: bytes) -> None:
    pieces += (tag, encode_varint(len(value)), value)


def _topic_of(record: pb.TopicRecord, shapes: dict[bytes, tuple[Any, ...]]) -> TopicState:
    partitions = tuple([_partition_of(partition, shapes) for partition in record.partitions])
    if any(partition.number != number for number, partition in enumerate(partitions)):
        raise CorruptImageError(f"the partitions of {record.name!r} are not numbered from 0")
    return sealed_topic(
        TopicState(
            name=record.name,
            topic_id=record.topic_id,
            internal=record.internal,
            configs={config.key: config.value for config in record.configs},
            partitions=partitions,
        )
    )


def _partition_of(
    record: pb.PartitionRecord, shapes: dict[bytes, tuple[Any, ...]]
) -> PartitionState:
    number = record.number
    encoded = record.SerializeToString()
    # The bytes after the number are the serialised shape. Reading every field of thousands of
    # records would block a voter that gets a snapshot for as long as an election timeout.
    encoded_shape = encoded[len(_numbered(number, b"")) :]
    shape = shapes.get(encoded_shape)
    if shape is None:
        shape = shapes[encoded_shape] = shape_of(_read_partition(record))
    partition = PartitionState(number, *shape)
    force_setattr(partition, "encoded", _partition_field(encoded))
    return partition


def _read_partition(record: pb.PartitionRecord) -> PartitionState:
    return PartitionState(
        number=record.number,
        leader_id=record.leader_id or None,
        leader_epoch=record.leader_epoch,
        partition_epoch=record.partition_epoch,
        replicas=tuple(record.replica_ids),
        isr=tuple(record.in_sync_replica_ids),
        elr=tuple(record.eligible_leader_replica_ids),
        last_known_elr=tuple(record.last_known_eligible_leader_ids),
        min_isr=record.min_isr,
        flush_mode=FLUSH_PAGE_CACHE if record.page_cache else FLUSH_FSYNC,
        fsync_after_node_epoch=record.fsync_after_node_epoch,
        recovering=record.recovering,
        recovered_logs=tuple(
            RecoveredLog(log.last_epoch, log.synced_end_offset, log.node_id)
            for log in record.recovered_logs
        ),
        damaged=tuple(record.damaged_replica_ids),
        reassignment=_read_reassignment(record),
        possible_loss=record.possible_loss,
        handover=_read_handover(record),
        trims=tuple([Trim(trim.leader_epoch, trim.start_offset) for trim in record.trims]),
    )


def _read_handover(record: pb.PartitionRecord) -> Handover | None:
    if not record.HasField("handover_successor_id"):
        return None
    return Handover(record.handover_successor_id or None)


def _read_reassignment(record: pb.PartitionRecord) -> Reassignment | None:
    if not record.target_replica_ids:
        return None
    return Reassignment(
        target=tuple(record.target_replica_ids),
        added=tuple(record.adding_replica_ids),
        min_isr=record.target_min_isr,
    )


def _node_record(node: NodeState) -> pb.NodeRecord:
    return pb.NodeRecord(
        node_id=node.node_id,
        epoch=node.epoch,
        incarnation_id=node.incarnation_id,
        roles=sorted(node.roles),
        host=node.host,
        port=node.port,
        kafka_host=node.kafka_host,
        kafka_port=node.kafka_port,
        rack=node.rack,
        version=node.version,
        directory_id=node.directory_id,
        fenced=node.fenced,
        shutting_down=node.shutting_down,
        log_dir_offline=node.log_dir_offline,
        clean_shutdown=node.clean_shutdown,
        served_epoch=node.served_epoch,
        registered_version=node.registered_version,
        session_timeout_ms=node.session_timeout_ms,
        decommissioning=node.decommissioning,
        listeners=listener_records(node.listeners),
        log_topics=node.log_topics,
    )


def _node_of(record: pb.NodeRecord) -> NodeState:
    return NodeState(
        node_id=record.node_id,
        epoch=record.epoch,
        incarnation_id=record.incarnation_id,
        roles=frozenset(record.roles),
        host=record.host,
        port=record.port,
        kafka_host=record.kafka_host,
        kafka_port=record.kafka_port,
        rack=record.rack,
        version=record.version,
        directory_id=record.directory_id,
        fenced=record.fenced,
        shutting_down=record.shutting_down,
        log_dir_offline=record.log_dir_offline,
        clean_shutdown=record.clean_shutdown,
        served_epoch=record.served_epoch,
        registered_version=record.registered_version,
        session_timeout_ms=record.session_timeout_ms,
        decommissioning=record.decommissioning,
        listeners=listeners_of(record.listeners),
        log_topics=tuple(record.log_topics),
    )


def listener_records(listeners: Iterable[NamedListener]) -> list[pb.ListenerRecord]:
    """The named listeners of a node as messages."""
    return [pb.ListenerRecord(**asdict(listener)) for listener in listeners]


def listeners_of(records: Iterable[pb.ListenerRecord]) -> tuple[NamedListener, ...]:
    """The inverse of ``listener_records``."""
    return tuple(
        NamedListener(
            listener.name, listener.host, listener.port, listener.kafka_host, listener.kafka_port
        )
        for listener in records
    )


def _shard_record(lease: ShardLease) -> pb.ShardRecord:
    return pb.ShardRecord(
        owner_id=lease.owner_id or 0, shard_epoch=lease.shard_epoch, producer_id=lease.producer_id
    )


def _lease_of(number: int, record: pb.ShardRecord) -> ShardLease:
    return ShardLease(
        shard=number,
        owner_id=record.owner_id or None,
        shard_epoch=record.shard_epoch,
        producer_id=record.producer_id,
    )


def _session_record(session: RequestSession) -> pb.SessionRecord:
    return pb.SessionRecord(
        session_id=session.session_id,
        forgotten_sequence=session.forgotten_sequence,
        used_version=session.used_version,
        owner=session.owner,
        replies=[
            pb.ReplyRecord(sequence=sequence, reply=reply) for sequence, reply in session.replies
        ],
    )


def _session_of(record: pb.SessionRecord) -> RequestSession:
    return RequestSession(
        session_id=record.session_id,
        forgotten_sequence=record.forgotten_sequence,
        replies=tuple((reply.sequence, reply.reply) for reply in record.replies),
        used_version=record.used_version,
        owner=record.owner,
    )


def image_chunks(data: bytes, chunk_bytes_max: int) -> Iterable[bytes]:
    """Split a serialised image into pieces of at most ``chunk_bytes_max``; at least one piece."""
    if not data:
        yield b""
    for start in range(0, len(data), chunk_bytes_max):
        yield data[start : start + chunk_bytes_max]
