"""The argument and result types of the admin clients; all are frozen."""

from collections.abc import Mapping
from dataclasses import dataclass

from millstream._client.cluster import NodeInfo
from millstream._client.offsets import TopicPartition


@dataclass(frozen=True, slots=True, init=False)
class NewTopic:
    """A topic to create. A count of 0 means the cluster's default. ``num_partitions`` and
    ``config`` are what other clients call ``partitions`` and ``configs``."""

    name: str
    partitions: int
    replication_factor: int
    configs: Mapping[str, str]

    def __init__(
        self,
        name: str,
        partitions: int = 0,
        replication_factor: int = 0,
        configs: Mapping[str, str] | None = None,
        *,
        num_partitions: int = 0,
        config: Mapping[str, str] | None = None,
    ) -> None:
        for field, value in (
            ("name", name),
            ("partitions", partitions or num_partitions),
            ("replication_factor", replication_factor),
            ("configs", {**(config or {}), **(configs or {})}),
        ):
            object.__setattr__(self, field, value)


@dataclass(frozen=True, slots=True)
class ConfigValue:
    """The current value of a configuration key. ``source`` is "topic", "cluster" or "default"."""

    key: str
    value: str
    source: str
    documentation: str = ""


@dataclass(frozen=True, slots=True)
class ClusterDescription:
    """The cluster. ``controller_id`` is None while there is no known controller."""

    cluster_id: str
    controller_id: int | None
    controller_epoch: int
    nodes: tuple[NodeInfo, ...]
    version: int


@dataclass(frozen=True, slots=True)
class BrokerInfo:
    """A broker and how many partitions it leads, replicas it has, and replicas are out of sync."""

    node: NodeInfo
    leader_count: int
    replica_count: int
    out_of_sync_count: int


@dataclass(frozen=True, slots=True)
class ReassignmentInfo:
    """A partition that is being moved, until all target replicas are in sync."""

    topic: str
    partition: int
    target_replica_ids: tuple[int, ...]
    adding_replica_ids: tuple[int, ...]
    removing_replica_ids: tuple[int, ...]
    in_sync_replica_ids: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class PartitionReassignments:
    """The partitions that are being moved. ``throttle_bytes_per_s`` applies to each leader; 0: no
    limit."""

    reassignments: tuple[ReassignmentInfo, ...]
    throttle_bytes_per_s: int


@dataclass(frozen=True, slots=True)
class QuorumNodeInfo:
    """A metadata node. If they are unknown, ``last_index`` and ``lag`` are None and ``version`` is
    empty."""

    node_id: int
    address: str
    last_index: int | None
    lag: int | None
    connected: bool
    version: str = ""


@dataclass(frozen=True, slots=True)
class QuorumDescription:
    """The metadata quorum. ``leader_id`` is None while there is no leader."""

    leader_id: int | None
    term: int
    commit_index: int
    nodes: tuple[QuorumNodeInfo, ...]


@dataclass(frozen=True, slots=True)
class LogDirPartitionInfo:
    """One log on a broker's disk. Sizes in bytes."""

    topic: str
    topic_id: bytes
    partition: int
    size_bytes: int
    segment_count: int
    log_start_offset: int
    log_end_offset: int
    synced_end_offset: int
    offline_reason: str


@dataclass(frozen=True, slots=True)
class LogDirInfo:
    """One log directory of a broker. ``offline_reason`` is empty while it is online, ``refusal``
    while its disk has room for new records."""

    node_id: int
    path: str
    total_bytes: int
    free_bytes: int
    offline_reason: str
    partitions: tuple[LogDirPartitionInfo, ...]
    refusal: str = ""


@dataclass(frozen=True, slots=True)
class GroupListing:
    """A consumer group. ``state`` is "empty", "assigning", "reconciling" or "stable"."""

    group_id: str
    state: str
    member_count: int
    coordinator_id: int


@dataclass(frozen=True, slots=True)
class MemberDescription:
    """A member of a group, with the partitions it has (``owned``) and should have (``target``)."""

    member_id: str
    instance_id: str
    client_id: str
    client_host: str
    member_epoch: int
    owned: tuple[TopicPartition, ...]
    target: tuple[TopicPartition, ...]
    topics: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class GroupChange:
    """What made a group rebalance: ``reason`` is "member joined", "member left", "member
    timed out", "max.poll.interval.ms exceeded", "subscription changed" or "topics changed"."""

    timestamp_ms: int
    reason: str
    group_epoch: int
    member_id: str
    client_id: str
    topics: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class GroupDescription:
    """A consumer group with its members, and its newest changes, oldest first."""

    group_id: str
    state: str
    group_epoch: int
    assignor: str
    members: tuple[MemberDescription, ...]
    shard: int
    coordinator: NodeInfo
    history: tuple[GroupChange, ...] = ()


@dataclass(frozen=True, slots=True)
class GroupOffset:
    """A committed offset of a group."""

    topic: str
    partition: int
    offset: int
    leader_epoch: int | None
    metadata: str
    commit_timestamp_ms: int
    generation: int


@dataclass(frozen=True, slots=True)
class OffsetSpec:
    """Which offset to look up: call ``earliest``, ``latest`` or ``at``."""

    kind: str
    timestamp_ms: int = 0

    @classmethod
    def earliest(cls) -> "OffsetSpec":
        """The first record of the log."""
        return cls("earliest")

    @classmethod
    def latest(cls) -> "OffsetSpec":
        """The end of the records that can be read."""
        return cls("latest")

    @classmethod
    def at(cls, timestamp_ms: int) -> "OffsetSpec":
        """The first record at or after a time, milliseconds since 1970 UTC."""
        return cls("timestamp", timestamp_ms)


@dataclass(frozen=True, slots=True)
class OffsetInfo:
    """The result of a look-up; ``offset`` is None if no record is at or after the time."""

    offset: int | None
    timestamp_ms: int | None
    leader_epoch: int
