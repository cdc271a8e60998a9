"""Reports the evicted records whose archived objects are missing or corrupt."""

from contextlib import suppress

from millstream_server.archive.broker.reading.reads import remote_reads
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.integrity import check_object
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.log_key import LogKey


async def report_if_lost(context: ArchiverContext, key: LogKey, offset: int) -> None:
    """Read an evicted offset as a consumer would, which tells a loss from a replacement."""
    access = remote_reads(context.replicas).access

    async def read() -> None:
        listing = await access.listing(key, offset)
        segment = await listing.entry_at(offset)
        for ref in segment.objects:
            await check_object(listing.store.objects, listing.folder, ref)

    with suppress(StorageError):  # The health report has a loss, and an outage has its own finding.
        await access.retrying(key, offset, read)
