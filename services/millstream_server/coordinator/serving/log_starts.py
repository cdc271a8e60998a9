"""Looks up the log start offsets that decide whether idle offsets expire."""

import asyncio

from millstream_server.coordinator.groups.state.records import Partition
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.serving.group_shards import GroupShards


async def follow_log_starts(shards: GroupShards, end_offsets: EndOffsets, interval_ms: int) -> None:
    """Give each shard the log start offsets for its next search, until the task is cancelled. Each
    partition is looked up once per interval, however many groups have an idle offset in it."""
    while True:
        await asyncio.sleep(interval_ms / 1000)
        expiries = [shard.core.expiry for shard in shards.serving()]
        wanted: set[Partition] = set().union(*(expiry.kept for expiry in expiries))
        starts = {
            partition: end_offsets.bounds(partition).start_offset
            for partition in await end_offsets.refresh(sorted(wanted))
        }
        for expiry in expiries:
            expiry.log_starts = starts
