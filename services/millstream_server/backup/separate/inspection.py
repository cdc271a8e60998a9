"""Compares a backup with the cluster, and writes nothing. The functions raise StoreError."""

import asyncio
from collections.abc import Sequence
from contextlib import suppress

from msgspec import Struct

from millstream.record import CorruptBatchError
from millstream.v1 import backup_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.backup.comparison import LogComparison
from millstream_server.backup.format.point import BackupPoint
from millstream_server.backup.loader import BackupLoader
from millstream_server.backup.orphans import orphaned_sequences
from millstream_server.backup.points import published_names, read_published
from millstream_server.backup.separate.client import BackupClient
from millstream_server.backup.separate.concurrency import for_each
from millstream_server.backup.separate.guard import DivergenceGuard
from millstream_server.backup.separate.remote_log import RemoteLog
from millstream_server.storage.model.log_key import LogKey


class ForcedDiscards(Struct, frozen=True):
    """The records that a backup with ``force`` would discard."""

    # The topics and partitions that have records which the cluster lacks.
    names: list[str]
    # The partitions whose logs could not be read.
    unchecked: list[str]
    has_orphans: bool


async def find_discards(
    client: BackupClient, destination: pb.BeginBackupResponse, store: ObjectStore
) -> ForcedDiscards:
    """Return all differences. Also raises ServiceError, and DivergedBackupError for a difference
    that ``force`` does not override."""
    root = destination.root
    published = await readable_points(store, root, await published_names(store, root))
    if destination.is_continuous:
        # The metadata records the time of the committed point, or 0 before the first point.
        has_orphans = max((point.cut_ms for point in published), default=0) < destination.cut_ms
    else:
        has_orphans = bool(await orphaned_sequences(store, root))
    if not published:
        return ForcedDiscards([], [], has_orphans)
    recorded_ms = destination.cut_ms
    if destination.is_continuous:  # Its driver continues only the points that it has recorded.
        recorded_ms = published[-1].cut_ms
    comparison = LogComparison(BackupLoader(store), asyncio.to_thread)
    guard = DivergenceGuard(comparison, published, recorded_ms, force=True)
    unchecked = await check_cluster(client, guard, root)
    return ForcedDiscards(sorted(guard.discarded), unchecked, has_orphans)


async def readable_points(store: ObjectStore, root: str, names: Sequence[str]) -> list[BackupPoint]:
    """Return the published points with these names, except missing and corrupt ones."""
    points = []
    for name in names:
        try:
            points.append(await read_published(store, root, name))
        except StoreError as error:
            if error.cause not in LOST:
                raise
    return points


async def check_cluster(client: BackupClient, guard: DivergenceGuard, root: str) -> list[str]:
    """Show a cut and its logs to a guard, and return the partitions that cannot be read. Also
    raises ServiceError and DivergedBackupError."""
    cut = await client.take(is_final=False)
    partitions = cut.partitions()
    unchecked = {key: f"{topic}:{key.partition}" for key, (topic, _) in partitions.items()}

    async def check(key: LogKey) -> None:
        topic, partition = partitions[key]
        if partition.leader_id is not None and not partition.problem:
            with suppress(ServiceError, CorruptBatchError):
                log = await RemoteLog.open(client, partition.leader_id, cut.cut_id, key)
                await guard.check_log(PartitionFolder(root, topic, *key), log)
                del unchecked[key]

    try:
        guard.check_cut(cut)
        await for_each(partitions, check)
    finally:
        with suppress(ServiceError):  # The cut then expires.
            await client.renew(cut.cut_id, release=True)
    return sorted(unchecked.values())
