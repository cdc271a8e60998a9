"""Decides the metadata writes that turn an empty cluster into the cluster of a backup point.

The first write stores the *origin*, which marks the import as begun. Then follow the end offsets,
the credentials and ACLs, the schemas, the topics, and the catalog of searches and alerts. The last
write marks the import as complete. The records are not copied here: each partition gets a restore
source, from which its replicas seed their logs.
"""

from collections.abc import Iterator
from copy import deepcopy

from millstream_metadata import exact_case
from millstream_metadata.clock.decisions import inherited_jumps
from millstream_metadata.clock.state import jump_records
from millstream_metadata.clock.timeline import Timeline
from millstream_metadata.default_retention import LOG_RETENTION_MS, OFFSETS_RETENTION_MINUTES
from millstream_metadata.image import ERASURES_TOPIC, TRANSACTIONS_TOPIC, Image, TopicState
from millstream_metadata.metadata_version import EXACT_CASE_VERSION
from millstream_metadata.security_records import snapshot_of
from millstream_protocol.v1 import backup_metadata_pb2 as pb
from millstream_protocol.v1 import controller_service_pb2 as controller_pb
from millstream_protocol.v1.schema_record_pb2 import ChangeSchemas
from millstream_server.backup.restoring.pieces import pieces_of
from millstream_server.backup.restoring.topics import (
    BackupAge,
    PointRestore,
    creation_of,
    extended_retention,
    missed_partitions,
    retention_changes,
)

_UNITS_MS = {LOG_RETENTION_MS: 1, OFFSETS_RETENTION_MINUTES: 60_000}


class ClusterImport:
    """The import of one point."""

    def __init__(self, restore: PointRestore) -> None:
        """Raises ServiceError if this release cannot read the point's metadata."""
        self._restore = restore
        self.original = restore.original()
        cut_ms = restore.point.cut_ms
        jumps = self.original.clock.jumps
        self._clock_jumps = jumps and inherited_jumps(Timeline(cut_ms, jumps), restore.time_ms)
        self._age = BackupAge.of(restore, self.original, cut_ms, self._clock_jumps)
        self._backups = {
            bytes.fromhex(backup.topic_id): backup
            for backup in restore.point.topics
            if bytes.fromhex(backup.topic_id) in self.original.topics
        }

    @property
    def was_secured(self) -> bool:
        """True if the original had users, tokens or ACLs."""
        security = self.original.security
        return bool(security.credentials or security.tokens or security.acls)

    def requests(self, image: Image) -> Iterator[controller_pb.ExecuteRequest]:
        """Yield the writes in order. After a failure, all of them can be executed again."""
        request = controller_pb.ExecuteRequest
        origin = self._origin(image)
        yield request(change_backups=pb.ChangeBackups(origin=origin))
        del origin.erasures[:]
        ends = [
            pb.RestoredEnds(topic_id=topic_id, end_offsets=self._end_offsets(topic))
            for topic_id, topic in self.original.topics.items()
        ]
        for piece in pieces_of(pb.RestoreOrigin(ends=ends)):
            piece.MergeFrom(origin)
            yield request(change_backups=pb.ChangeBackups(origin=piece))
        for security in pieces_of(snapshot_of(self.original.security)):
            yield request(alter_security=controller_pb.AlterSecurity(change=security))
        for number, schemas in enumerate(self._schema_changes(image), 1):
            schemas.revision = image.schemas.revision + number
            yield request(change_schemas=schemas)
        # Coordinators drop the offsets of unknown topics, so the internal topics come last.
        for topic in sorted(self.original.topics.values(), key=lambda t: (t.internal, t.name)):
            starts_empty = topic.internal and topic.name == TRANSACTIONS_TOPIC
            backup = None if starts_empty else self._backups.get(topic.topic_id)
            creation = creation_of(self._restore, topic, backup, self._changes(topic))
            yield request(create_restored_topic=creation)
        items = self.original.catalog
        if self.original.metadata_version < EXACT_CASE_VERSION <= image.metadata_version:
            items = exact_case.migrated(items)
        for number, catalog in enumerate(pieces_of(items.snapshot_for_import()), 1):
            catalog.revision = image.catalog.revision + number
            yield request(alter_catalog=controller_pb.AlterCatalog(change=catalog))
        origin.is_imported = True
        yield request(change_backups=pb.ChangeBackups(origin=origin))

    def warnings(self) -> Iterator[str]:
        """Yield the ways in which the restored cluster differs from the original."""
        if self._retention() != self.original.retention.remembered:
            yield (
                "the default retention is extended by the backup's age, so that restored data does "
                "not expire at once; `millstream cluster confirm-retention` undoes that"
            )
        topics = self.original.topics.values()
        names = sorted(topic.name for topic in topics if self._changes(topic))
        if names:
            yield (
                f"retention.ms of {', '.join(names)} is extended by the backup's age; "
                "`millstream topic alter-config` changes it"
            )
        for topic in topics:
            if topic.name != TRANSACTIONS_TOPIC:
                yield from missed_partitions(topic, self._backups.get(topic.topic_id))
        names = sorted(self.original.catalog.destinations)
        if names:
            yield (
                f"backups omit the URLs of alert destinations; enter {', '.join(names)} again with "
                "`millstream alert destination create`"
            )

    def _schema_changes(self, image: Image) -> Iterator[ChangeSchemas]:
        """The changes have no ``next_id``, because the original may have allocated the following
        ids after the cut. The first registration then chooses a new random id."""
        original = self.original.schemas
        missing_ids = sorted(original.schemas.keys() - image.schemas.schemas.keys())
        yield from pieces_of(
            ChangeSchemas(
                schemas=[original.schemas[schema_id] for schema_id in missing_ids],
                subjects=original.subjects.values(),
            )
        )
        if original.settings.ByteSize():
            yield ChangeSchemas(settings=original.settings)

    def _changes(self, topic: TopicState) -> dict[str, str]:
        # The default retention is extended for the whole cluster instead.
        return retention_changes(topic, {"retention.ms": "-1"}, self._age)

    def _retention(self) -> dict[str, int]:
        limits = dict(self.original.retention.remembered)
        for name in limits.keys() & _UNITS_MS.keys():
            limits[name] = extended_retention(limits[name], self._age.age_ms // _UNITS_MS[name])
        return limits

    def _origin(self, image: Image) -> pb.RestoreOrigin:
        point = self._restore.point
        return pb.RestoreOrigin(
            url=self._restore.url,
            root=self._restore.root,
            cluster_id=point.cluster_id,
            cut_ms=point.cut_ms,
            sequence=point.sequence,
            time_ms=self._restore.time_ms,
            next_producer_id=self.original.next_producer_id,
            retention=self._retention(),
            erasures=self._erasures(image),
            clock_jumps=jump_records(self._clock_jumps),
            initial_metadata_version=self.original.initial_metadata_version,
        )

    def _end_offsets(self, topic: TopicState) -> list[int]:
        backup = self._backups.get(topic.topic_id)
        ends = {item.partition: item.end_offset for item in backup.partitions} if backup else {}
        return [ends.get(number, 0) for number in range(len(topic.partitions))]

    def _erasures(self, image: Image) -> Iterator[pb.Erasure]:
        """Yield the erasures, of which those that a manifest lacks begin again."""
        log = self.original.topic(ERASURES_TOPIC)
        for erasure in map(deepcopy, self.original.backups.erasures.values()):
            if log is None or erasure.log_end_offset > self._end_offsets(log)[0]:
                return  # It began after the cut.
            is_applied = all(
                partition.erasure >= erasure.number
                for topic_id in self._backups.keys() & set(erasure.topic_ids)
                for partition in self._backups[topic_id].partitions
            )
            erasure.pass_number = 1
            erasure.found = False
            del erasure.reported_node_ids[:]
            erasure.are_replicas_clean = is_applied
            erasure.is_backup_clean = is_applied or not image.archive.archive_id
            yield erasure
