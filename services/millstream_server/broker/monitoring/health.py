"""Applies the health rules to the image and to what the other nodes report, without I/O."""

from collections.abc import Collection, Iterable, Mapping
from operator import attrgetter
from typing import NamedTuple

from millstream.v1 import monitoring_service_pb2 as pb
from millstream.v1.broker_service_pb2 import DescribeLogDirsResponse
from millstream.v1.metadata_service_pb2 import DescribeQuorumResponse
from millstream_metadata.image import Image, NodeState
from millstream_protocol.v1.usage_service_pb2 import GetBrokerUsageResponse, SealingLag
from millstream_server.cluster.health_rules import (
    ClusterFacts,
    DiskFacts,
    Finding,
    NodeFacts,
    PartitionFacts,
    RetentionFacts,
    SealingLagFacts,
    Severity,
    counts_of,
    find_problems,
    worst,
)
from millstream_server.runtime.rpc.access import TOPIC, Access

_STATUSES = {
    Severity.OK: pb.HEALTH_STATUS_OK,
    Severity.WARNING: pb.HEALTH_STATUS_WARNING,
    Severity.CRITICAL: pb.HEALTH_STATUS_CRITICAL,
}


class NodeReports(NamedTuple):
    """The facts that are not in the image, as the other nodes reported them."""

    #: Empty if the quorum did not respond.
    quorum: DescribeQuorumResponse
    disks: Mapping[int, DescribeLogDirsResponse]
    silent_broker_ids: Collection[int]
    transaction_ages_ms: Mapping[tuple[bytes, int], int]
    usage: Mapping[int, GetBrokerUsageResponse]


def cluster_facts(image: Image, reports: NodeReports) -> ClusterFacts:
    """Return the input of the rules."""
    quorum = reports.quorum
    waiting_ids = _brokers_awaiting_uploads(image, reports.usage)
    return ClusterFacts(
        nodes=[_node_facts(node) for node in image.nodes.values()],
        partitions=[
            PartitionFacts(
                topic.name,
                partition.number,
                partition.leader_id is not None,
                len(partition.replicas),
                len(partition.isr),
                len(partition.isr) < partition.min_isr,
                partition.target,
                reports.transaction_ages_ms.get((topic.topic_id, partition.number), 0),
                partition.damaged,
                (topic.topic_id, partition.number) in image.possible_losses,
            )
            # A finding names only its first few partitions, so the users' topics come first.
            for topic in sorted(image.topics.values(), key=attrgetter("internal", "name"))
            for partition in topic.partitions
        ],
        has_controller=bool(image.controller_id),
        quorum_has_leader=quorum.HasField("leader_id"),
        disconnected_voter_ids=[node.node_id for node in quorum.nodes if not node.connected],
        disk_problems={
            node_id: reason
            for node_id, response in reports.disks.items()
            for log_dir in response.log_dirs
            if (reason := log_dir.refusal or log_dir.offline_reason)
        },
        silent_broker_ids=reports.silent_broker_ids,
        voter_ids=[node.node_id for node in quorum.nodes],
        retention=[
            RetentionFacts(name, applied, image.retention.configured(name))
            for name, applied in image.retention.applied().items()
        ],
        disks=[
            _disk_facts(image, response)._replace(awaits_uploads=node_id in waiting_ids)
            for node_id, response in sorted(reports.usage.items())
            if response.usage.node_id == node_id and response.usage.disk_total_bytes
        ],
    )


def _brokers_awaiting_uploads(
    image: Image, usage: Mapping[int, GetBrokerUsageResponse]
) -> set[int]:
    """Only a leader reports its uploads, but the backlog fills the disks of all replicas."""
    waiting = {
        (fault.topic_id, fault.partition)
        for response in usage.values()
        for fault in (*response.archive.behind, *response.archive.stopped, *response.archive.paused)
        if fault.backlog_bytes
    }
    return {
        node_id
        for topic_id in {topic_id for topic_id, _ in waiting} & image.topics.keys()
        for partition in image.topics[topic_id].partitions
        if (topic_id, partition.number) in waiting
        for node_id in partition.replicas
    }


def _disk_facts(image: Image, response: GetBrokerUsageResponse) -> DiskFacts:
    def names(topic_ids: Iterable[bytes]) -> list[str]:
        return [image.topics[topic_id].name for topic_id in topic_ids if topic_id in image.topics]

    usage = response.usage
    disk = response.disk
    return DiskFacts(
        usage.node_id,
        usage.disk_total_bytes,
        usage.disk_free_bytes,
        is_filling=disk.is_filling,
        full_in_ms=disk.full_in_ms if disk.HasField("full_in_ms") else None,
        growing_topics=names(disk.growing_topic_ids),
        rejected_topics=sorted(names(disk.rejected_topic_ids)),
        limit_bytes=disk.limit_bytes,
        limit_obstacle=disk.limit_obstacle,
        sealing_obstacle=disk.sealing_obstacle,
        sealing_lag=_lag_facts(image, disk.sealing_lag) if disk.HasField("sealing_lag") else None,
        limit_has_deleted=disk.limit_has_deleted,
        damaged_folders=sorted(disk.damaged_folders),
        damaged_bytes=sum(disk.damaged_folders.values()),
    )


def _lag_facts(image: Image, lag: SealingLag) -> SealingLagFacts:
    topic = image.topics.get(lag.busy_topic_id)
    busy_topic = "" if topic is None else topic.name
    return SealingLagFacts(
        lag.backlog_bytes, lag.workers, lag.remedy, busy_topic, lag.busy_partition
    )


def _node_facts(node: NodeState) -> NodeFacts:
    ports = [(listener.name, "listeners") for listener in node.listeners if listener.port]
    ports += [
        (listener.name, "kafka.listener") for listener in node.listeners if listener.kafka_port
    ]
    return NodeFacts(
        node.node_id, node.roles, node.fenced, node.host, node.rack, node.decommissioning, ports
    )


def health_response(
    facts: ClusterFacts, access: Access, further: Iterable[Finding] = ()
) -> pb.DescribeHealthResponse:
    """Return the findings, which name only the topics that the caller may describe."""
    findings = [*find_problems(facts, lambda topic: access.permits(TOPIC, topic)), *further]
    counts = counts_of(facts)
    return pb.DescribeHealthResponse(
        status=_STATUSES[worst(findings)],
        findings=[
            pb.HealthFinding(
                status=_STATUSES[finding.severity],
                code=finding.code,
                text=finding.text,
                node_ids=finding.node_ids,
                advisory=finding.advisory,
            )
            for finding in findings
        ],
        topic_count=counts.topics,
        partition_count=counts.partitions,
        broker_count=counts.brokers,
        coordinator_count=counts.coordinators,
        leaderless_partition_count=counts.leaderless_partitions,
        under_replicated_partition_count=counts.under_replicated_partitions,
    )
