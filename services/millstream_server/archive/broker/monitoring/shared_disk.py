"""Notices an archive that can fill the broker's disk in spite of the disk limit.

The limit evicts archived segments, which frees little if the archive is a folder on the same disk.
It never deletes from the archive, because that has the only copy of the evicted records, and the
backup. The operator must therefore know.
"""

import asyncio
from contextlib import suppress

import structlog

from millstream_server.archive.broker.monitoring.progress import SHARED_DISK_ADVICE, ArchiveProgress
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.replicas.context import BrokerContext

_log = structlog.get_logger()


async def watch_shared_disk(
    broker: BrokerContext, archive: ArchiveBinding, progress: ArchiveProgress
) -> None:
    """Keep ``progress.escapes_disk_limit`` current, because the folder's mount may change."""
    config = broker.config
    while config.disk_bytes_max or config.disk_percent_max:
        if not archive.usable:
            await asyncio.sleep(config.upkeep_interval_ms / 1000)
            continue
        with suppress(StoreError):  # The archive's own check reports this.
            is_shared = await archive.store.shares_disk_with(broker.directory.path)
            if is_shared and not progress.escapes_disk_limit:
                _log.warning(
                    "the archive is on the same disk as the data, but outside the disk limit",
                    action=SHARED_DISK_ADVICE,
                )
            progress.escapes_disk_limit = is_shared
        await asyncio.sleep(config.archive.check_interval_ms / 1000)
