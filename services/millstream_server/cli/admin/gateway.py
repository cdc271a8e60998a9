"""Calls the SDK for the commands that manage topics, groups and nodes, and returns documents."""

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from millstream_server.cli.admin.documents import document, target_ids
from millstream_server.cli.records.positions import PartitionId, StartPosition
from millstream_server.runtime.text.topic_patterns import is_pattern, matching

if TYPE_CHECKING:
    from millstream import Admin, OffsetInfo, OffsetSpec, TopicUsageReport

# The isolation levels.
COMMITTED, UNCOMMITTED = "read_committed", "read_uncommitted"


def describe_cluster(admin: "Admin") -> dict[str, Any]:
    """Describe the cluster and its nodes."""
    return _record(admin.describe_cluster())


def with_versions(admin: "Admin", nodes: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Fill in missing node versions from the metadata quorum, if it responds."""
    from millstream import MillstreamError

    if all(node["version"] for node in nodes):
        return nodes
    try:
        known = {node.node_id: node.version for node in admin.describe_quorum().nodes}
    except MillstreamError:
        return nodes
    return [{**node, "version": node["version"] or known.get(node["nodeId"], "")} for node in nodes]


def describe_quorum(admin: "Admin") -> dict[str, Any]:
    """Describe the metadata quorum."""
    return _record(admin.describe_quorum())


def unregister_node(admin: "Admin", node_id: int) -> None:
    """Unregister a node. Raises UnknownNodeError or NodeInUseError."""
    admin.unregister_node(node_id)


def describe_brokers(admin: "Admin") -> list[dict[str, Any]]:
    """Return the brokers with their leader and replica counts, sorted by ID."""
    found = [_record(broker) for broker in admin.describe_brokers()]
    return [{**broker.pop("node"), **broker} for broker in found]


def drain_broker(admin: "Admin", node_id: int) -> None:
    """Move partition leaders and groups away from a node. Raises UnknownNodeError."""
    admin.drain_broker(node_id)


def decommission_broker(admin: "Admin", node_id: int, *, cancel: bool) -> int:
    """Start or cancel the decommissioning of a broker, and return its number of replicas. Raises
    UnknownNodeError or InvalidReplicationFactorError."""
    return admin.decommission_broker(node_id, cancel=cancel)


def elect_leaders(
    admin: "Admin",
    kind: str,
    partition_ids: Mapping[PartitionId, int | None] | None,
    *,
    validate_only: bool = False,
) -> list[dict[str, Any]]:
    """Elect leaders for these partitions, or for all that need one. Returns the new leaders."""
    from millstream import TopicPartition

    wanted = None
    if partition_ids is not None:
        wanted = {
            TopicPartition(*partition_id): replica
            for partition_id, replica in partition_ids.items()
        }
    elected = admin.elect_leaders(kind, wanted, validate_only=validate_only)
    return [
        {"topic": partition.topic, "partition": partition.partition, "leaderId": leader_id}
        for partition, leader_id in elected.items()
    ]


def reassign(
    admin: "Admin",
    targets: Mapping[PartitionId, Sequence[int] | int | None],
    throttle_bytes_per_s: int | None,
    *,
    validate_only: bool,
) -> list[dict[str, Any]]:
    """Reassign partitions, and return their new replicas. A target is a list of broker IDs, a
    replication factor, or None to cancel the reassignment."""
    from millstream import TopicPartition

    replicas = admin.alter_partition_reassignments(
        {TopicPartition(*partition_id): target for partition_id, target in targets.items()},
        throttle_bytes_per_s=throttle_bytes_per_s,
        validate_only=validate_only,
    )
    return [
        {"topic": partition.topic, "partition": partition.partition, "replicaIds": list(ids)}
        for partition, ids in replicas.items()
    ]


def reassignments(admin: "Admin", topics: Sequence[str]) -> dict[str, Any]:
    """Return the throttle and the reassignments in progress. An empty ``topics`` means all."""
    return _record(admin.list_partition_reassignments(list(topics)))


def target_replicas(admin: "Admin") -> dict[PartitionId, tuple[int, ...]]:
    """Return the replicas that each partition has once its reassignment, if any, is complete. The
    preferred leader is the first."""
    # Only this list has the order of a target. It is read first, so that a reassignment that
    # completes between the two calls is not missed.
    moving = {
        (reassignment.topic, reassignment.partition): reassignment.target_replica_ids
        for reassignment in admin.list_partition_reassignments().reassignments
    }
    return {
        (topic["name"], partition["partition"]): moving.get((topic["name"], partition["partition"]))
        or target_ids(partition)
        for topic in list_topics(admin, include_internal=True)
        for partition in topic["partitions"]
    }


def list_topics(admin: "Admin", *, include_internal: bool) -> list[dict[str, Any]]:
    """Return all topics with their partitions, sorted by name."""
    return [_record(topic) for topic in admin.list_topics(include_internal=include_internal)]


def describe_topics(admin: "Admin", names: Sequence[str]) -> list[dict[str, Any]]:
    """Describe topics in the order of ``names``. Raises UnknownTopicError."""
    return [_record(topic) for topic in admin.describe_topics(list(names))]


def select_topics(admin: "Admin", entries: Sequence[str]) -> list[dict[str, Any]]:
    """Describe, once each, the topics that these names and glob patterns select. Patterns do not
    match internal topics. Raises UnknownTopicError if an entry selects no topic."""
    from millstream import UnknownTopicError

    has_patterns = any(map(is_pattern, entries))
    known = {topic.name: topic for topic in admin.list_topics()} if has_patterns else {}
    selected = {}
    for entry in entries:
        if not is_pattern(entry):
            (selected[entry],) = admin.describe_topics([entry])
        elif names := matching(entry, known):
            selected |= {name: known[name] for name in names}
        elif principal := restricted_principal(admin):
            raise UnknownTopicError(
                f"no topic that {principal} may read matches {entry!r}",
                details={"topic": entry, "principal": principal},
            )
        else:
            raise UnknownTopicError(f"no topic matches {entry!r}", details={"topic": entry})
    return [_record(topic) for topic in selected.values()]


def restricted_principal(admin: "Admin") -> str:
    """Return the client's principal if ACLs restrict it, and otherwise the empty string."""
    caller = admin.describe_caller()
    is_restricted = caller.authorization_mode == "enforce" and not caller.super_user
    return caller.principal if is_restricted else ""


def create_topic(
    admin: "Admin",
    name: str,
    partitions: int,
    replicas: int,
    configs: Mapping[str, str],
    *,
    validate_only: bool,
) -> dict[str, Any]:
    """Create a topic. A partition or replica count of 0 selects the cluster's default."""
    from millstream import NewTopic

    wanted = NewTopic(
        name, partitions=partitions, replication_factor=replicas, configs=dict(configs)
    )
    (topic,) = admin.create_topics([wanted], validate_only=validate_only)
    return _record(topic)


def delete_topics(admin: "Admin", names: Sequence[str]) -> None:
    """Delete topics by name."""
    admin.delete_topics(list(names))


def create_partitions(admin: "Admin", name: str, total: int, *, validate_only: bool) -> None:
    """Increase the number of partitions of a topic to ``total``."""
    admin.create_partitions({name: total}, validate_only=validate_only)


def describe_configs(admin: "Admin", topic: str) -> list[dict[str, Any]]:
    """Return every setting of a topic, sorted by name."""
    entries = admin.describe_configs([topic])[topic]
    return [_record(entries[key]) for key in sorted(entries)]


def alter_configs(
    admin: "Admin",
    topic: str,
    changes: Mapping[str, str],
    unset: Sequence[str],
    *,
    validate_only: bool,
) -> None:
    """Set and reset settings of a topic atomically."""
    wanted: dict[str, object | None] = {**changes, **dict.fromkeys(unset)}
    admin.alter_configs({topic: wanted}, validate_only=validate_only)


def list_groups(admin: "Admin") -> list[dict[str, Any]]:
    """Return all consumer groups, sorted by ID."""
    return [_record(group) for group in admin.list_groups()]


def describe_group(admin: "Admin", group: str) -> dict[str, Any]:
    """Describe a group and its members. Raises UnknownGroupError."""
    (found,) = admin.describe_groups([group])
    converted = _record(found)
    for member in converted["members"]:
        for name in ("owned", "target"):
            member[name] = _by_topic(member[name])
    converted["pendingOffsets"] = _by_topic(converted["pendingOffsets"])
    return converted


def _by_topic(partitions: Sequence[Mapping[str, Any]]) -> list[dict[str, Any]]:
    """Group partitions by topic, as in the proto."""
    numbers: dict[str, list[int]] = {}
    for partition in partitions:
        numbers.setdefault(partition["topic"], []).append(partition["partition"])
    return [{"topic": topic, "partitions": sorted(of)} for topic, of in numbers.items()]


def delete_groups(admin: "Admin", groups: Sequence[str]) -> None:
    """Delete groups with their offsets."""
    admin.delete_groups(list(groups))


def committed_offsets(admin: "Admin", group: str) -> dict[PartitionId, dict[str, Any]]:
    """Return all committed offsets of a group."""
    return {
        (partition.topic, partition.partition): _record(found)
        for partition, found in admin.list_group_offsets(group).items()
    }


def reset_offsets(admin: "Admin", group: str, offsets: Mapping[PartitionId, int]) -> None:
    """Change committed offsets of a group without members."""
    from millstream import TopicPartition

    admin.reset_group_offsets(
        group, {TopicPartition(*partition_id): offset for partition_id, offset in offsets.items()}
    )


def delete_offsets(admin: "Admin", group: str, partition_ids: Iterable[PartitionId]) -> None:
    """Delete committed offsets."""
    from millstream import TopicPartition

    admin.delete_group_offsets(
        group, [TopicPartition(*partition_id) for partition_id in partition_ids]
    )


def log_bounds(
    admin: "Admin", partition_ids: Sequence[PartitionId], isolation_level: str = UNCOMMITTED
) -> dict[PartitionId, tuple[int, int]]:
    """Return the log start offset and the end of each available partition. The end is the high
    watermark, or with ``COMMITTED``, the last stable offset."""
    from millstream import OffsetSpec

    begins = _list_offsets(admin, partition_ids, OffsetSpec.earliest(), isolation_level)
    return _bounds(
        begins, _list_offsets(admin, partition_ids, OffsetSpec.latest(), isolation_level)
    )


def finished_bounds(
    admin: "Admin", partition_ids: Sequence[PartitionId], isolation_level: str
) -> tuple[dict[PartitionId, tuple[int, int]], dict[PartitionId, str]]:
    """Like ``log_bounds``, but wait briefly for open transactions that hide finished records. Also
    returns a message for each partition where one still does."""
    from millstream import OffsetSpec

    ends = _list_offsets(admin, partition_ids, OffsetSpec.latest(), isolation_level, waits=True)
    begins = _list_offsets(admin, partition_ids, OffsetSpec.earliest(), isolation_level)
    hidden = {place: end.incomplete for place, end in ends.items() if end.incomplete}
    return _bounds(begins, ends), hidden


def _bounds(
    begins: Mapping[PartitionId, "OffsetInfo"], ends: Mapping[PartitionId, "OffsetInfo"]
) -> dict[PartitionId, tuple[int, int]]:
    return {
        place: (begin.offset or 0, ends[place].offset or 0)
        for place, begin in begins.items()
        if place in ends
    }


def topic_usages(admin: "Admin", topics: Sequence[str]) -> "TopicUsageReport":
    """Return the usage of topics with their partitions."""
    from millstream import TopicUsageReport

    if topics:
        return admin.describe_topic_usage(topics, include_partitions=True)
    return TopicUsageReport((), ())


def offsets_at(
    admin: "Admin",
    partition_ids: Sequence[PartitionId],
    timestamp_ms: int,
    isolation_level: str = UNCOMMITTED,
) -> dict[PartitionId, int | None]:
    """Return the first offset at or after a time in each partition, or None if there is none."""
    from millstream import OffsetSpec

    found = _list_offsets(admin, partition_ids, OffsetSpec.at(timestamp_ms), isolation_level)
    return {place: info.offset for place, info in found.items()}


def _list_offsets(
    admin: "Admin",
    partition_ids: Sequence[PartitionId],
    spec: "OffsetSpec",
    isolation_level: str,
    *,
    waits: bool = False,
) -> dict[PartitionId, "OffsetInfo"]:
    """Look up offsets, and omit the partitions whose lookup fails. Raises MillstreamError if all
    lookups fail."""
    from millstream import MillstreamError, TopicPartition

    wanted = [TopicPartition(*partition_id) for partition_id in partition_ids]
    while wanted:
        try:
            found = admin.list_offsets(
                dict.fromkeys(wanted, spec),
                isolation_level=isolation_level,
                wait_for_transactions=waits,
            )
        except MillstreamError as error:
            failed = getattr(error, "failures", None) or {}
            left = [partition_id for partition_id in wanted if partition_id not in failed]
            if not left or len(left) == len(wanted):
                raise
            wanted = left
            continue
        return {(each.topic, each.partition): info for each, info in found.items()}
    return {}


def resolve_positions(
    admin: "Admin",
    partition_ids: Sequence[PartitionId],
    position: StartPosition,
    isolation_level: str = UNCOMMITTED,
) -> dict[PartitionId, int]:
    """Return the offset that a position denotes in each partition."""
    bounds = log_bounds(admin, partition_ids, isolation_level)
    at_time: dict[PartitionId, int | None] = {}
    if position.kind == "time":
        at_time = offsets_at(admin, partition_ids, position.number, isolation_level)
    return {
        partition_id: position.resolve(begin, end, at_time.get(partition_id))
        for partition_id, (begin, end) in bounds.items()
    }


def _record(value: Any) -> dict[str, Any]:
    converted: dict[str, Any] = document(value)
    return converted
