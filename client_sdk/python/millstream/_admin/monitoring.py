"""Admin operations that describe health, usage and lag. Any broker responds for the cluster."""

from collections.abc import Iterable
from typing import Any

from millstream._admin.groups import STATE_NAMES
from millstream._admin.monitoring_types import (
    ArchiveUsage,
    BackupStatus,
    BackupSummary,
    BrokerUsage,
    ClusterHealth,
    GroupLag,
    HealthFinding,
    LagReport,
    PartitionLag,
    PartitionUsage,
    ReplicaUsage,
    RestorableTopic,
    TopicUsage,
    TopicUsageReport,
    Traffic,
    TrafficSample,
)
from millstream._admin.operation import Operation
from millstream._client import methods
from millstream.shared.consumption_status import status_name
from millstream.v1 import group_coordinator_service_pb2 as group_pb
from millstream.v1 import monitoring_service_pb2 as pb

_STATUS_NAMES = {
    pb.HEALTH_STATUS_OK: "OK",
    pb.HEALTH_STATUS_WARNING: "WARNING",
    pb.HEALTH_STATUS_CRITICAL: "CRITICAL",
}
_ARCHIVE_STATE_NAMES = {
    pb.ARCHIVE_STATE_ACTIVE: "ACTIVE",
    pb.ARCHIVE_STATE_PAUSED: "PAUSED",
    pb.ARCHIVE_STATE_BEHIND: "BEHIND",
    pb.ARCHIVE_STATE_STOPPED: "STOPPED",
}


async def describe_health(operation: Operation) -> ClusterHealth:
    """Return the problems of the cluster."""
    response = await operation.call(methods.DESCRIBE_HEALTH, pb.DescribeHealthRequest())
    return ClusterHealth(
        _STATUS_NAMES.get(response.status, "UNKNOWN"),
        tuple(
            HealthFinding(
                _STATUS_NAMES.get(finding.status, "UNKNOWN"),
                finding.text,
                tuple(finding.node_ids),
                finding.advisory,
                finding.code,
            )
            for finding in response.findings
        ),
        response.topic_count,
        response.partition_count,
        _optional(response, "broker_count"),
        _optional(response, "coordinator_count"),
        _optional(response, "leaderless_partition_count"),
        _optional(response, "under_replicated_partition_count"),
        _optional(response, "backup_age_ms"),
    )


async def describe_backups(operation: Operation) -> BackupStatus:
    """Return the state of the backups."""
    response = await operation.call(methods.DESCRIBE_BACKUPS, pb.DescribeBackupsRequest())
    return BackupStatus(
        _optional(response, "at_risk_ms"),
        tuple(
            BackupSummary(
                backup.url,
                backup.is_continuous,
                backup.time_ms,
                _optional(backup, "size_bytes"),
                backup.has_erased_records,
            )
            for backup in response.backups
        ),
        response.interval_ms,
        response.is_overdue,
        response.problem,
        tuple(
            RestorableTopic(topic.name, topic.size_bytes, topic.expiry_ms)
            for topic in response.deleted_topics
        ),
    )


async def describe_topic_usage(
    operation: Operation, topics: Iterable[str], include_partitions: bool
) -> TopicUsageReport:
    """Return the size and the traffic of the given topics, or of all topics."""
    request = pb.DescribeTopicUsageRequest(topics=topics, include_partitions=include_partitions)
    response = await operation.call(methods.DESCRIBE_TOPIC_USAGE, request)
    return TopicUsageReport(
        tuple(map(_topic, response.topics)),
        tuple(response.missing_broker_ids),
        response.archive_url,
    )


async def describe_broker_usage(operation: Operation) -> list[BrokerUsage]:
    """Return the disk and the traffic of every broker."""
    response = await operation.call(methods.DESCRIBE_BROKER_USAGE, pb.DescribeBrokerUsageRequest())
    return [
        BrokerUsage(
            broker.node_id,
            broker.failure,
            broker.disk_total_bytes,
            broker.disk_free_bytes,
            broker.log_bytes,
            _traffic(broker.traffic),
            tuple(
                TrafficSample(sample.timestamp_ms, _traffic(sample.traffic))
                for sample in broker.history
            ),
        )
        for broker in response.brokers
    ]


async def describe_lag(
    operation: Operation, group_ids: Iterable[str], topic: str, include_partitions: bool
) -> LagReport:
    """Return the lag of the given groups, or of all groups."""
    request = group_pb.DescribeLagRequest(
        group_ids=group_ids, topic=topic, include_partitions=include_partitions
    )
    response = await operation.call(methods.DESCRIBE_LAG, request)
    return LagReport(
        tuple(map(_group, response.groups)), response.history_interval_ms, tuple(response.failures)
    )


def _topic(topic: pb.TopicUsage) -> TopicUsage:
    return TopicUsage(
        topic.name,
        topic.internal,
        topic.partition_count,
        topic.replication_factor,
        topic.offline_partition_count,
        topic.under_replicated_partition_count,
        topic.size_bytes,
        topic.disk_bytes,
        topic.record_count,
        _traffic(topic.traffic),
        tuple(map(_partition, topic.partitions)),
        topic.sealed_disk_bytes,
        topic.sealed_record_bytes,
        _archive(topic),
    )


def _partition(partition: pb.PartitionUsage) -> PartitionUsage:
    return PartitionUsage(
        partition.partition,
        _optional(partition, "log_start_offset"),
        _optional(partition, "high_watermark"),
        tuple(
            ReplicaUsage(
                replica.node_id,
                _optional(replica, "size_bytes"),
                _optional(replica, "lag_records"),
                _optional(replica, "lag_ms"),
                _optional(replica, "stores_deleted_records"),
            )
            for replica in partition.replicas
        ),
        _archive(partition),
        _optional(partition, "local_start_offset"),
        _optional(partition, "archive_end_offset"),
    )


def _archive(usage: pb.TopicUsage | pb.PartitionUsage) -> ArchiveUsage | None:
    if not usage.HasField("archive"):
        return None
    archive = usage.archive
    return ArchiveUsage(
        archive.size_bytes,
        archive.record_count,
        _optional(archive, "backlog_bytes"),
        _optional(archive, "lag_ms"),
        _ARCHIVE_STATE_NAMES.get(archive.state, "UNKNOWN"),
        archive.problem,
        archive.stores_deleted_records,
    )


def _traffic(traffic: pb.Traffic) -> Traffic:
    return Traffic(traffic.records_in_per_s, traffic.bytes_in_per_s, traffic.bytes_out_per_s)


def _group(group: group_pb.GroupLag) -> GroupLag:
    return GroupLag(
        group.group_id,
        STATE_NAMES.get(group.state, ""),
        group.member_count,
        tuple(group.topics),
        _optional(group, "lag_records"),
        _optional(group, "lag_ms"),
        tuple(group.history),
        tuple(map(_partition_lag, group.partitions)),
        status_name(group.status),
        _partition_lag(group.worst_partition) if group.HasField("worst_partition") else None,
        tuple(map(_partition_lag, group.uncommitted_partitions)),
        _optional(group, "possible_lag_records"),
        _optional(group, "deletion_in_ms"),
        group.deleted_records,
    )


def _partition_lag(partition: group_pb.PartitionLag) -> PartitionLag:
    return PartitionLag(
        partition.topic,
        partition.partition,
        partition.committed_offset,
        partition.commit_timestamp_ms,
        _optional(partition, "end_offset"),
        _optional(partition, "lag_records"),
        _optional(partition, "lag_ms"),
        status_name(partition.status),
        _optional(partition, "possible_lag_records"),
        _optional(partition, "first_waiting_offset"),
        _optional(partition, "deletion_in_ms"),
        partition.deleted_records,
    )


def _optional(message: Any, field: str) -> Any:
    return getattr(message, field) if message.HasField(field) else None
