"""Carries out the requests of ``millstream backup``. The functions raise ServiceError."""

from random import Random

from msgspec import json

from millstream.v1 import backup_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit, BackupDestination
from millstream_server.archive.manifests.names import cluster_folder, root_of
from millstream_server.archive.store.location import StoreLocation, parse_url
from millstream_server.backup.broker.cuts.captured_log import CapturedLog
from millstream_server.backup.source import TrimmedError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.cluster.backup_calls import forget_backup, note_destination

_URL_LENGTH_MAX = 1024


async def begin(
    context: BrokerContext, request: pb.BeginBackupRequest, random: Random
) -> pb.BeginBackupResponse:
    """Run a round of the continuous backup, or return the root of a separate one."""
    cluster = context.cluster
    config = context.config.archive
    url = request.url
    image = await cluster.read_barrier()
    is_archive = not url or _location(url) == (parse_url(config.url) if config.url else None)
    if is_archive and not (url and request.is_separate):
        return await _back_up_to_archive(context, request)
    response = pb.BeginBackupResponse(url=url, retention_ms=config.backup_retention_ms)
    response.cut_ms = image.backups.destinations.get(url, BackupDestination()).cut_ms
    # An erasure must also name a backup that was interrupted.
    if not request.validate_only and url not in image.backups.destinations:
        destination = BackupDestination(url=url, backup_id=random.randbytes(8).hex())
        await note_destination(cluster, destination)
    if cluster.image.backups.destinations:
        backup_id = next(iter(cluster.image.backups.destinations.values())).backup_id
        response.root = f"{cluster_folder(image.cluster_id)}/{backup_id}"
    return response


async def _back_up_to_archive(
    context: BrokerContext, request: pb.BeginBackupRequest
) -> pb.BeginBackupResponse:
    if not context.archiving.is_configured:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"broker {context.node_id} has no archive.url, so the backup needs a URL, as in "
            "`millstream backup file:///mnt/backup`",
        )
    if not request.validate_only:
        await context.backups.run_now(request.lost_keys, force=request.force)
    image = await context.cluster.read_barrier()
    commit = image.backups.commit or BackupCommit()
    return pb.BeginBackupResponse(
        url=context.archiving.url,
        root=root_of(image),
        is_continuous=True,
        retention_ms=context.config.archive.backup_retention_ms,
        cut_ms=commit.cut_ms,
        sequence=commit.sequence,
        size_bytes=commit.size_bytes,
        stale_partition_count=commit.stale_partition_count,
    )


async def finish(context: BrokerContext, request: pb.FinishBackupRequest) -> None:
    """Record the time of a separate backup and the erasures that it has applied, or forget it."""
    backups = (await context.cluster.read_barrier()).backups
    known = backups.destinations.get(request.url)
    if request.is_deleted and (known or request.url == backups.restored_url != ""):
        await forget_backup(context.cluster, request.url)
        return
    if known is None:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            "the cluster knows no backup at this URL; see `millstream backup status`",
        )
    destination = BackupDestination(
        url=request.url,
        backup_id=known.backup_id,
        cut_ms=max(request.cut_ms, known.cut_ms, key=context.clock.timeline().as_known().corrected),
        erasure=max(known.erasure, min(request.erasure, backups.last_erasure)),
    )
    await note_destination(context.cluster, destination)


async def read(log: CapturedLog, request: pb.ReadCapturedLogRequest) -> bytes:
    """Return the requested part of a captured log."""
    start = request.start_offset
    end = min(request.end_offset, log.end_offset)
    try:
        match request.part:
            case pb.CAPTURED_PART_BATCHES if start < end:
                return await log.read(start, end, request.max_bytes)
            case pb.CAPTURED_PART_ABORTED:
                return json.encode(await log.aborted(start, end))
            case pb.CAPTURED_PART_SEALED_RANGES:
                ranges = await log.sealed_in_all_tiers(start, end)
                return json.encode([(offsets.start, offsets.stop) for offsets in ranges])
            case pb.CAPTURED_PART_SEALED_ENTRY:
                return json.encode(await log.sealed_entry(range(start, end)))
            case pb.CAPTURED_PART_SEALED_FILE:
                return await log.read_file(
                    range(start, end), request.suffix, request.position, request.max_bytes
                )
    except TrimmedError as error:
        details = {"log_start_offset": str(error.log_start_offset)}
        raise ServiceError(Reason.OFFSET_OUT_OF_RANGE, str(error), details) from None
    raise ServiceError(
        Reason.INVALID_REQUEST, "the request needs a part, and offsets below the cut"
    )


def _location(url: str) -> StoreLocation:
    try:
        if len(url) > _URL_LENGTH_MAX:
            raise ValueError(f"must have at most {_URL_LENGTH_MAX} characters")
        return parse_url(url)
    except ValueError as error:
        raise ServiceError(Reason.INVALID_REQUEST, f"the URL {error}") from None
