"""``RestoreTopic``: reads a backup point, and has the controller create one of its topics."""

from collections.abc import Iterable
from functools import partial

from millstream.shared.units.formats import format_timestamp
from millstream.v1 import restore_service_pb2 as pb
from millstream_metadata.clock.timeline import Timeline
from millstream_metadata.decisions.topics import check_restorable
from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit
from millstream_protocol.v1.controller_service_pb2 import CreateRestoredTopic, ExecuteRequest
from millstream_protocol.v1.schema_record_pb2 import ChangeSchemas
from millstream_server.archive.backup_objects import points
from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.broker.feature import binding_of
from millstream_server.archive.manifests.format import ref_of
from millstream_server.archive.manifests.names import cluster_folder, root_of
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.archive.store.opening import open_store
from millstream_server.backup.divergence import unrecorded_names
from millstream_server.backup.restoring import single_topic
from millstream_server.backup.restoring.topic_schemas import TopicSchemas
from millstream_server.backup.restoring.topics import PointRestore
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.resources.jobs import run_job
from millstream_server.catalog.optimistic_writes import ATTEMPTS_MAX, keeps_changing
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.schemas.serving.store import ConfirmSchemas


async def restore_topic(
    context: BrokerContext, confirm: ConfirmSchemas, request: pb.RestoreTopicRequest, caller: Caller
) -> pb.RestoreTopicResponse:
    """Create the topic. Raises ServiceError."""
    image = await context.cluster.read_barrier()
    url = request.url or (image.backups.origin.url if image.backups.origin else "")
    restore_from = partial(_restore, context, confirm, request, caller)
    missing = ""
    newer = ""
    try:
        if not request.url:
            newer = await _unrecorded_backup(context)
            own = await _continuous_backup(context)
            has_topic = own is not None and single_topic.has_records(own[1].point, request.topic)
            if newer and not has_topic:
                raise points.NoSingleBackupError(
                    f"the cluster's own backup has no topic {request.topic[:250]!r}, but {newer}"
                )
            if own:
                archive_store, found = own
                if not url or has_topic:
                    taken = format_timestamp(found.point.cut_ms)
                    older = f"the topic comes from the cluster's own backup of {taken}, but {newer}"
                    warnings = [older] if newer else []
                    return await restore_from(archive_store, found, warnings)
                missing = f"the continuous backup has no topic {request.topic[:250]!r}, and "
            elif not url:
                raise points.NoSingleBackupError(
                    f"the cluster has no continuous backup: {_url_advice(image)}"
                )
        config = context.config.archive
        store = open_store(url, endpoint=config.endpoint, region=config.region)
        try:
            chosen = await _choose(image, store, request, context.clock.timeline())
            return await restore_from(store, *chosen)
        finally:
            await store.close()
    except points.NoSingleBackupError as error:
        raise ServiceError(Reason.INVALID_REQUEST, str(error)) from None
    except StoreError as error:
        advice = f"note that {newer}" if newer else _url_advice(image, context.archiving.url)
        raise ServiceError(
            Reason.INVALID_CONFIG,
            f"{missing}broker {context.node_id} cannot read the backup: {error}; "
            + (error.action if request.url else f"{error.action}, or {advice}"),
        ) from None


def _url_advice(image: Image, archive_url: str = "") -> str:
    """The archive's URL leads to an older point if the committed one is lost."""
    urls = filter(None, [archive_url, *sorted(image.backups.destinations)[:5]])
    known = ", ".join(dict.fromkeys(urls))
    return "pass the URL of a backup with --from" + (f", such as {known}" if known else "")


async def _choose(
    image: Image, store: ObjectStore, request: pb.RestoreTopicRequest, now: Timeline
) -> tuple[points.FoundBackup, list[str]]:
    """Return a backup, and warnings about the choice. The default is the cluster's own backup, or
    the one that it was restored from if only that has the topic."""
    ids = {image.archive.archive_id, *(d.backup_id for d in image.backups.destinations.values())}
    roots = [f"{cluster_folder(image.cluster_id)}/{each}" for each in sorted(ids) if each]
    parent = image.backups.origin.root if image.backups.origin else ""
    related = (
        [] if request.backup else await points.backups_at(store, filter(None, [*roots, parent]))
    )
    warnings: list[str] = []
    if not related:
        choice = request.backup if request.url else parent
        return await points.find_backup(store, choice, warnings.append), warnings
    found = max(
        related,
        key=lambda each: (
            single_topic.has_records(each.point, request.topic),
            each.root != parent,
            now.as_known().corrected(each.point.cut_ms),
        ),
    )
    if found.root == parent or not request.url:
        warnings.append(
            f"the topic comes from {store.url}/{found.root}, "
            f"as of {format_timestamp(found.point.cut_ms)}"
            + (
                "; the cluster was restored from that backup, so its erasures do not reach it"
                if found.root == parent
                else ""
            )
        )
    return found, warnings


async def _unrecorded_backup(context: BrokerContext) -> str:
    """Describe a point that the cluster has not recorded, or return an empty string. It may be a
    clone's, so a restore never uses it by default."""
    archive = binding_of(context)
    if archive is None or not context.cluster.image.archive.archive_id:
        return ""
    names = await points.published_names(archive.store, root_of(context.cluster.image))
    commit = (await context.cluster.read_barrier()).backups.commit or BackupCommit()
    if not unrecorded_names(names, commit.point.name, commit.sequence):
        return ""
    return (
        "the archive has a newer backup that this cluster has no record of, as after a rollback; "
        f"to restore from that one, pass --from {archive.store.url}"
    )


async def _continuous_backup(
    context: BrokerContext,
) -> tuple[ObjectStore, points.FoundBackup] | None:
    image = context.cluster.image
    archive = binding_of(context)
    if archive is None or image.backups.commit is None:
        return None
    root = root_of(image)
    point = await points.read_point(archive.store, root, ref_of(image.backups.commit.point))
    return archive.store, points.FoundBackup(root, point)


async def _restore(
    context: BrokerContext,
    confirm: ConfirmSchemas,
    request: pb.RestoreTopicRequest,
    caller: Caller,
    store: ObjectStore,
    found: points.FoundBackup,
    choice_warnings: list[str],
) -> pb.RestoreTopicResponse:
    cluster = context.cluster
    restore = PointRestore(store.url, found.root, found.point, context.clock.wall_ms())
    backup = single_topic.find_topic(found.point, request.topic)
    creation, warnings = single_topic.plan_creation(
        cluster.image, restore, backup, request.new_name
    )
    creation.attachment.topic_id = request.new_topic_id
    warnings += [gap async for gap in single_topic.gaps_of(BackupLoader(store), found.root, backup)]
    restore = await restore.with_schemas(store)
    plan = partial(single_topic.plan_schemas, cluster.image, restore, backup, request.new_name)
    schemas = await run_job(context.reads, plan)
    warnings += await run_job(context.reads, lambda: list(schemas.warnings()))
    if request.validate_only:
        check_restorable(cluster.image, creation)
        await _schema_changes(context, schemas, creation)
    else:
        await _add_schemas(context, confirm, schemas, creation, caller)
        write = ExecuteRequest(create_restored_topic=creation)
        await cluster.wait_for_version((await cluster.execute(write, caller=caller)).version)
    return pb.RestoreTopicResponse(
        partition_count=creation.partition_count,
        size_bytes=sum(partition.size_bytes for partition in backup.partitions),
        warnings=choice_warnings + warnings,
    )


async def _schema_changes(
    context: BrokerContext, schemas: TopicSchemas, creation: CreateRestoredTopic
) -> list[ChangeSchemas]:
    """Schemas are never removed, so none is added for a topic that cannot be restored."""
    image = await context.cluster.read_barrier()
    if image.topic_ids.get(creation.name) == creation.attachment.topic_id:
        return []  # This is a retry, whose first attempt has succeeded.
    check_restorable(image, creation)
    return await run_job(context.reads, partial(schemas.changes, image.schemas))


async def _add_schemas(
    context: BrokerContext,
    confirm: ConfirmSchemas,
    schemas: TopicSchemas,
    creation: CreateRestoredTopic,
    caller: Caller,
) -> None:
    """All brokers have the schemas before a subject or a restored record shows their ids. If
    another change of the registry comes between two pieces, the rest is planned again."""

    async def commit(changes: Iterable[ChangeSchemas]) -> bool:
        for change in changes:
            write = ExecuteRequest(change_schemas=change)
            if (await context.cluster.execute(write, caller=caller)).stale_catalog:
                return False
        return True

    for _ in range(ATTEMPTS_MAX):
        changes = await _schema_changes(context, schemas, creation)
        if await commit(change for change in changes if change.schemas):
            await confirm()
            if await commit(change for change in changes if change.subjects):
                return
    raise keeps_changing()
