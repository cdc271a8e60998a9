"""Finds the waiting dead letters whose default protection a filling disk will end, without I/O."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from millstream.record.dead_letters import declared_sources
from millstream.shared.wording import counted
from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.default_protection import CONSUMER_GROUPS
from millstream_metadata.topics.queue_retention import DEAD_LETTER_QUEUES, group_ids
from millstream_protocol.v1 import usage_service_pb2 as usage_pb
from millstream_server.broker.monitoring.queue_health import (
    MayName,
    QueueNames,
    capped,
    filling_brokers,
    protection_end,
)
from millstream_server.cluster.health_rules import WARNING_SHARE, Finding, FindingCode, Severity
from millstream_server.runtime.text.code_spans import as_code


class ExposedBacklog(NamedTuple):
    """The waiting dead letters of a queue in a topic that has a replica on a filling disk. Those of
    ``CONSUMER_GROUPS`` are not counted."""

    group_id: str
    topic: TopicState
    waiting: int
    limit_ms: int
    broker_ids: set[int]


def exposed_backlogs(
    image: Image,
    listing: pb.ListQueuesResponse,
    defaults: Mapping[str, str],
    usage: Mapping[int, usage_pb.GetBrokerUsageResponse],
) -> Iterator[ExposedBacklog]:
    """Yield the backlogs that only the default protection keeps, on disks that are filling."""
    candidates = [
        (queue.group_id, topic, backlog.waiting)
        for queue in listing.queues
        for backlog in queue.dead_letter_backlogs
        if backlog.waiting and (topic := image.topic(backlog.topic)) is not None
    ]
    candidates += (
        (CONSUMER_GROUPS, topic, 0)
        for topic in image.topics.values()
        if declared_sources(topic.configs)
    )
    for group_id, topic, waiting in candidates:
        settings = topic_config.settings(topic.configs, defaults)
        limit_ms, _ = settings.retention_limits
        by_default = settings.default_protecting_queues - settings.protecting_queues
        if limit_ms is None or group_id not in by_default:
            continue
        if broker_ids := filling_brokers(usage, topic):
            yield ExposedBacklog(group_id, topic, waiting, limit_ms, broker_ids)


def aging_limits(backlogs: Iterable[ExposedBacklog]) -> list[usage_pb.TopicLimits]:
    """Return the limits beyond which the records of these topics are near their retention."""
    return [
        usage_pb.TopicLimits(
            topic_id=one.topic.topic_id, retention_ms=round(WARNING_SHARE * one.limit_ms)
        )
        for one in backlogs
    ]


def dead_letter_findings(
    backlogs: Sequence[ExposedBacklog],
    aging: Iterable[usage_pb.GetExpiredRecordsResponse],
    may_name: MayName,
) -> list[Finding]:
    """Name the backlogs in the topics that have records beyond ``aging_limits``."""
    old_ids = {one.topic_id for report in aging for one in report.partitions if one.record_count}
    texts = [_warning(one, may_name) for one in backlogs if one.topic.topic_id in old_ids]
    return capped(FindingCode.QUEUE_NEAR_RETENTION, Severity.WARNING, texts)


def _warning(backlog: ExposedBacklog, may_name: MayName) -> str:
    names = QueueNames.of(backlog.group_id, backlog.topic.name, may_name)
    end = protection_end(backlog.limit_ms, backlog.broker_ids)
    if backlog.group_id == CONSUMER_GROUPS:
        subject = as_code(names.topic) if names.is_named else "a topic"
        return (
            f"{subject} has old dead letters of consumer groups, and {end}: free up disk space, "
            f"trim the topic, or run {names.alter('retention.ms=-1')}"
        )
    named = group_ids(backlog.topic.configs, DEAD_LETTER_QUEUES)
    return (
        f"{names.subject} has {counted(backlog.waiting, 'waiting dead letter')}, and {end}: free "
        f"up disk space, retry the jobs, or run {names.protect(DEAD_LETTER_QUEUES, named)}"
    )
