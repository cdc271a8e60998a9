"""Measures the lag of this node's groups: periodically for their history, and for `DescribeLag`."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Hashable, Iterable, Sequence
from contextlib import suppress

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_server.cluster.fan_out import SharedResult
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import Partition
from millstream_server.coordinator.serving import messages
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.serving.group_shards import GroupShards
from millstream_server.coordinator.serving.lag_history import LagHistory
from millstream_server.coordinator.serving.record_ages import GroupPartition
from millstream_server.runtime.rpc.access import GROUP, TOPIC, Access

# How long a call waits for new end offsets before it uses the last known ones. A call for all
# groups waits less, because it may ask for thousands.
_NAMED_WAIT_S = 0.5
_ALL_WAIT_S = 0.05
# How long a sample may keep the leaders' disks busy with looking up the ages of records.
_AGES_WAIT_S = 1.0
# The number of committed offsets after which a call lets other tasks run.
_OFFSETS_PER_STEP = 500


class GroupLags:
    """The lag of the groups in the shards that this node serves."""

    def __init__(
        self,
        node_id: int,
        cluster: NodePlane,
        shards: GroupShards,
        end_offsets: EndOffsets,
        interval_ms: int,
    ) -> None:
        """``interval_ms`` is the time between two calls of ``sample``."""
        self._node_id = node_id
        self._cluster = cluster
        self._shards = shards
        self._end_offsets = end_offsets
        self._interval_ms = interval_ms
        self._history = LagHistory()
        self._refresh_all = SharedResult(lambda: self._refresh(self.groups()))

    def groups(self) -> list[ConsumerGroup]:
        """Return all groups."""
        return [group for _, group in self._select(())]

    async def sample(self) -> None:
        """Fetch the end offsets of the partitions with committed offsets, and extend the history
        of each group."""
        self._end_offsets.forget_others(self._partitions_of(self.groups()))
        await self._refresh(self.groups())
        if self._cluster.image.transaction_shards:
            await self._end_offsets.skip_markers(
                (partition, committed.offset)
                for group in self.groups()
                for partition, committed in group.committed_offsets.items()
            )
        offsets = self._offsets_of(self.groups())
        await _wait_at_most(_AGES_WAIT_S, self._end_offsets.look_up_ages(offsets, are_all=True))
        # The key is the group itself, so a group that is recreated or reloaded has no history.
        lags: Counter[tuple[Hashable, bytes]] = Counter()
        for group in self.groups():
            for partition, committed in group.committed_offsets.items():
                lag = self._end_offsets.lag_records(partition, committed)
                if lag is not None:
                    lags[group, partition[0]] += lag
        self._history.add(lags)

    async def describe(
        self, request: pb.DescribeLagRequest, access: Access
    ) -> pb.DescribeLagResponse:
        """Return the lag of the requested groups. Committed offsets are never cached."""
        if request.group_ids or request.topic:
            groups = [group for _, group in self._select(request.group_ids)]
            await _wait_at_most(_NAMED_WAIT_S, self._refresh_with_ages(groups, request.topic))
        else:
            await _wait_at_most(_ALL_WAIT_S, self._refresh_all.get())
        response = pb.DescribeLagResponse(history_interval_ms=self._interval_ms)
        if self._shards.lacks_any_of(request.group_ids):
            response.failures.append(f"coordinator {self._node_id} is still loading groups")
        if not self._cluster.in_session():
            response.failures.append(
                f"coordinator {self._node_id} has lost contact with the controller, so its groups "
                "cannot commit offsets and their lag is out of date"
            )
        in_step = 0
        for shard, group in self._select(request.group_ids):
            if not access.permits(GROUP, group.group_id):
                continue
            names = self._topic_names(shard, group, request.topic, access)
            if names or not request.topic:
                self._describe(group, names, request.include_partitions, response.groups.add())
            in_step += 1 + len(group.committed_offsets)
            if in_step >= _OFFSETS_PER_STEP:
                in_step = 0
                await asyncio.sleep(0)
        return response

    def _select(self, group_ids: Sequence[str]) -> list[tuple[GroupShard, ConsumerGroup]]:
        """Return the groups with these ids, or all groups, each with its shard."""
        wanted = set(group_ids)
        return [
            (shard.core, group)
            for shard in self._shards.serving()
            for group_id, group in shard.core.state.groups.items()
            if not wanted or group_id in wanted
        ]

    def _partitions_of(self, groups: Iterable[ConsumerGroup], topic: str = "") -> set[Partition]:
        known = self._shards.topics.by_id
        committed: set[Partition] = set().union(*(group.committed_offsets for group in groups))
        return {
            partition
            for partition in committed
            if partition[0] in known and (not topic or known[partition[0]].name == topic)
        }

    async def _refresh(self, groups: Iterable[ConsumerGroup], topic: str = "") -> None:
        await self._end_offsets.refresh(sorted(self._partitions_of(groups, topic)))

    async def _refresh_with_ages(self, groups: Sequence[ConsumerGroup], topic: str) -> None:
        """A call for all groups uses the ages of the last sample instead, to spare the disks."""
        await self._refresh(groups, topic)
        await self._end_offsets.look_up_ages(self._offsets_of(groups, topic))

    def _offsets_of(
        self, groups: Sequence[ConsumerGroup], topic: str = ""
    ) -> dict[GroupPartition, int]:
        partitions = self._partitions_of(groups, topic)
        return {
            (group.group_id, partition): committed.offset
            for group in groups
            for partition, committed in group.committed_offsets.items()
            if partition in partitions
        }

    def _topic_names(
        self, shard: GroupShard, group: ConsumerGroup, only: str, access: Access
    ) -> dict[bytes, str]:
        """Return the group's topics that the caller asks for and may describe, by id."""
        known = self._shards.topics.by_id
        topic_ids = shard.offsets.subscribed(group) | {
            entry[0] for entry in group.committed_offsets
        }
        topics = (known[topic_id] for topic_id in topic_ids if topic_id in known)
        return {
            topic.topic_id: topic.name
            for topic in topics
            if (not only or topic.name == only) and access.permits(TOPIC, topic.name)
        }

    def _describe(
        self,
        group: ConsumerGroup,
        names: dict[bytes, str],
        with_partitions: bool,
        described: pb.GroupLag,
    ) -> None:
        described.group_id = group.group_id
        described.state = messages.group_state(group.state)
        described.member_count = group.member_count
        described.topics.extend(sorted(names.values()))
        described.history.extend(self._history.total(group, names))
        offsets = [
            (names[partition[0]], partition, committed)
            for partition, committed in group.committed_offsets.items()
            if partition[0] in names and committed.offset >= 0
        ]
        end_offsets = self._end_offsets
        all_records, all_ms = [], []
        for name, partition, committed in sorted(offsets) if with_partitions else offsets:
            lag_records, lag_ms = end_offsets.lag_records(partition, committed), None
            state = self._cluster.image.partition(*partition)
            is_offline = state is None or state.leader_id is None
            if is_offline:  # The last known end offset may be long out of date.
                lag_records = None
            if lag_records is not None:
                lag_ms = end_offsets.lag_ms(group.group_id, partition, committed.offset)
                all_records.append(lag_records)
                all_ms.append(lag_ms)
            if with_partitions:
                described.partitions.add(
                    topic=name,
                    partition=partition[1],
                    committed_offset=committed.offset,
                    commit_timestamp_ms=committed.commit_timestamp_ms,
                    end_offset=None if is_offline else end_offsets.end_offset(partition),
                    lag_records=lag_records,
                    lag_ms=lag_ms,
                )
        if all_records:
            described.lag_records, described.lag_ms = sum(all_records), max(all_ms)


async def _wait_at_most(seconds: float, refresh: Awaitable[None]) -> None:
    """End offsets that arrive later are still stored, for the next call."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await refresh
