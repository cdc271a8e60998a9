"""Decisions on topics and their configuration.

A new partition may have replicas on brokers that are down. AddTopic and AddPartitions reject such a
broker, and that rule cannot change, because stored logs must replay to the same image. So the
partition is created on its available brokers, with the min.insync.replicas of its full replication
factor, and the same entry starts a reassignment that adds the other brokers outside of the ISR. The
reassignment ends when they have caught up.

Like ``decide.py``, this module has only pure functions.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any

from millstream_metadata.decisions.decision import ClusterDefaults, Decision
from millstream_metadata.image import (
    ALERT_HISTORY_TOPIC,
    ALERT_STATE_TOPIC,
    ERASURES_TOPIC,
    FLUSH_FSYNC,
    INTERNAL_TOPICS,
    OFFSETS_TOPIC,
    SHARE_GROUPS_TOPIC,
    TRANSACTIONS_TOPIC,
    Image,
    TopicState,
)
from millstream_metadata.metadata_version import KEY_HASH_VERSION
from millstream_metadata.partitions.placement import (
    ClusterLoad,
    check_takes_replicas,
    place_partitions,
)
from millstream_metadata.partitions.redundancy import automatic_factor
from millstream_metadata.topics import (
    key_hash,
    queue_retention,
    tiering,
    topic_config,
)
from millstream_metadata.topics.stored_configs import (
    ORIGINAL_TIMESTAMP_TYPE,
    REGISTERED_QUEUES,
    as_set,
)
from millstream_metadata.topics.topic_name import check_topic_name
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

# Keep the newest record of each key, as Kafka does for its topic of committed offsets.
OFFSETS_TOPIC_CONFIGS: Mapping[str, str] = MappingProxyType({"cleanup.policy": "compact"})
# The decision about a transaction and its offsets must survive a power failure, whatever the
# cluster's default is.
_SYNCED = {"flush.mode": FLUSH_FSYNC}
# A busy queue rewrites a few keys all the time, and deletes many others, so its log is nearly all
# garbage, which a new coordinator would have to replay. A tombstone need only outlast a replay.
_SHARE_GROUPS_TOPIC_CONFIGS = {
    **OFFSETS_TOPIC_CONFIGS,
    "delete.retention.ms": str(10 * 60_000),
    "min.cleanable.dirty.ratio": "0.2",
    **_SYNCED,
}
_ALERT_TOPIC_CONFIGS = {
    ALERT_STATE_TOPIC: {**OFFSETS_TOPIC_CONFIGS, **_SYNCED},
    ALERT_HISTORY_TOPIC: {
        "cleanup.policy": "delete",
        "retention.ms": str(30 * 86_400_000),
        "retention.bytes": str(256 * 1024 * 1024),
        **_SYNCED,
    },
}
_ERASURES_TOPIC_CONFIGS = {
    "cleanup.policy": "delete",
    "retention.ms": "-1",
    "retention.bytes": "-1",
    **_SYNCED,
}

# The replicas that a client chose for each new partition. None means that they are placed by load
# and rack.
_Chosen = Sequence[command_pb.ReplicaAssignment] | None


def create_topic(
    image: Image,
    body: Any,
    topic_id: bytes,
    defaults: ClusterDefaults,
    chosen: _Chosen = None,
    load: ClusterLoad | None = None,
) -> Decision:
    check_topic_name(body.name)
    _refuse_reserved(body.name)
    if body.name in image.topic_ids:
        raise ServiceError(Reason.TOPIC_ALREADY_EXISTS, f"topic {body.name} exists already")
    command = _addition(
        image,
        body.name,
        topic_id,
        body.partition_count or defaults.partition_count,
        body.replication_factor or default_factor(image, defaults.replication_factor),
        _new_configs(image, body.configs, defaults, is_log_topic=defaults.is_log_topic(body.name)),
        defaults,
        chosen,
        load,
        default_hash=_default_hash(image, defaults),
    )
    reply = pb.ExecuteResponse()
    topic = reply.create_topic.topic
    topic.name, topic.topic_id = body.name, topic_id
    if body.validate_only:
        topic.topic_id = b""
        topic.configs.update(as_set(command.configs))
        topic.key_partitioner = key_hash.partitioner_of(command.configs)
        _plan(image, topic, 0, command.assignments)
        return Decision(reply)
    return Decision(reply, _creation(image, command))


def delete_topic(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    topic = _topic_by_id(image, body.topic_id)
    _refuse_internal(topic, "deleted")
    reply = pb.ExecuteResponse()
    reply.delete_topic.SetInParent()
    command = command_pb.RemoveTopic(topic_id=topic.topic_id)
    return Decision(reply, (command_pb.MetadataCommand(remove_topic=command),))


def create_partitions(
    image: Image,
    body: Any,
    topic_id: bytes,
    defaults: ClusterDefaults,
    chosen: _Chosen = None,
    load: ClusterLoad | None = None,
) -> Decision:
    topic = _topic_by_id(image, body.topic_id)
    _refuse_internal(topic, "grown")
    known = len(topic.partitions)
    if body.partition_count <= known:
        raise ServiceError(
            Reason.INVALID_PARTITION_COUNT,
            f"{topic.name} already has {known} partitions, and their number can only grow",
        )
    load = load or ClusterLoad(image)
    _check_partition_count(load, body.partition_count, known, defaults)
    factor = len(topic.partitions[0].target)
    min_isr, flush_mode = _partition_settings(topic.configs, factor, defaults)
    command = command_pb.AddPartitions(
        topic_id=topic.topic_id,
        expected_partition_count=known,
        assignments=_placed(image, load, body.partition_count - known, factor, topic, chosen),
        min_isr=min_isr,
        flush_mode=flush_mode,
    )
    reply = pb.ExecuteResponse()
    grown = reply.create_partitions.topic
    grown.name, grown.topic_id = topic.name, topic.topic_id
    if body.validate_only:
        _plan(image, grown, known, command.assignments)
        return Decision(reply)
    return Decision(reply, _creation(image, command))


def create_assigned_topic(
    image: Image,
    body: Any,
    topic_id: bytes,
    defaults: ClusterDefaults,
    load: ClusterLoad | None = None,
) -> Decision:
    return create_topic(image, body.request, topic_id, defaults, body.assignments, load)


def create_assigned_partitions(
    image: Image,
    body: Any,
    topic_id: bytes,
    defaults: ClusterDefaults,
    load: ClusterLoad | None = None,
) -> Decision:
    return create_partitions(image, body.request, topic_id, defaults, body.assignments, load)


def alter_configs(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    topic = image.topic(body.topic)
    if topic is None:
        raise ServiceError(Reason.UNKNOWN_TOPIC, f"topic {body.topic!r} does not exist")
    _refuse_internal(topic, "configured")
    configs = topic_config.altered(topic.configs, body.set, body.unset, defaults.topic_configs)
    _check_settings(configs, image.metadata_version)
    if image.archive.has_segments(topic.topic_id, len(topic.partitions)):
        tiering.check_keeps_archive(topic.configs, configs)
    if _has_archive(image, defaults):
        topic_config.check_tiering(topic.configs, configs, defaults.topic_configs)
    command = _config_change(topic, configs, defaults)
    reply = pb.ExecuteResponse()
    reply.alter_configs.SetInParent()
    if body.validate_only or configs == topic.configs:
        return Decision(reply)
    return Decision(reply, (command,))


def _check_settings(stored: Mapping[str, str], metadata_version: int) -> None:
    queue_retention.check_settings(stored)
    key_hash.check_settings(stored, metadata_version)


def _default_hash(image: Image, defaults: ClusterDefaults) -> str:
    """Return the hash of a new topic. Brokers of version 0.7.0 would apply CRC-32 to any topic."""
    is_known = image.metadata_version >= KEY_HASH_VERSION
    return defaults.key_partitioner if is_known else key_hash.CRC32


def _has_archive(image: Image, defaults: ClusterDefaults) -> bool:
    return defaults.has_archive or bool(image.archive.archive_id)


def _new_configs(
    image: Image, requested: Mapping[str, str], defaults: ClusterDefaults, *, is_log_topic: bool
) -> dict[str, str]:
    """Return the settings of a new topic. The default for tiering becomes the topic's own setting,
    so that a later change of log.topics cannot strand archived records."""
    if not _has_archive(image, defaults):
        return dict(requested)
    configs: Mapping[str, str] = topic_config.validate(requested)
    if is_log_topic:
        configs = tiering.tiered_by_default(configs)
    topic_config.check_tiering({}, configs, defaults.topic_configs)
    return dict(configs)


def _config_change(
    topic: TopicState, configs: Mapping[str, str], defaults: ClusterDefaults
) -> command_pb.MetadataCommand:
    factor = len(topic.partitions[0].counted)
    min_isr, flush_mode = _partition_settings(configs, factor, defaults)
    command = command_pb.ChangeTopicConfigs(
        topic_id=topic.topic_id,
        set={key: value for key, value in configs.items() if topic.configs.get(key) != value},
        unset=sorted(topic.configs.keys() - configs.keys()),
        min_isr=min_isr,
        flush_mode=flush_mode,
        exceptions=_min_isr_exceptions(topic, configs, min_isr, defaults),
    )
    return command_pb.MetadataCommand(change_topic_configs=command)


def ensure_offsets_topic(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if OFFSETS_TOPIC in image.topic_ids:
        return Decision(pb.ExecuteResponse())
    count = defaults.offsets_topic_partition_count
    return _internal_topic(image, OFFSETS_TOPIC, topic_id, count, OFFSETS_TOPIC_CONFIGS, defaults)


def ensure_transactions_topic(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if image.transaction_shards:
        return Decision(pb.ExecuteResponse())
    if TRANSACTIONS_TOPIC in image.topic_ids:
        raise _name_in_use("transactions", TRANSACTIONS_TOPIC)
    offsets = _offsets_topic(image)
    count, configs = len(offsets.partitions), {**OFFSETS_TOPIC_CONFIGS, **_SYNCED}
    creation = _internal_topic(image, TRANSACTIONS_TOPIC, topic_id, count, configs, defaults)
    if all(partition.flush_mode == FLUSH_FSYNC for partition in offsets.partitions):
        return creation
    syncing = _config_change(offsets, {**offsets.configs, **_SYNCED}, defaults)
    return Decision(creation.reply, (*creation.commands, syncing))


def ensure_share_groups_topic(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if image.queue_shards:
        return Decision(pb.ExecuteResponse())
    if SHARE_GROUPS_TOPIC in image.topic_ids:
        raise _name_in_use("queues", SHARE_GROUPS_TOPIC)
    count, configs = len(_offsets_topic(image).partitions), _SHARE_GROUPS_TOPIC_CONFIGS
    return _internal_topic(image, SHARE_GROUPS_TOPIC, topic_id, count, configs, defaults)


def _offsets_topic(image: Image) -> TopicState:
    """Return the topic whose partitions define the shards of every kind."""
    offsets = image.topic(OFFSETS_TOPIC)
    if offsets is None:
        raise ServiceError(Reason.COORDINATOR_LOADING, f"{OFFSETS_TOPIC} must be created first")
    return offsets


def alert_topics(
    image: Image, random_id: bytes, defaults: ClusterDefaults
) -> list[command_pb.MetadataCommand]:
    """Return the commands that create the internal topics of alerts, unless they exist."""
    commands: list[command_pb.MetadataCommand] = []
    for number, (name, configs) in enumerate(_ALERT_TOPIC_CONFIGS.items()):
        if (topic := image.topic(name)) is None:
            topic_id = bytes([random_id[0] ^ number]) + random_id[1:]
            commands += _internal_topic(image, name, topic_id, 1, configs, defaults).commands
        elif not topic.internal:
            raise _name_in_use("alerts", name)
    return commands


def ensure_erasures_topic(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if (topic := image.topic(ERASURES_TOPIC)) is None:
        configs = _ERASURES_TOPIC_CONFIGS
        return _internal_topic(image, ERASURES_TOPIC, topic_id, 1, configs, defaults)
    if not topic.internal:
        raise _name_in_use("erasures", ERASURES_TOPIC)
    return Decision(pb.ExecuteResponse())


def create_restored_topic(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    topic_id = body.attachment.topic_id
    if image.topic_ids.get(body.name) == topic_id:
        return Decision(pb.ExecuteResponse())
    if not image.backups.is_importing:
        check_restorable(image, body)
    factor = min(body.replication_factor, _broker_count(image)) or 1
    configs = dict(as_set(body.configs))
    command = _addition(
        image,
        body.name,
        topic_id,
        body.partition_count,
        factor,
        configs,
        defaults,
        default_hash=key_hash.hash_of(body.configs),
    )
    command.internal = body.internal
    if ORIGINAL_TIMESTAMP_TYPE in body.configs:
        command.configs[ORIGINAL_TIMESTAMP_TYPE] = body.configs[ORIGINAL_TIMESTAMP_TYPE]
    if image.backups.is_importing and REGISTERED_QUEUES in body.configs:  # The queues follow.
        command.configs[REGISTERED_QUEUES] = body.configs[REGISTERED_QUEUES]
    creation, *moves = _creation(image, command)
    attachment = command_pb.MetadataCommand(attach_sources=body.attachment)
    return Decision(pb.ExecuteResponse(), (creation, attachment, *moves))


def check_restorable(image: Image, body: pb.CreateRestoredTopic) -> None:
    """Raise ServiceError unless a running cluster can restore a topic."""
    check_topic_name(body.name)
    _refuse_reserved(body.name)
    if body.name in image.topic_ids:
        raise ServiceError(
            Reason.TOPIC_ALREADY_EXISTS,
            f"topic {body.name} exists already: choose another name with --as",
        )
    source = body.attachment.shared
    if body.attachment.topic_id in (source.source_topic_id, *image.topics):
        raise ServiceError(Reason.INVALID_REQUEST, "a restored topic needs a new id")
    for erasure in image.backups.erasures.values():
        is_applied = erasure.erasure_id in body.applied_erasure_ids
        if source.source_topic_id in erasure.topic_ids and not is_applied:
            own_ids = {each.backup_id for each in image.backups.destinations.values()}
            advice = (
                f"run `millstream backup {source.url}` first, which removes them"
                if source.root.rpartition("/")[2] in (image.archive.archive_id, *own_ids)
                else "erasures do not reach another cluster's backup; use this cluster's own, or "
                "restore the backup with --data, erase the records there, and export the topic"
            )
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"the backup may still have the records of erasure {erasure.number}: {advice}",
            )


def _name_in_use(feature: str, name: str) -> ServiceError:
    return ServiceError(
        Reason.UNSUPPORTED,
        f"{feature} need the name {name}, which an ordinary topic has: "
        "copy that topic's records if you need them, and delete it",
    )


def _internal_topic(
    image: Image,
    name: str,
    topic_id: bytes,
    partition_count: int,
    configs: Mapping[str, str],
    defaults: ClusterDefaults,
) -> Decision:
    factor = default_factor(image, defaults.offsets_topic_replication_factor)
    _check_enough_registered(image, name, factor)
    command = _addition(image, name, topic_id, partition_count, factor, dict(configs), defaults)
    command.internal = True
    return Decision(pb.ExecuteResponse(), _creation(image, command))


def _refuse_reserved(name: str) -> None:
    if name in INTERNAL_TOPICS:
        raise ServiceError(Reason.INTERNAL_TOPIC, f"{name} is internal and is created on first use")


def auto_create_topic(
    image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults
) -> Decision:
    if body.name in image.topic_ids:
        return Decision(pb.ExecuteResponse())
    check_topic_name(body.name)
    _refuse_reserved(body.name)
    if not (defaults.auto_create_topics or (body.is_log_topic and defaults.auto_create_log_topics)):
        raise ServiceError(
            Reason.UNKNOWN_TOPIC,
            f"topic {body.name} does not exist, and auto.create.topics.enable is off",
        )
    factor = default_factor(image, defaults.replication_factor)
    _check_enough_registered(image, body.name, factor)
    is_log_topic = body.is_log_topic or defaults.is_log_topic(body.name)
    configs = _new_configs(image, {}, defaults, is_log_topic=is_log_topic)
    command = _addition(
        image,
        body.name,
        topic_id,
        defaults.partition_count,
        factor,
        configs,
        defaults,
        default_hash=_default_hash(image, defaults),
    )
    return Decision(pb.ExecuteResponse(), _creation(image, command))


def _check_enough_registered(image: Image, name: str, factor: int) -> None:
    """The client did not choose the factor of a topic that is created on first use. Its request
    succeeds once more brokers have registered, so the error is retriable."""
    if factor > (usable := _broker_count(image)):
        raise ServiceError(
            Reason.LEADER_NOT_AVAILABLE,
            f"{name} needs {factor} replicas, but only {usable} brokers are usable",
        )


def _creation(
    image: Image, command: command_pb.AddTopic | command_pb.AddPartitions
) -> tuple[command_pb.MetadataCommand, ...]:
    """Return the commands that create partitions: ``command`` without the brokers that are down,
    and a reassignment for each partition that has replicas on such brokers."""
    if isinstance(command, command_pb.AddTopic):
        creation, first = command_pb.MetadataCommand(add_topic=command), 0
        assignments = creation.add_topic.assignments
    else:
        creation = command_pb.MetadataCommand(add_partitions=command)
        assignments, first = creation.add_partitions.assignments, command.expected_partition_count
    commands = [creation]
    for number, assignment in enumerate(assignments, first):
        available = _available(image, assignment.replica_ids)
        if len(available) < len(assignment.replica_ids):
            move = command_pb.ReassignPartition(
                topic_id=command.topic_id,
                partition=number,
                expected_partition_epoch=0,
                target_replica_ids=assignment.replica_ids,
                min_isr=command.min_isr,
            )
            commands.append(command_pb.MetadataCommand(reassign_partition=move))
            assignment.replica_ids[:] = available
    return tuple(commands)


def _available(image: Image, node_ids: Sequence[int]) -> list[int]:
    return [node_id for node_id in node_ids if image.nodes[node_id].may_lead]


def _broker_count(image: Image) -> int:
    return sum(node.takes_replicas for node in image.nodes.values())


def _addition(
    image: Image,
    name: str,
    topic_id: bytes,
    partition_count: int,
    factor: int,
    configs: dict[str, str],
    defaults: ClusterDefaults,
    chosen: _Chosen = None,
    load: ClusterLoad | None = None,
    *,
    default_hash: str = key_hash.CRC32,
) -> command_pb.AddTopic:
    load = load or ClusterLoad(image)
    _check_partition_count(load, partition_count, 0, defaults)
    checked = key_hash.with_hash(topic_config.created(configs), default_hash)
    _check_settings(checked, image.metadata_version)
    min_isr, flush_mode = _partition_settings(checked, factor, defaults)
    return command_pb.AddTopic(
        name=name,
        topic_id=topic_id,
        configs=checked,
        assignments=_placed(image, load, partition_count, factor, None, chosen),
        min_isr=min_isr,
        flush_mode=flush_mode,
    )


def _partition_settings(
    configs: Mapping[str, str], factor: int, defaults: ClusterDefaults
) -> tuple[int, str]:
    return (
        topic_config.min_insync_replicas(configs, defaults.topic_configs, factor),
        topic_config.settings(configs, defaults.topic_configs).flush_mode,
    )


def _min_isr_exceptions(
    topic: TopicState, configs: Mapping[str, str], usual: int, defaults: ClusterDefaults
) -> list[command_pb.PartitionMinIsr]:
    """The partitions whose min.insync.replicas is not ``usual``, or will change with a
    reassignment."""
    exceptions = []
    for partition in topic.partitions:
        now, later = (
            topic_config.min_insync_replicas(configs, defaults.topic_configs, len(replicas))
            for replicas in (partition.counted, partition.target)
        )
        if now != usual or partition.reassignment is not None:
            target = later if partition.reassignment is not None else 0
            exceptions.append(
                command_pb.PartitionMinIsr(
                    partition=partition.number, min_isr=now, target_min_isr=target
                )
            )
    return exceptions


def default_factor(image: Image, configured: int) -> int:
    """Return the replication factor for a request that gives none. It is the configured value, or
    else three, or the number of brokers if there are fewer. Brokers that are down count, because
    they will come back."""
    return configured or automatic_factor(_broker_count(image))


def _check_partition_count(
    load: ClusterLoad, count: int, known: int, defaults: ClusterDefaults
) -> None:
    most = defaults.topic_partition_count_max
    if not 1 <= count <= most:
        raise ServiceError(
            Reason.INVALID_PARTITION_COUNT, f"{count} partitions: must be from 1 to {most}"
        )
    total = load.partition_count + count - known
    if total > defaults.partition_count_max:
        raise ServiceError(
            Reason.INVALID_PARTITION_COUNT,
            f"the cluster would have {total} partitions, but {defaults.partition_count_max} is the "
            "limit",
        )


def _placed(
    image: Image,
    load: ClusterLoad,
    count: int,
    factor: int,
    topic: TopicState | None,
    chosen: _Chosen,
) -> list[command_pb.ReplicaAssignment]:
    if chosen is not None:
        _check_chosen(image, chosen, count, factor)
        return list(chosen)
    loads = load.brokers()
    if not any(broker.available for broker in loads):
        raise ServiceError(
            Reason.LEADER_NOT_AVAILABLE, "no broker is available for the partitions; try again"
        )
    if factor > (usable := _broker_count(image)):
        raise ServiceError(
            Reason.INVALID_REPLICATION_FACTOR,
            f"replication factor {factor} exceeds the number of usable brokers, {usable}",
        )
    known = topic.partitions if topic is not None else ()
    leaders = Counter(partition.replicas[0] for partition in known)
    placed = place_partitions(loads, count, factor, topic_leaders=leaders)
    return [command_pb.ReplicaAssignment(replica_ids=replicas) for replicas in placed]


def _check_chosen(
    image: Image, chosen: Sequence[command_pb.ReplicaAssignment], count: int, factor: int
) -> None:
    if len(chosen) != count:
        raise ServiceError(
            Reason.INVALID_REPLICA_ASSIGNMENT,
            f"{count} partitions are new, but replicas are given for {len(chosen)}",
        )
    for assignment in chosen:
        replicas = assignment.replica_ids
        if not len(replicas) == len(set(replicas)) == factor:
            raise ServiceError(
                Reason.INVALID_REPLICA_ASSIGNMENT,
                f"each partition needs {factor} different brokers, but one has {list(replicas)}",
            )
        for node_id in replicas:
            check_takes_replicas(image, node_id)
        if not _available(image, replicas):
            raise ServiceError(
                Reason.INVALID_REPLICA_ASSIGNMENT,
                f"none of the brokers {list(replicas)} is available to lead the partition",
            )


def _plan(image: Image, topic: Any, first: int, assignments: Any) -> None:
    for number, assignment in enumerate(assignments, first):
        available = _available(image, assignment.replica_ids)
        topic.partitions.add(
            partition=number,
            leader_id=available[0],
            replica_ids=assignment.replica_ids,
            in_sync_replica_ids=available,
        )


def _topic_by_id(image: Image, topic_id: bytes) -> TopicState:
    if len(topic_id) != 16:
        raise ServiceError(Reason.INVALID_REQUEST, "topic_id is not 16 bytes long")
    topic = image.topics.get(topic_id)
    if topic is None:
        raise ServiceError(Reason.UNKNOWN_TOPIC, f"no topic has the id {topic_id.hex()}")
    return topic


def _refuse_internal(topic: TopicState, verb: str) -> None:
    if topic.internal:
        raise ServiceError(
            Reason.INTERNAL_TOPIC, f"{topic.name} is an internal topic and cannot be {verb}"
        )
