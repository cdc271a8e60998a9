"""Applies the commands about topics, for ``apply_entry``."""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from millstream_metadata.commands.image_builder import ImageBuilder
from millstream_metadata.image import (
    FLUSH_FSYNC,
    FLUSH_PAGE_CACHE,
    OFFSETS_TOPIC,
    PartitionState,
    ShardLease,
    TopicState,
)
from millstream_metadata.metadata_version import BACKUP_VERSION
from millstream_metadata.partitions import elections
from millstream_metadata.topics import tiering
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import metadata_command_pb2 as pb

_ID_BYTES = 16


def apply_add_topic(builder: ImageBuilder, command: pb.AddTopic) -> None:
    """Add a topic with its partitions, each led by its first replica."""
    check_topic_name(command.name)
    if len(command.topic_id) != _ID_BYTES:
        raise ServiceError(Reason.INVALID_REQUEST, "topic_id is not 16 bytes long")
    if builder.has_name(command.name):
        raise ServiceError(Reason.TOPIC_ALREADY_EXISTS, f"topic {command.name} exists already")
    if builder.topic(command.topic_id) is not None:
        raise ServiceError(Reason.VERSION_CONFLICT, "the topic id is taken")
    is_offsets_topic = command.name == OFFSETS_TOPIC
    if is_offsets_topic and not command.internal:
        raise ServiceError(Reason.INTERNAL_TOPIC, f"{OFFSETS_TOPIC} is an internal topic")
    if not command.assignments:
        raise ServiceError(Reason.INVALID_PARTITION_COUNT, "a topic needs at least one partition")
    _check_settings(command.min_isr, command.flush_mode)
    topic = TopicState(
        name=command.name,
        topic_id=command.topic_id,
        internal=command.internal,
        configs=_stored(builder, dict(command.configs)),
        partitions=(),
    )
    new = _new_partitions(builder, 0, command.assignments, command.min_isr, command.flush_mode)
    builder.put_topic(topic, new)
    if is_offsets_topic:
        _add_shards(builder, len(new))


def apply_remove_topic(builder: ImageBuilder, command: pb.RemoveTopic) -> None:
    """Remove a topic. The brokers then set its data aside, and delete its archived objects."""
    topic = _own_topic(builder, command.topic_id)
    count = len(builder.partitions(topic.topic_id))
    if builder.base.metadata_version >= BACKUP_VERSION:
        builder.backups = builder.backups.with_former_topic(topic.topic_id, topic.name, count)
    if tiering.was_ever_tiered(topic.configs):
        builder.archive = builder.archive.without_topic(topic.topic_id, topic.name, count)
    builder.remove_topic(topic)


def apply_add_partitions(builder: ImageBuilder, command: pb.AddPartitions) -> None:
    """Add partitions to a topic; their numbers follow the existing ones."""
    topic = _own_topic(builder, command.topic_id)
    known = list(builder.partitions(topic.topic_id))
    if len(known) != command.expected_partition_count:
        raise ServiceError(
            Reason.VERSION_CONFLICT,
            f"{topic.name} has {len(known)} partitions, not {command.expected_partition_count}",
        )
    _check_settings(command.min_isr, command.flush_mode)
    new = _new_partitions(
        builder, len(known), command.assignments, command.min_isr, command.flush_mode
    )
    builder.put_topic(topic, known + new)


def apply_change_topic_configs(builder: ImageBuilder, command: pb.ChangeTopicConfigs) -> None:
    """Set and unset topic settings. Settings that are also partition state increment the partition
    epochs (invariant 1, partition changes)."""
    topic = builder.topic(command.topic_id)
    if topic is None:
        raise ServiceError(Reason.UNKNOWN_TOPIC, "no topic has this id")
    _check_settings(command.min_isr, command.flush_mode)
    configs = {key: value for key, value in topic.configs.items() if key not in command.unset}
    configs.update(command.set)
    # The first pointer may have been committed since the decision.
    if builder.archive.has_segments(topic.topic_id, len(topic.partitions)):
        tiering.check_keeps_archive(topic.configs, configs)
    builder.put_topic(replace(topic, configs=_stored(builder, configs)))
    exceptions = {override.partition: override for override in command.exceptions}
    for override in command.exceptions:
        _check_settings(override.min_isr, command.flush_mode)
    for partition in list(builder.partitions(topic.topic_id)):
        exception = exceptions.get(partition.number)
        changed = elections.with_settings(
            partition,
            command.min_isr if exception is None else exception.min_isr,
            command.flush_mode,
            builder.next_node_epoch - 1,
            target_min_isr=0 if exception is None else exception.target_min_isr,
        )
        if changed is not partition:
            builder.put_partition(topic.topic_id, changed)


def _stored(builder: ImageBuilder, configs: Mapping[str, str]) -> Mapping[str, str]:
    return tiering.marked(configs) if builder.archive.archive_id else configs


def _own_topic(builder: ImageBuilder, topic_id: bytes) -> TopicState:
    topic = builder.topic(topic_id)
    if topic is None:
        raise ServiceError(Reason.UNKNOWN_TOPIC, "no topic has this id")
    if topic.internal:
        raise ServiceError(Reason.INTERNAL_TOPIC, f"{topic.name} is an internal topic")
    return topic


def _new_partitions(
    builder: ImageBuilder,
    first: int,
    assignments: Iterable[pb.ReplicaAssignment],
    min_isr: int,
    flush_mode: str,
) -> list[PartitionState]:
    partitions = []
    for number, assignment in enumerate(assignments, first):
        replicas = tuple(assignment.replica_ids)
        if not replicas or len(set(replicas)) != len(replicas):
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the replica list {list(replicas)} is empty or has duplicates",
            )
        for node_id in replicas:
            node = builder.nodes.get(node_id)
            if node is None or not node.may_lead:
                raise ServiceError(
                    Reason.VERSION_CONFLICT, f"node {node_id} cannot take partitions now"
                )
        partitions.append(
            PartitionState(
                number=number,
                leader_id=replicas[0],
                leader_epoch=0,
                partition_epoch=0,
                replicas=replicas,
                isr=replicas,
                min_isr=min_isr,
                flush_mode=flush_mode,
            )
        )
    return partitions


def _check_settings(min_isr: int, flush_mode: str) -> None:
    if min_isr < 1 or flush_mode not in (FLUSH_FSYNC, FLUSH_PAGE_CACHE):
        raise ServiceError(
            Reason.INVALID_CONFIG, f"invalid min_isr {min_isr} or flush mode {flush_mode!r}"
        )


def _add_shards(builder: ImageBuilder, count: int) -> None:
    builder.shards = tuple(
        ShardLease(
            shard=shard,
            owner_id=None,
            shard_epoch=0,
            producer_id=builder.next_producer_id + shard,
        )
        for shard in range(count)
    )
    builder.next_producer_id += count
    builder.lease_shards()
