"""``RestoreTopic``: reads a backup point, and has the controller create one of its topics."""

from millstream.v1 import restore_service_pb2 as pb
from millstream_metadata.decisions.topics import check_restorable
from millstream_metadata.metadata_version import check_backups_allowed
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import ExecuteRequest
from millstream_server.archive.manifests.format import ObjectRef
from millstream_server.archive.manifests.names import root_of
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.archive.store.opening import open_store
from millstream_server.backup import points
from millstream_server.backup.loader import BackupLoader
from millstream_server.backup.restoring import single_topic
from millstream_server.backup.restoring.topics import Restore
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.runtime.rpc.callers import Caller


async def restore_topic(
    context: BrokerContext, request: pb.RestoreTopicRequest, caller: Caller
) -> pb.RestoreTopicResponse:
    """Create the topic. Raises ServiceError."""
    check_backups_allowed((await context.cluster.read_barrier()).metadata_version)
    try:
        if not request.url:
            return await _restore(context, request, caller, *await _continuous_backup(context))
        config = context.config.archive
        store = open_store(request.url, endpoint=config.endpoint, region=config.region)
        try:
            found = await points.find_backup(store, request.backup)
            return await _restore(context, request, caller, store, found)
        finally:
            await store.close()
    except points.NoSingleBackupError as error:
        raise ServiceError(Reason.INVALID_REQUEST, str(error)) from None
    except StoreError as error:
        raise ServiceError(
            Reason.INVALID_CONFIG,
            f"broker {context.node_id} cannot read the backup: {error}; {error.action}",
        ) from None


async def _continuous_backup(context: BrokerContext) -> tuple[ObjectStore, points.FoundBackup]:
    image = context.cluster.image
    if context.archive is None or image.backups.commit is None:
        known = ", ".join(sorted(image.backups.destinations)[:5])
        raise points.NoSingleBackupError(
            "the cluster has no continuous backup: pass the URL of a backup with --from"
            + (f", such as {known}" if known else "")
        )
    store, root, ref = context.archive.store, root_of(image), image.backups.commit.point
    point = await points.read_point(store, root, ObjectRef(ref.name, ref.size_bytes, ref.crc32c))
    return store, points.FoundBackup(root, point)


async def _restore(
    context: BrokerContext,
    request: pb.RestoreTopicRequest,
    caller: Caller,
    store: ObjectStore,
    found: points.FoundBackup,
) -> pb.RestoreTopicResponse:
    cluster = context.cluster
    restore = Restore(store.url, found.root, found.point, context.clock.wall_ms())
    backup = single_topic.find_topic(found.point, request.topic)
    creation, warnings = single_topic.plan_creation(cluster.image, restore, backup)
    creation.name, creation.attachment.topic_id = request.new_name, request.new_topic_id
    warnings += [gap async for gap in single_topic.gaps_of(BackupLoader(store), found.root, backup)]
    if request.validate_only:
        check_restorable(cluster.image, creation)
    else:
        write = ExecuteRequest(create_restored_topic=creation)
        await cluster.wait_for_version((await cluster.execute(write, caller=caller)).version)
    return pb.RestoreTopicResponse(
        partition_count=creation.partition_count,
        size_bytes=sum(partition.size_bytes for partition in backup.partitions),
        warnings=warnings,
    )
