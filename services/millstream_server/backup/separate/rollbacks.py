"""Detects data folders that were rolled back, after which offsets and leader epochs repeat."""

from millstream_server.backup.format.chunks import batches_in
from millstream_server.backup.format.point import PartitionBackup
from millstream_server.backup.source import LogSource, TrimmedError


async def has_diverged(backup: PartitionBackup, source: LogSource) -> bool:
    """Return True if the log's batch at the last common offset is newer than the whole backup."""
    offset = min(backup.end_offset, source.state.end_offset) - 1
    if offset < max(backup.start_offset, source.state.log_start_offset):
        return False
    try:
        _, header = next(batches_in(await source.read(offset, offset + 1, 1)))
    except TrimmedError:
        return False
    return header.append_timestamp_ms > backup.append_timestamp_ms
