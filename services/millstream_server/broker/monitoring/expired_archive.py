"""Estimates what lower limits would delete from both tiers of a log.

Only a broker with an archive imports this module.
"""

import asyncio
from copy import copy

from msgspec.structs import replace

from millstream_metadata.archive import ArchivePointer
from millstream_server.archive.broker.rules.expiry import Expiry
from millstream_server.archive.loader import ManifestLoader
from millstream_server.archive.manifests.format import Head, PageRef
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.unsealed import lasting_bytes
from millstream_server.storage.model.retention import Expired

# Shorter than the deadline of a preview, so that an outage does not hide the other partitions.
_TIMEOUT_S = 2.0


async def expired_in_both_tiers(
    context: BrokerContext,
    manifests: ManifestLoader,
    replica: Replica,
    pointer: ArchivePointer,
    limits: tuple[int | None, int | None],
    start_offset: int,
) -> Expired | None:
    """Return the part of a log that exceeds the limits of age and size, or lies below
    ``start_offset``. Return None if the archive does not respond."""
    log = replica.log
    config = replace(log.config, retention_ms=limits[0], retention_bytes=limits[1])
    backlog_bytes = log.retention.bytes_from(pointer.end_offset, lasting_bytes(context, replica))
    expiry = Expiry(config, pointer.size_bytes + backlog_bytes, context.clock.wall_ms())
    folder = PartitionFolder.of(context.cluster.image, *log.key)
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            head = await manifests.head(folder, pointer)
            expired_end = await find_expired_end(manifests, folder, head, expiry)
    except (StoreError, TimeoutError):
        return None
    deleted = range(log.start_offset, max(start_offset, expired_end))
    before, after = (
        _bytes_from(head, offset) + log.retention.bytes_from(max(offset, head.end_offset), None)
        for offset in (deleted.start, deleted.stop)
    )
    return Expired(len(deleted), max(0, before - after))


async def find_expired_end(
    manifests: ManifestLoader, folder: PartitionFolder, head: Head, expiry: Expiry
) -> int:
    """Return the end offset of the expired segments. A year has hundreds of pages, so a page that
    expires as a whole is not downloaded."""
    for span in head.spans:
        whole = copy(expiry)
        if whole.add(span):
            expiry = whole
        elif not isinstance(span, PageRef) or not all(
            map(expiry.add, await manifests.page(folder, span))
        ):
            break
    return expiry.start_offset


def _bytes_from(head: Head, offset: int) -> int:
    return sum(
        span.size_bytes
        * (span.end_offset - max(span.base_offset, offset))
        // (span.end_offset - span.base_offset)
        for span in head.spans
        if span.end_offset > offset
    )
