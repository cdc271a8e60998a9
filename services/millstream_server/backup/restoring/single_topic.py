"""Plans the restore of one topic into a running cluster."""

from collections.abc import AsyncIterator

from millstream.shared.units.formats import format_timestamp
from millstream_metadata.default_retention import as_topic_configs
from millstream_metadata.image import Image
from millstream_metadata.topics.default_protection import queues_before_default
from millstream_metadata.topics.queue_retention import DEAD_LETTER_QUEUES, QUEUES, protecting_queues
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import CreateRestoredTopic
from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.backup_objects.manifest import BackupGap
from millstream_server.archive.backup_objects.point import BackupPoint, TopicBackup
from millstream_server.backup.restoring.topic_schemas import TopicSchemas
from millstream_server.backup.restoring.topics import (
    BackupAge,
    PointRestore,
    creation_of,
    exported_image,
    missed_partitions,
    retention_changes,
)

_UNLIMITED = {"retention.ms": "-1", "retention.bytes": "-1"}


def has_records(point: BackupPoint, name_or_id: str) -> bool:
    """Return True if a point has a manifest of a topic with this name or id."""
    return any(
        name_or_id in (each.name, each.topic_id) and each.partitions for each in point.topics
    )


def find_topic(point: BackupPoint, name_or_id: str) -> TopicBackup:
    """Return the only topic with this name or id. Raises ServiceError."""
    found = [topic for topic in point.topics if name_or_id in (topic.name, topic.topic_id)]
    if not found:
        raise ServiceError(
            Reason.UNKNOWN_RESOURCE,
            f"the backup of {format_timestamp(point.cut_ms)} has no topic {name_or_id[:250]!r}; "
            "it keeps deleted topics for backup.retention.ms",
        )
    if len(found) > 1:
        choices = ", ".join(
            f"{topic.topic_id} (deleted before {format_timestamp(topic.deleted_ms)})"
            if topic.deleted_ms
            else f"{topic.topic_id} (the newest)"
            for topic in found
        )
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"the backup has several topics named {name_or_id}; pass one of their ids instead, "
            f"with --as: {choices}",
        )
    return found[0]


def plan_schemas(
    image: Image, restore: PointRestore, backup: TopicBackup, new_name: str
) -> TopicSchemas:
    """Return the schemas that the topic may need. Raises ServiceError."""
    (topic,) = exported_image(backup.settings).topics.values()
    return TopicSchemas(restore.original(), topic, new_name, image.schemas)


def plan_creation(
    image: Image, restore: PointRestore, backup: TopicBackup, new_name: str
) -> tuple[CreateRestoredTopic, list[str]]:
    """Return the request that creates the topic, and the ways in which it differs from the
    original. Raises ServiceError."""
    original = exported_image(restore.point.metadata)
    (topic,) = exported_image(backup.settings).topics.values()
    if topic.internal:
        raise ServiceError(
            Reason.INTERNAL_TOPIC, f"{topic.name} is restored only with the whole cluster"
        )
    defaults = as_topic_configs(original.retention.remembered)
    # A broker's default may be lower than the one under which the records were kept.
    own_defaults = as_topic_configs(image.retention.applied())
    changes = {
        name: value
        for name, value in defaults.items()
        if name not in topic.configs and value != own_defaults.get(name)
    }
    age = BackupAge.of(
        restore, original, backup.deleted_ms or restore.point.cut_ms, image.clock.jumps
    )
    changes |= retention_changes(topic, defaults, age)
    if any(item.start_offset < item.log_start_offset for item in backup.partitions):
        changes = _UNLIMITED  # Retention may be what deleted these records.
    if queues_before_default(topic.configs, {}):
        changes = _UNLIMITED  # No queue is registered with the new topic, whose jobs may be old.
    if protecting_queues(topic.configs) and new_name != topic.name:
        # No queue reads the copy, whose unfinished jobs may be far older than its retention.
        changes = _UNLIMITED | {
            name: "" for name in (QUEUES, DEAD_LETTER_QUEUES) if name in topic.configs
        }
    creation = creation_of(restore, topic, backup, changes, includes_trimmed=True)
    creation.name = new_name
    applied = min((item.erasure for item in backup.partitions), default=0)
    creation.applied_erasure_ids.extend(
        erasure.erasure_id
        for erasure in original.backups.erasures.values()
        if erasure.number <= applied
    )
    warnings = list(missed_partitions(topic, backup))
    if changes:
        settings = " and ".join(f"{name}={value}" for name, value in changes.items())
        warnings.append(
            f"the topic gets {settings}, so that its records do not expire at once; "
            "`millstream topic alter-config` changes that"
        )
    return creation, warnings


async def gaps_of(loader: BackupLoader, root: str, backup: TopicBackup) -> AsyncIterator[str]:
    """Describe the records that no backup has seen. Raises StoreError."""
    for item in backup.partitions:
        if item.start_offset < item.log_start_offset:
            folder = backup.folder(root, item.partition)
            manifest = await loader.manifest(folder, item.manifest)
            async for entry in loader.entries(folder, manifest, 0, item.log_start_offset):
                if isinstance(entry, BackupGap):
                    yield (
                        f"partition {item.partition} lacks the offsets {entry.base_offset} to "
                        f"{entry.end_offset - 1}, which the backup never saw or has lost"
                    )
