"""Lists the records that the archive and the backups have outside of a partition's log."""

from collections.abc import AsyncIterator
from typing import NamedTuple

from millstream_metadata.image_codec import decode_image
from millstream_metadata.topics import topic_config
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupDestination
from millstream_server.archive.backup_objects.manifest import decode_manifest
from millstream_server.archive.backup_objects.names import sequence_of
from millstream_server.archive.backup_objects.point import BackupPoint, backups_by_key
from millstream_server.archive.backup_objects.points import (
    newest_point,
    published_names,
    read_point,
)
from millstream_server.archive.broker.feature import binding_of
from millstream_server.archive.broker.reading.listing import EntryListing
from millstream_server.archive.broker.reading.reads import remote_reads
from millstream_server.archive.broker.reading.watched_store import WatchedStore
from millstream_server.archive.broker.writing.set_aside import has_entries
from millstream_server.archive.manifests.format import decode_page, ref_of
from millstream_server.archive.manifests.names import PartitionFolder, cluster_folder, root_of
from millstream_server.archive.store.errors import StoreError
from millstream_server.backup.divergence import has_lost_records, unrecorded_names
from millstream_server.backup.separate.tickets import list_tickets
from millstream_server.backup.source import CapturedLogState
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey


class OpenBackup(NamedTuple):
    """A point of the continuous backup or of a separate one."""

    store: WatchedStore
    root: str
    point: BackupPoint
    #: True if a later run of a separate backup is in progress, or was interrupted.
    has_later_run: bool = False


async def continuous_backup(replicas: Replicas) -> OpenBackup | None:
    """Return the committed point, if there is one. Raises StoreError and StorageError."""
    context = replicas.context
    image = context.cluster.image
    commit = image.backups.commit
    if commit is None:
        return None
    if not context.archiving.is_configured:
        raise StorageError(f"node {context.node_id} has no archive.url to read the backup")
    store = remote_reads(replicas).access.sources.store(context.archiving.url)
    root = root_of(image)
    point = await store.wait(read_point(store.objects, root, ref_of(commit.point)))
    return OpenBackup(store, root, point)


async def separate_backup(replicas: Replicas, known: BackupDestination) -> OpenBackup | None:
    """Return the newest point at a URL, if there is one. Raises StoreError and StorageError."""
    store = remote_reads(replicas).access.sources.store(known.url)
    root = f"{cluster_folder(replicas.context.cluster.image.cluster_id)}/{known.backup_id}"
    # A run removes its ticket after it has published its point, so this order misses neither.
    tickets = await store.wait(list_tickets(store.objects, root))
    if (point := await store.wait(newest_point(store.objects, root))) is None:
        return None
    return OpenBackup(store, root, point, any(sequence_of(key) > point.sequence for key in tickets))


async def backup_listing(
    context: BrokerContext, opened: OpenBackup, key: LogKey
) -> tuple[EntryListing, LogConfig] | None:
    """Return a partition of a backup with its timestamp type, or None if the backup lacks it.
    Raises StoreError."""
    store, root, point, _ = opened
    for topic in (topic for topic in point.topics if topic.topic_id == key.topic_id.hex()):
        for backup in (each for each in topic.partitions if each.partition == key.partition):
            folder = topic.folder(root, key.partition)
            manifest = await store.wait(
                store.manifests.load(folder, backup.manifest, decode_manifest)
            )
            offsets = range(manifest.start_offset, manifest.end_offset)
            configs = decode_image(topic.settings).topics[key.topic_id].configs
            settings = topic_config.settings(configs, context.config.topic_defaults)
            config = LogConfig(
                log_append_time=settings.original_log_append_time, was_retyped=settings.was_retyped
            )
            return EntryListing(key, store, folder, manifest.spans, offsets, is_backup=True), config
    return None


async def has_unscanned_backup(replicas: Replicas, replica: Replica) -> bool:
    """Return True if the continuous backup has records that a leader's log has lost. Raises
    ServiceError."""
    context = replicas.context
    log = replica.log
    backup = backups_by_key(await committed_point(context)).get(log.key)
    state = CapturedLogState(
        log_start_offset=log.start_offset,
        end_offset=log.written_end_offset,
        epochs=log.epochs.entries,
    )
    return backup is not None and has_lost_records(backup, state)


async def set_aside_listings(replicas: Replicas, key: LogKey) -> AsyncIterator[EntryListing]:
    """Yield the segments of each set-aside list of a partition. Raises StoreError and
    CorruptManifestError."""
    archive = replicas.context.archiving
    image = replicas.context.cluster.image
    if not archive.is_configured or image.archive.pointer(*key) is None:
        return
    store = remote_reads(replicas).access.sources.store(archive.url)
    folder = PartitionFolder.of(image, *key)
    async for listed in store.objects.objects(folder.published_path):
        if has_entries(listed.key):
            segments = decode_page(await store.objects.get(listed.key)).segments
            offsets = range(segments[0].base_offset, segments[-1].end_offset)
            yield EntryListing(key, store, folder, segments, offsets)


async def committed_point(broker: BrokerContext) -> BackupPoint | None:
    """Return the point of the continuous backup, if there is one. Raises ServiceError."""
    image = broker.cluster.image
    commit = image.backups.commit
    if commit is None:
        return None
    problem = f"broker {broker.node_id} cannot read the continuous backup, so nothing was erased"
    archive = binding_of(broker)
    if archive is None:
        raise ServiceError(Reason.INVALID_CONFIG, f"{problem}: set its archive.url")
    try:
        return await read_point(archive.store, root_of(image), ref_of(commit.point))
    except StoreError as error:
        raise ServiceError(Reason.UNAVAILABLE, f"{problem}: {error}", indeterminate=False) from None


async def unrecorded_backup_url(broker: BrokerContext) -> str:
    """Return the URL of a continuous backup that a rollback or a clone has left in the archive, or
    an empty string. Raises ServiceError."""
    image = broker.cluster.image
    archive = binding_of(broker)
    if archive is None or not image.archive.archive_id:
        return ""
    store = archive.store
    root = root_of(image)
    try:
        names = await published_names(store, root)
    except StoreError as error:
        message = f"cannot read the continuous backup, so nothing was erased: {error}"
        raise ServiceError(Reason.UNAVAILABLE, message, indeterminate=False) from None
    commit = (await broker.cluster.read_barrier()).backups.commit
    recorded = (commit.point.name, commit.sequence) if commit else ("", 0)
    return f"{store.url}/{root}/backups" if unrecorded_names(names, *recorded) else ""
