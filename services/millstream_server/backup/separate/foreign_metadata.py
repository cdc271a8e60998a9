"""Finds the topics and erasures of another cluster in a point. This module is pure."""

from millstream_metadata.image_codec import CorruptImageError, decode_image
from millstream_metadata.metadata_version import NewerMetadataError
from millstream_server.archive.backup_objects.point import BackupPoint
from millstream_server.backup.rounds.cut import Cut


def foreign_topics(point: BackupPoint, cut: Cut) -> list[str]:
    """Return the topics in which a point has records of partitions that the cluster never had."""
    partition_counts = {topic.topic_id: len(topic.partitions) for topic in cut.topics}
    names = []
    for topic in point.topics:
        topic_id = bytes.fromhex(topic.topic_id)
        may_be_deleted = cut.former_topic_ids is None or topic_id in cut.former_topic_ids
        if topic.deleted_ms is not None or (may_be_deleted and topic_id not in partition_counts):
            continue
        numbers = [each.partition for each in topic.partitions if each.end_offset]
        if numbers and max(numbers) >= partition_counts.get(topic_id, 0):
            names.append(topic.name)
    return names


def has_foreign_erasure(point: BackupPoint, cut: Cut) -> bool:
    """Return True if a point has applied an erasure that the cluster does not know. Its manifests
    would skip the cluster's own erasure with that number."""
    try:
        erasures = decode_image(point.metadata).backups.erasures
    except CorruptImageError, NewerMetadataError:
        erasures = {}
    ids = tuple(erasure.erasure_id for erasure in erasures.values())
    return ids != cut.erasure_ids[: len(ids)]
