"""Combines the archive's pointers with the leaders' reports of their uploads, without I/O."""

from collections.abc import Sequence

from millstream.v1 import monitoring_service_pb2 as pb
from millstream_metadata.archive import ArchivePointer
from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics import tiering
from millstream_protocol.v1.usage_service_pb2 import HostedReplica
from millstream_server.broker.features.archive import TieredUsage

_BEST_FIRST = (
    pb.ARCHIVE_STATE_ACTIVE,
    pb.ARCHIVE_STATE_UNSPECIFIED,
    pb.ARCHIVE_STATE_PAUSED,
    pb.ARCHIVE_STATE_BEHIND,
    pb.ARCHIVE_STATE_STOPPED,
)


def is_tiered(image: Image, topic: TopicState) -> bool:
    """Return True if a topic uses the archive, or still has records in it."""
    if not tiering.was_ever_tiered(topic.configs):
        return False
    has_records = image.archive.has_segments(topic.topic_id, len(topic.partitions))
    return has_records or tiering.is_tiered(topic.configs)


def has_tiered_topics(image: Image) -> bool:
    """Return True if every broker needs the archive."""
    return any(is_tiered(image, topic) for topic in image.topics.values())


def resume_advice(topic: str) -> str:
    """Say how to continue uploads that have stopped."""
    return (
        "unless another copy of this cluster uses the archive, run "
        f"`millstream topic resume-archiving {topic}`"
    )


def tiered_usage(
    image: Image, topic: TopicState, leaders: Sequence[HostedReplica | None]
) -> TieredUsage | None:
    """Combine the reports of a topic's leaders. Return None unless the topic is tiered."""
    if not is_tiered(image, topic):
        return None
    partitions = [
        of_partition(image.archive.pointer(topic.topic_id, partition.number), leader)
        for partition, leader in zip(topic.partitions, leaders, strict=True)
    ]
    return TieredUsage(of_topic([usage.archive for usage in partitions]), partitions)


def of_partition(pointer: ArchivePointer | None, leader: HostedReplica | None) -> pb.PartitionUsage:
    """Return the fields that only a tiered partition has. The sizes need no leader."""
    usage = pb.PartitionUsage(archive=leader.uploads if leader else pb.ArchiveUsage())
    if leader is not None:
        usage.local_start_offset = leader.local_start_offset
    if pointer is not None and pointer.segment_count:
        start_offset = max(pointer.start_offset, leader.log_start_offset if leader else 0)
        usage.archive_end_offset = pointer.end_offset
        usage.archive.size_bytes = pointer.size_bytes
        usage.archive.record_count = max(0, pointer.end_offset - start_offset)
        usage.archive.stores_deleted_records |= pointer.start_offset < start_offset
    return usage


def of_topic(partitions: Sequence[pb.ArchiveUsage]) -> pb.ArchiveUsage:
    """Return the sums of a topic's partitions, with their highest lag and their worst state."""
    worst = max(partitions, key=lambda partition: _BEST_FIRST.index(partition.state))
    total = pb.ArchiveUsage(
        size_bytes=sum(partition.size_bytes for partition in partitions),
        record_count=sum(partition.record_count for partition in partitions),
        state=worst.state,
        problem=worst.problem,
        stores_deleted_records=any(partition.stores_deleted_records for partition in partitions),
    )
    if all(partition.HasField("lag_ms") for partition in partitions):
        total.backlog_bytes = sum(partition.backlog_bytes for partition in partitions)
        total.lag_ms = max(partition.lag_ms for partition in partitions)
    return total
