"""Estimates what lower limits would delete from both tiers of a log.

Only a broker with an archive imports this module.
"""

import asyncio
from copy import copy

from msgspec.structs import replace

from millstream_server.archive.broker.rules.expiry import SegmentExpiry
from millstream_server.archive.manifests.format import ManifestHead, PageRef
from millstream_server.archive.manifests.loader import ManifestLoader
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.features.archive import ProposedRetention
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.retention import ExpiredPart

# Shorter than the deadline of a preview, so that an outage does not hide the other partitions.
_TIMEOUT_S = 2.0


async def expired_in_both_tiers(
    context: BrokerContext,
    manifests: ManifestLoader,
    log: Log,
    proposed: ProposedRetention,
    lasting_bytes: int | None,
) -> ExpiredPart | None:
    """Return the part of a log that a retention would delete. The log must have an archive pointer.
    Return None if the archive does not respond."""
    pointer = context.cluster.image.archive.pointer(*log.key)
    assert pointer is not None
    config = replace(
        log.config, retention_ms=proposed.retention_ms, retention_bytes=proposed.retention_bytes
    )
    backlog_bytes = log.retention.bytes_from(pointer.end_offset, lasting_bytes)
    expiry = SegmentExpiry(
        config, pointer.size_bytes + backlog_bytes, context.clock.timeline().as_known()
    )
    folder = PartitionFolder.of(context.cluster.image, *log.key)
    try:
        async with asyncio.timeout(_TIMEOUT_S):
            head = await manifests.head(folder, pointer)
            expired_end = await find_expired_end(manifests, folder, head, expiry)
    except StoreError, TimeoutError:
        return None
    deleted = range(log.start_offset, max(proposed.start_offset, expired_end))
    before, after = (
        _bytes_from(head, offset) + log.retention.bytes_from(max(offset, head.end_offset), None)
        for offset in (deleted.start, deleted.stop)
    )
    return ExpiredPart(len(deleted), max(0, before - after))


async def find_expired_end(
    manifests: ManifestLoader, folder: PartitionFolder, head: ManifestHead, expiry: SegmentExpiry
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


def _bytes_from(head: ManifestHead, offset: int) -> int:
    return sum(
        span.size_bytes
        * (span.end_offset - max(span.base_offset, offset))
        // (span.end_offset - span.base_offset)
        for span in head.spans
        if span.end_offset > offset
    )
