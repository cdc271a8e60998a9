"""Moves committed offsets back after an unclean leader election truncated a log (invariant 29,
committed offsets).

Otherwise a group would resume at its old offset once the log has grown past it again, and would
skip the new records below that offset.
"""

import asyncio
from functools import partial

from millstream_metadata.delta import Delta
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.offset_requests import Bounds
from millstream_server.coordinator.groups.state.changes import GroupResult
from millstream_server.coordinator.groups.state.records import Partition
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.serving.group_shards import GroupShards
from millstream_server.coordinator.shards.state_machine import Moment

_RETRY_S = 0.2


class TruncatedLogs:
    """Checks the logs of partitions that had an unclean leader election."""

    def __init__(self, shards: GroupShards, end_offsets: EndOffsets) -> None:
        self._shards = shards
        self._end_offsets = end_offsets
        # The leader epochs of the partitions that still have to be checked.
        self._doubtful: dict[Partition, int] = {}
        self._wake = asyncio.Event()

    def follow(self, delta: Delta) -> None:
        """Note the unclean elections in a change of the image."""
        topics = delta.image.topics
        changed = topics.keys() if delta.reset else delta.changed_topic_ids
        for topic_id in changed:
            before = None if delta.reset else delta.previous.topics.get(topic_id)
            for state in topics[topic_id].partitions:
                if not state.recovering or state.leader_id is None:
                    continue
                known = before.partitions[state.number : state.number + 1] if before else ()
                if not known or known[0].leader_epoch != state.leader_epoch:
                    self._doubtful[topic_id, state.number] = state.leader_epoch
                    self._wake.set()

    async def run(self) -> None:
        """Check the noted partitions until the task is cancelled."""
        while True:
            while self._doubtful:
                bounds = await self._ask()
                for shard in list(self._shards.serving()):
                    shard.change(partial(_move_offsets_back, bounds))
                if self._doubtful:
                    await asyncio.sleep(_RETRY_S)
            await self._wake.wait()
            self._wake.clear()

    async def _ask(self) -> Bounds:
        """Fetch the bounds of the noted logs. A log stays noted until its new leader responds."""
        known = self._shards.topics.by_id
        doubtful = {
            partition: epoch for partition, epoch in self._doubtful.items() if partition[0] in known
        }
        self._doubtful = dict(doubtful)  # without topics that were deleted
        found = {}
        for partition in await self._end_offsets.refresh(doubtful.keys()):
            bounds = self._end_offsets.bounds(partition)
            if bounds.leader_epoch >= doubtful[partition]:
                found[partition] = bounds
                if self._doubtful.get(partition) == doubtful[partition]:
                    del self._doubtful[partition]
        return found


def _move_offsets_back(bounds: Bounds, core: GroupShard, now: Moment) -> GroupResult[None]:
    return core.offsets.logs_truncated(bounds, now)
