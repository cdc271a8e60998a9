"""Decides how a topic of a backup is recreated."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import asdict, replace

from millstream.shared.wording import counted
from millstream_metadata.clock.timeline import ClockJump, Timeline
from millstream_metadata.image import Image, TopicState
from millstream_metadata.image_codec import CorruptImageError, decode_image
from millstream_metadata.metadata_version import NewerMetadataError
from millstream_metadata.schemas import SchemaRegistry
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import backup_metadata_pb2 as pb
from millstream_protocol.v1.controller_service_pb2 import CreateRestoredTopic
from millstream_server.archive.backup_objects.names import MANIFEST
from millstream_server.archive.backup_objects.point import BackupPoint, TopicBackup
from millstream_server.archive.backup_objects.schemas import read_schemas
from millstream_server.archive.manifests.names import BACKUP
from millstream_server.archive.store.interface import ObjectStore

# The original may have held elections after the cut. Kafka clients ignore metadata with a lower
# epoch than they have seen, and detect truncation only after a higher one.
LEADER_EPOCH_STEP = 100_000
# Retention is extended if the age of a backup exceeds this part of it.
_RETENTION_PARTS = 10
_RETENTION_MAX = (1 << 63) - 1


class PointRestore(NamedTuple):
    """A point, its location, and the time at which its restore began."""

    url: str
    root: str
    point: BackupPoint
    time_ms: int
    # The content of ``point.schemas``, once it has been read.
    schemas: SchemaRegistry | None = None

    def original(self) -> Image:
        """Return the metadata of the cluster that was backed up. Raises ServiceError."""
        image = exported_image(self.point.metadata)
        return image if self.schemas is None else replace(image, schemas=self.schemas)

    async def with_schemas(self, store: ObjectStore) -> "PointRestore":
        """Read the point's schemas. Raises StoreError."""
        if not self.point.schemas:
            return self
        return self._replace(schemas=await read_schemas(store, self.root, self.point.schemas))


def exported_image(data: bytes) -> Image:
    """Decode the metadata in a point. Raises ServiceError."""
    try:
        return decode_image(data)
    except (CorruptImageError, NewerMetadataError) as error:
        raise ServiceError(Reason.UNSUPPORTED, f"cannot read the backup: {error}") from None


class BackupAge(NamedTuple):
    """The time since a backup's records were last live, and the unknown jumps before then."""

    age_ms: int
    original: Timeline

    @classmethod
    def of(
        cls, restore: PointRestore, original: Image, live_ms: int, known: tuple[ClockJump, ...]
    ) -> "BackupAge":
        """``original`` is the point's metadata, and ``live_ms`` a reading of its clock. ``known``
        has the jumps by which the restoring cluster dates records."""
        if {jump.from_ms for jump in original.clock.jumps} <= {jump.from_ms for jump in known}:
            return cls(Timeline(restore.time_ms, known).age_ms(live_ms), Timeline(live_ms))
        timeline = Timeline(restore.point.cut_ms, original.clock.jumps).at(live_ms)
        return cls(restore.time_ms - timeline.wall_ms, timeline)

    def apparent_ms(self, retention_ms: int) -> int:
        """Include the jumps that the original has ignored, because another cluster counts them."""
        return self.age_ms + self.original.skipped_within(retention_ms)


def extended_retention(limit: int, age: int) -> int:
    """Return a retention that lets the records of an old backup live as long after the restore as
    they would have lived after the cut. Both arguments have the same unit."""
    if 0 <= limit < age * _RETENTION_PARTS:
        return min(limit + age, _RETENTION_MAX)
    return limit


def retention_changes(
    topic: TopicState, defaults: Mapping[str, str], age: BackupAge
) -> dict[str, str]:
    """Return the settings that keep retention from deleting a topic's restored records."""
    limit_ms, _ = topic_config.settings(topic.configs, defaults).retention_limits
    if topic.internal or limit_ms is None:
        return {}
    extended_ms = extended_retention(limit_ms, age.apparent_ms(limit_ms))
    return {} if extended_ms == limit_ms else {"retention.ms": str(extended_ms)}


def missed_partitions(topic: TopicState, backup: TopicBackup | None) -> Iterator[str]:
    """Yield a warning if the last cut did not include all partitions of a topic."""
    current = sum(item.stale_since_ms is None for item in backup.partitions) if backup else 0
    missed = len(topic.partitions) - current
    if missed:
        yield (
            f"the last backup missed {counted(missed, 'partition')} of {topic.name}, "
            "so some or all records there are missing"
        )


def creation_of(
    restore: PointRestore,
    topic: TopicState,
    backup: TopicBackup | None,
    changes: Mapping[str, str],
    *,
    includes_trimmed: bool = False,
) -> CreateRestoredTopic:
    """Return the request that recreates a topic with its name and id, and with changed settings."""
    partitions = backup.partitions if backup else ()
    epochs = [partition.leader_epoch for partition in topic.partitions]
    epochs += [partition.last_epoch for partition in partitions]
    # With their full names, the manifests of 10,000 partitions may not fit into a Raft entry.
    suffix = f"{BACKUP}{MANIFEST}"
    if not all(partition.manifest.name.endswith(suffix) for partition in partitions):
        suffix = ""
    attachment = pb.AttachSources(
        topic_id=topic.topic_id,
        leader_epoch=max(epochs) + LEADER_EPOCH_STEP,
        shared=pb.RestoreSource(
            url=restore.url,
            root=restore.root,
            source_topic_id=topic.topic_id,
            time_ms=restore.time_ms,
            manifest=pb.StoredObject(name=suffix),
        ),
    )
    for partition in partitions:
        if partition.end_offset:
            manifest = replace(
                partition.manifest, name=partition.manifest.name.removesuffix(suffix)
            )
            attachment.sources.add(
                partition=partition.partition,
                manifest=pb.StoredObject(**asdict(manifest)),
                start_offset=(
                    partition.start_offset if includes_trimmed else partition.log_start_offset
                ),
                end_offset=partition.end_offset,
                size_bytes=partition.size_bytes,
            )
    return CreateRestoredTopic(
        name=topic.name,
        internal=topic.internal,
        configs=topic_config.altered(topic.configs, changes, (), {}),
        partition_count=len(topic.partitions),
        replication_factor=len(topic.partitions[0].target),
        attachment=attachment,
    )
