"""Finds the topics whose retention a change lowers, and sums up what they lose, without I/O."""

from collections.abc import Iterable, Sequence

from millstream.v1 import monitoring_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_metadata.topics import tiering, topic_config
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import usage_service_pb2 as usage_pb
from millstream_server.cluster.node_retention import NodeRetention
from millstream_server.cluster.topic_lookup import topic_by_name
from millstream_server.runtime.rpc.access import TOPIC, Access, Operation


def lowered_limits(
    image: Image, request: pb.PreviewRetentionRequest, retention: NodeRetention
) -> list[usage_pb.TopicLimits]:
    """Return the new limits of the topics whose retention the change lowers, sorted by name.
    Raises ServiceError."""
    defaults = retention.topic_configs
    if request.topic:
        topic = topic_by_name(image, request.topic)
        configs = topic_config.altered(topic.configs, request.set, request.unset, defaults)
        stored = tiering.marked(configs) if image.archive.archive_id else configs
        changes = [(topic, topic_config.settings(stored, defaults))]
    elif request.set or request.unset:
        raise ServiceError(Reason.INVALID_REQUEST, "topic: this field is required with settings")
    else:
        confirmed = retention.confirmed_topic_configs()
        topics = sorted(image.topics.values(), key=lambda topic: topic.name)
        changes = [(topic, topic_config.settings(topic.configs, confirmed)) for topic in topics]
    lowered = []
    for topic, changed in changes:
        before = topic_config.settings(topic.configs, defaults)
        ends_tiering = before.tiering and not changed.tiering
        ends_protection = (before.protecting_queues - changed.protecting_queues) or (
            changed.retention_limits[0] is not None
            and before.default_protecting_queues - _keeping_queues(changed)
        )
        is_lower = any(map(_is_lower, changed.retention_limits, before.retention_limits))
        if ends_tiering or ends_protection or is_lower:
            age_ms, size_bytes = changed.retention_limits
            # The default protection does not hold against a limit on the size.
            queues = _keeping_queues(changed) if size_bytes is None else changed.protecting_queues
            lowered.append(
                usage_pb.TopicLimits(
                    topic_id=topic.topic_id,
                    retention_ms=age_ms,
                    retention_bytes=size_bytes,
                    ends_tiering=ends_tiering,
                    protecting_queues=sorted(queues),
                )
            )
    return lowered


def _keeping_queues(settings: topic_config.TopicSettings) -> frozenset[str]:
    return settings.protecting_queues | settings.default_protecting_queues


def _is_lower(limit: int | None, former: int | None) -> bool:
    return limit is not None and (former is None or limit < former)


def preview_response(
    image: Image,
    request: pb.PreviewRetentionRequest,
    lowered: Sequence[usage_pb.TopicLimits],
    reports: Iterable[usage_pb.GetExpiredRecordsResponse],
    access: Access,
) -> pb.PreviewRetentionResponse:
    """Sum up the reports of the leaders for each topic that the caller may describe."""
    # During a failover, two brokers may report the same partition.
    by_partition = {
        (expired.topic_id, expired.partition): expired
        for report in reports
        for expired in report.partitions
    }
    response = pb.PreviewRetentionResponse()
    for limits in lowered:
        topic = image.topics[limits.topic_id]
        if not request.topic and not access.permits(TOPIC, topic.name, Operation.DESCRIBE):
            response.hidden_topic_count += 1
            continue
        keys = [(topic.topic_id, partition.number) for partition in topic.partitions]
        found = [by_partition[key] for key in keys if key in by_partition]
        response.topics.add(
            topic=topic.name,
            record_count=sum(expired.record_count for expired in found),
            size_bytes=sum(expired.size_bytes for expired in found),
            missing_partition_count=len(keys) - len(found),
        )
    if not request.topic:
        applied = image.retention.applied()
        for name, configured in image.retention.pending().items():
            response.pending.add(setting=name, applied=applied[name], configured=configured)
    return response
