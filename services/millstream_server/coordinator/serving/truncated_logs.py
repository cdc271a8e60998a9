"""Moves committed offsets back where an unclean election cut a log (invariant 29).

Without that, a group would go on at its old offset once the log has grown past it again, and skip
what is new below.
"""

import asyncio
from functools import partial

from millstream_metadata.delta import Delta
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.offset_requests import Bounds
from millstream_server.coordinator.groups.state.changes import Moment, Result
from millstream_server.coordinator.groups.state.records import Partition
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.shards.owned_shards import Shards

_RETRY_S = 0.2


class CutLogs:
    """Looks at the logs whose leaders were elected although records may be missing."""

    def __init__(self, shards: Shards, end_offsets: EndOffsets) -> None:
        self._shards = shards
        self._end_offsets = end_offsets
        # The epochs of these leaders.
        self._doubtful: dict[Partition, int] = {}
        self._wake = asyncio.Event()

    def follow(self, delta: Delta) -> None:
        """A change of the image."""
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
        """Until cancelled."""
        while True:
            await self._wake.wait()
            self._wake.clear()
            while self._doubtful:
                bounds = await self._ask()
                for shard in list(self._shards.serving()):
                    shard.change(partial(_cut, bounds))
                if self._doubtful:
                    await asyncio.sleep(_RETRY_S)

    async def _ask(self) -> Bounds:
        """Where doubtful logs begin and end. Those whose leaders do not say it stay doubtful."""
        known = self._shards.topics.by_id
        doubtful = {one: epoch for one, epoch in self._doubtful.items() if one[0] in known}
        self._doubtful = dict(doubtful)  # without topics that were deleted
        found = {}
        for partition in await self._end_offsets.refresh(doubtful.keys()):
            bounds = self._end_offsets.bounds(partition)
            if bounds.leader_epoch >= doubtful[partition]:
                found[partition] = bounds
                if self._doubtful.get(partition) == doubtful[partition]:
                    del self._doubtful[partition]
        return found


def _cut(bounds: Bounds, core: GroupShard, now: Moment) -> Result[None]:
    return core.offsets.cut(bounds, now)
