"""Combines the brokers' reports of their replicas into the usage of topics, without I/O."""

from collections.abc import Mapping

from millstream.v1 import monitoring_service_pb2 as pb
from millstream_metadata.image import Image, PartitionState, TopicState
from millstream_protocol.v1.usage_service_pb2 import (
    GetReplicaUsageResponse,
    HostedReplica,
    HostedTopic,
)
from millstream_server.broker.features.archive import ArchiveFeature


class ReplicaReports:
    """The responses of the brokers to one `GetReplicaUsage` request."""

    def __init__(
        self,
        image: Image,
        responses: Mapping[int, GetReplicaUsageResponse],
        missing_broker_ids: list[int],
        archive: ArchiveFeature,
    ) -> None:
        self.missing_broker_ids = missing_broker_ids
        self._image = image
        self._archive = archive
        urls = [response.archive_url for response in responses.values() if response.archive_url]
        self.archive_url = max(urls, key=urls.count, default="")
        # By topic id and node id.
        self._hosted: dict[bytes, dict[int, HostedTopic]] = {}
        for node_id, response in responses.items():
            for hosted in response.topics:
                self._hosted.setdefault(hosted.topic_id, {})[node_id] = hosted
        # The usage of each topic, with the state from which it was computed.
        self._computed: dict[tuple[bytes, bool], tuple[TopicState, pb.TopicUsage]] = {}

    def usage_of(self, topic: TopicState, *, with_partitions: bool) -> pb.TopicUsage:
        """Return the usage of a topic. Callers share the message, and must not change it."""
        key = topic.topic_id, with_partitions
        computed = self._computed.get(key)
        if computed is None or computed[0] is not topic:
            usage = _usage(
                self._image,
                topic,
                self._hosted.get(topic.topic_id, {}),
                with_partitions,
                self._archive,
            )
            computed = self._computed[key] = topic, usage
        return computed[1]


def _usage(
    image: Image,
    topic: TopicState,
    hosted: Mapping[int, HostedTopic],
    with_partitions: bool,
    archive: ArchiveFeature,
) -> pb.TopicUsage:
    partitions = topic.partitions
    usage = pb.TopicUsage(
        name=topic.name,
        internal=topic.internal,
        partition_count=len(partitions),
        replication_factor=max(len(partition.replicas) for partition in partitions),
        offline_partition_count=sum(partition.leader_id is None for partition in partitions),
        under_replicated_partition_count=sum(
            partition.leader_id is not None and len(partition.isr) < len(partition.replicas)
            for partition in partitions
        ),
        traffic=pb.Traffic(
            records_in_per_s=sum(replica.traffic.records_in_per_s for replica in hosted.values()),
            bytes_in_per_s=sum(replica.traffic.bytes_in_per_s for replica in hosted.values()),
            bytes_out_per_s=sum(replica.traffic.bytes_out_per_s for replica in hosted.values()),
        ),
    )
    # By partition number and node id.
    reported: dict[int, dict[int, HostedReplica]] = {}
    for node_id, part in hosted.items():
        for replica in part.replicas:
            reported.setdefault(replica.partition, {})[node_id] = replica
    leaders = []
    for partition in partitions:
        replicas = reported.get(partition.number, {})
        for replica in replicas.values():
            usage.disk_bytes += replica.size_bytes
            usage.sealed_disk_bytes += replica.sealed_disk_bytes
            usage.sealed_record_bytes += replica.sealed_record_bytes
        leader = _leader(partition, replicas)
        leaders.append(leader)
        # Without a leader, the largest replica is the best estimate of the partition.
        main = leader or max(
            replicas.values(), key=lambda replica: replica.size_bytes, default=None
        )
        if main is not None:
            usage.size_bytes += main.size_bytes
            usage.record_count += max(0, main.high_watermark - main.log_start_offset)
        if with_partitions:
            _describe_partition(partition, replicas, leader, usage.partitions.add())
    tiered = archive.tiered_usage(image, topic, leaders)
    if tiered is not None:
        usage.archive.CopyFrom(tiered.total)
        for described, fields in zip(usage.partitions, tiered.partitions, strict=False):
            described.MergeFrom(fields)
    return usage


def _leader(
    partition: PartitionState, replicas: Mapping[int, HostedReplica]
) -> HostedReplica | None:
    """Return the report of the partition's leader, if that broker knows that it leads."""
    report = None if partition.leader_id is None else replicas.get(partition.leader_id)
    return report if report is not None and report.replica_ids else None


def _describe_partition(
    partition: PartitionState,
    replicas: Mapping[int, HostedReplica],
    leader: HostedReplica | None,
    usage: pb.PartitionUsage,
) -> None:
    usage.partition = partition.number
    lags = {}
    if leader is not None:
        usage.log_start_offset = leader.log_start_offset
        usage.high_watermark = leader.high_watermark
        columns = zip(leader.replica_ids, leader.lag_records, leader.lag_ms, strict=True)
        lags = {node_id: (records, ms) for node_id, records, ms in columns}
    for node_id in partition.replicas:
        replica = usage.replicas.add(node_id=node_id)
        if (report := replicas.get(node_id)) is not None:
            replica.size_bytes = report.size_bytes
            if report.HasField("stores_deleted_records"):
                # A follower outside the ISR may not know of the deletion yet.
                is_behind = report.log_start_offset < usage.log_start_offset
                replica.stores_deleted_records = report.stores_deleted_records or is_behind
        if node_id in lags:
            replica.lag_records, replica.lag_ms = lags[node_id]
