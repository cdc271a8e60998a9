"""The immutable results of the admin methods that describe health, usage and lag."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class HealthFinding:
    """A problem of the cluster. ``node_ids`` is empty if the problem is not that of a node.
    ``advisory`` is true if nothing has failed, but a setting, for example, needs attention.
    ``code``, such as "NODE_DOWN", identifies the kind of problem.
    """

    status: str
    text: str
    node_ids: tuple[int, ...]
    advisory: bool = False
    code: str = ""


@dataclass(frozen=True, slots=True)
class ClusterHealth:
    """The health of a cluster. ``status`` is "OK", "WARNING" or "CRITICAL". Brokers and
    coordinators are counted only while they are up."""

    status: str
    findings: tuple[HealthFinding, ...]
    topic_count: int
    partition_count: int
    broker_count: int | None = None
    coordinator_count: int | None = None
    leaderless_partition_count: int | None = None
    under_replicated_partition_count: int | None = None
    #: The age of the newest complete backup, if there is one.
    backup_age_ms: int | None = None


@dataclass(frozen=True, slots=True)
class BackupSummary:
    """The newest backup at one URL. Only the continuous backup has a known size."""

    url: str
    is_continuous: bool
    time_ms: int
    size_bytes: int | None
    has_erased_records: bool


@dataclass(frozen=True, slots=True)
class RestorableTopic:
    """A deleted topic that the continuous backup keeps until ``expiry_ms``."""

    name: str
    size_bytes: int
    expiry_ms: int


@dataclass(frozen=True, slots=True)
class BackupStatus:
    """The backups of a cluster. ``at_risk_ms`` is the age of the newest complete one, or None. The
    fields after ``backups`` describe the continuous backup, whose interval is 0 if it is off."""

    at_risk_ms: int | None
    backups: tuple[BackupSummary, ...]
    interval_ms: int
    is_overdue: bool
    problem: str
    deleted_topics: tuple[RestorableTopic, ...]


@dataclass(frozen=True, slots=True)
class Traffic:
    """Rates of clients' traffic, without replication and searches."""

    records_in_per_s: float
    bytes_in_per_s: float
    bytes_out_per_s: float


@dataclass(frozen=True, slots=True)
class ReplicaUsage:
    """The size of a replica, and its lag behind the leader. Unknown values are None.

    ``stores_deleted_records`` is True until deleted records have left the replica's files. It is
    known only for topics that the call names.
    """

    node_id: int
    size_bytes: int | None
    lag_records: int | None
    lag_ms: int | None
    stores_deleted_records: bool | None = None


@dataclass(frozen=True, slots=True)
class ArchiveUsage:
    """The archived part of a topic or partition.

    ``backlog_bytes`` are not archived yet, and ``lag_ms`` is the age of their oldest record. Both
    are None if a leader has not responded. ``state`` is "ACTIVE", "PAUSED", "BEHIND", "STOPPED" or
    "UNKNOWN", and ``problem`` says why uploads are behind or stopped.
    """

    size_bytes: int
    record_count: int
    backlog_bytes: int | None
    lag_ms: int | None
    state: str
    problem: str
    stores_deleted_records: bool


@dataclass(frozen=True, slots=True)
class PartitionUsage:
    """The logs of a partition. The offsets are None if no leader has responded.

    Only a tiered topic has the last three values. The leader's disk has the records from
    ``local_start_offset`` on, and the archive has those below ``archive_end_offset``.
    """

    partition: int
    log_start_offset: int | None
    high_watermark: int | None
    replicas: tuple[ReplicaUsage, ...]
    archive: ArchiveUsage | None = None
    local_start_offset: int | None = None
    archive_end_offset: int | None = None


@dataclass(frozen=True, slots=True)
class TopicUsage:
    """The size of a topic, and its traffic during about the last half minute.

    ``size_bytes`` counts one replica of each partition, and ``disk_bytes`` counts all replicas.
    ``record_count`` is a number of offsets, so a compacted topic has fewer records.
    ``sealed_disk_bytes`` is the part of ``disk_bytes`` that sealed segments take, and
    ``sealed_record_bytes`` is the uncompressed size of their records. None of these sizes includes
    ``archive``, which is None unless the topic is tiered.
    """

    name: str
    internal: bool
    partition_count: int
    replication_factor: int
    offline_partition_count: int
    under_replicated_partition_count: int
    size_bytes: int
    disk_bytes: int
    record_count: int
    traffic: Traffic
    partitions: tuple[PartitionUsage, ...]
    sealed_disk_bytes: int = 0
    sealed_record_bytes: int = 0
    archive: ArchiveUsage | None = None


@dataclass(frozen=True, slots=True)
class TopicUsageReport:
    """Topics, sorted by name. Their figures lack the replicas on ``missing_broker_ids``.
    ``archive_url`` is the cluster's folder in the archive, which SQL engines read, or empty."""

    topics: tuple[TopicUsage, ...]
    missing_broker_ids: tuple[int, ...]
    archive_url: str = ""


@dataclass(frozen=True, slots=True)
class TrafficSample:
    """The traffic of a broker during the five seconds before ``timestamp_ms``."""

    timestamp_ms: int
    traffic: Traffic


@dataclass(frozen=True, slots=True)
class BrokerUsage:
    """The disk and the traffic of a broker. ``history`` covers 30 minutes, oldest first.

    If the broker did not respond, ``failure`` says why, and the figures are zero.
    """

    node_id: int
    failure: str
    disk_total_bytes: int
    disk_free_bytes: int
    log_bytes: int
    traffic: Traffic
    history: tuple[TrafficSample, ...]


@dataclass(frozen=True, slots=True)
class PartitionLag:
    """The lag of a group in one partition. A value is None if it is unknown.

    ``status`` is ``keeping_up``, ``catching_up``, ``falling_behind``, ``stuck``, ``no_consumer`` or
    ``unknown``. Without a committed offset, ``lag_records`` counts only the records that arrived
    after the group had subscribed, and ``possible_lag_records`` counts all records.
    ``deletion_in_ms`` estimates when retention deletes the first waiting record, and
    ``deleted_records`` were deleted before the group read them.
    """

    topic: str
    partition: int
    committed_offset: int
    commit_timestamp_ms: int
    end_offset: int | None
    lag_records: int | None
    lag_ms: int | None
    status: str = "unknown"
    possible_lag_records: int | None = None
    first_waiting_offset: int | None = None
    deletion_in_ms: int | None = None
    deleted_records: int = 0


@dataclass(frozen=True, slots=True)
class GroupLag:
    """The lag of a group: the sum of its partitions in records, and their maximum in time.

    Both are None instead of zero if the lag of a partition is unknown. ``history`` has the values
    of ``lag_records`` during the last ten minutes, oldest first. ``status`` is that of the
    ``worst_partition``. ``partitions`` have a committed offset, and ``uncommitted_partitions`` have
    none, so that the lag may be as high as ``possible_lag_records``.
    """

    group_id: str
    state: str
    member_count: int
    topics: tuple[str, ...]
    lag_records: int | None
    lag_ms: int | None
    history: tuple[int, ...]
    partitions: tuple[PartitionLag, ...]
    status: str = "unknown"
    worst_partition: PartitionLag | None = None
    uncommitted_partitions: tuple[PartitionLag, ...] = ()
    possible_lag_records: int | None = None
    deletion_in_ms: int | None = None
    deleted_records: int = 0


@dataclass(frozen=True, slots=True)
class LagReport:
    """Groups, sorted by id. ``failures`` names each coordinator whose groups are missing or out of
    date."""

    groups: tuple[GroupLag, ...]
    history_interval_ms: int
    failures: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class TopicDeletion:
    """An estimate of what a lower retention deletes from a topic immediately.

    The figures lack ``missing_partition_count`` partitions, which no leader reported.
    """

    topic: str
    record_count: int
    size_bytes: int
    missing_partition_count: int


@dataclass(frozen=True, slots=True)
class PendingRetention:
    """A node setting whose lower value awaits confirmation. The value -1 means no limit."""

    setting: str
    applied: int
    configured: int


@dataclass(frozen=True, slots=True)
class RetentionPreview:
    """The topics whose retention a change lowers, except those that ACLs hide from the caller."""

    topics: tuple[TopicDeletion, ...]
    pending: tuple[PendingRetention, ...]
    hidden_topic_count: int
