"""Samples the partitions of this node's groups, and measures them for calls and metrics.

A group's position in a partition without a committed offset depends on the consumer's
``auto.offset.reset``, which the coordinator does not know. With either value, however, the group
must read the records that arrive after it has subscribed. Only these count as lag.

Dormant groups are not sampled, because a node may keep many thousands of them.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Collection, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress

from msgspec import Struct, field

from millstream_metadata.topics import topic_config
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import CommittedOffset, Partition
from millstream_server.coordinator.lag import progress
from millstream_server.coordinator.lag.deletion import deletion_in_ms
from millstream_server.coordinator.lag.history import LagHistory
from millstream_server.coordinator.lag.progress import Observation, Progress, Status, Timeouts
from millstream_server.coordinator.lag.readers import Readers
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.serving.group_shards import GroupShards
from millstream_server.coordinator.serving.record_ages import GroupPartition
from millstream_server.runtime.system.interfaces import Clock

# How long a sample may keep the leaders' disks busy with looking up the ages of records.
_AGES_WAIT_S = 1.0
# The number of partitions after which other tasks may run.
_PARTITIONS_PER_STEP = 500
# Without --group, kafka-console-consumer.sh joins a group with this prefix, and never commits.
_CONSOLE_GROUP_PREFIX = "console-consumer-"


class PartitionLag(Struct):
    """The lag of a group in one partition, as in the message of the same name."""

    partition: Partition
    committed: CommittedOffset | None
    status: Status = progress.UNKNOWN
    end_offset: int | None = None
    lag_records: int | None = None
    lag_ms: int | None = None
    possible_lag_records: int | None = None
    first_waiting_offset: int | None = None
    deletion_in_ms: int | None = None
    deleted_records: int = 0


class _Memory(Struct):
    """The findings of earlier samples about one group id."""

    readers: Readers
    sampled_ms: int
    progress: dict[Partition, Progress] = field(default_factory=dict)
    # For each partition without a committed offset, its end offset when the group subscribed.
    subscribed_at: dict[Partition, CommittedOffset] = field(default_factory=dict)


class WatchedGroup(Struct, frozen=True):
    """A group with its topics and partitions."""

    group: ConsumerGroup
    memory: _Memory
    subscribed: Collection[bytes]
    topic_ids: Collection[bytes]
    #: None for a partition without a committed offset.
    offsets: dict[Partition, CommittedOffset | None]

    def position(self, partition: Partition) -> CommittedOffset | None:
        """Return the offset from which the group must read all records, if it is known."""
        return self.offsets[partition] or self.memory.subscribed_at.get(partition)


class LagWatch:
    """The lag of the groups in the shards that this node serves."""

    def __init__(
        self,
        cluster: NodePlane,
        shards: GroupShards,
        end_offsets: EndOffsets,
        config: CoordinatorConfig,
        clock: Clock,
    ) -> None:
        self._cluster = cluster
        self._shards = shards
        self._end_offsets = end_offsets
        self._clock = clock
        self._timeouts = Timeouts(config.stuck_timeout_ms)
        self._memories: dict[str, _Memory] = {}
        self._limits: dict[bytes, tuple[int | None, int | None]] = {}
        self.history = LagHistory()

    def groups(
        self, group_ids: Iterable[str] = (), *, with_dormant: bool = False
    ) -> Iterator[WatchedGroup]:
        """Return the groups with these ids, or all groups. Other tasks may run between two."""
        wanted = set(group_ids)
        selected = [
            (shard.core, group)
            for shard in self._shards.serving()
            for group_id, group in shard.core.state.groups.items()
            if (with_dormant or not group.is_dormant) and (not wanted or group_id in wanted)
        ]
        return (self._watched(*entry) for entry in selected)

    def _watched(self, shard: GroupShard, group: ConsumerGroup) -> WatchedGroup:
        memory = self._memories.get(group.group_id)
        if memory is None:
            memory = _Memory(Readers(group), self._clock.monotonic_ms())
            self._memories[group.group_id] = memory
        known, subscribed = self._shards.topics.by_id, shard.offsets.subscribed(group)
        read_ids = known.keys() & (subscribed or memory.readers.recent_topic_ids)
        offsets: dict[Partition, CommittedOffset | None] = {
            (topic_id, number): None
            for topic_id in sorted(read_ids)
            for number in range(known[topic_id].partition_count)
        }
        for partition, committed in group.committed_offsets.items():
            if partition[0] in known:
                read_ids.add(partition[0])
                if committed.offset >= 0:  # Kafka clients can commit any number.
                    offsets[partition] = committed
        return WatchedGroup(group, memory, subscribed, read_ids, offsets)

    def note_renewal(self, group_id: str, partitions: Iterable[Partition]) -> None:
        """Note that a consumer without membership is reading these partitions."""
        if (memory := self._memories.get(group_id)) is not None:
            memory.readers.note_renewal(partitions, self._clock.monotonic_ms())

    async def refresh(self, groups: Iterable[WatchedGroup], topic_id: bytes | None = None) -> None:
        """Fetch the end offsets of the groups' partitions, or of those in one topic."""
        partitions: set[Partition] = set().union(*(each.offsets for each in groups))
        await self._end_offsets.refresh(
            sorted(each for each in partitions if topic_id in (None, each[0]))
        )

    async def look_up_ages(
        self, groups: Sequence[WatchedGroup], topic_id: bytes | None = None
    ) -> None:
        """Ask the leaders for the ages of the waiting records that the samples do not show."""
        positions = _positions(groups)
        await self._end_offsets.look_up_ages(
            {key: offset for key, offset in positions.items() if topic_id in (None, key[1][0])}
        )

    async def sample(self) -> None:
        """Fetch the end offsets, and extend the history of each group and partition."""
        groups = list(self.groups())
        self._end_offsets.forget_others(set().union(*(each.offsets for each in groups)))
        await self.refresh(groups)
        groups = list(self.groups())
        await self._skip_markers(groups)
        await wait_at_most(
            _AGES_WAIT_S, self._end_offsets.look_up_ages(_positions(groups), are_all=True)
        )
        self._limits.clear()
        # The key is the group itself, so a group that is recreated or reloaded has no history.
        lags: Counter[tuple[Hashable, bytes]] = Counter()
        pace = Pace()
        for watched in self.groups():
            self._observe(watched)
            for partition in watched.offsets:
                if position := watched.position(partition):
                    lag = self._end_offsets.lag_records(partition, position)
                    lags[watched.group, partition[0]] += lag or 0
            await pace.after(watched)
        self.history.add(lags)
        # A group that keeps crashing before its first commit is deleted and recreated.
        oldest_ms = self._clock.monotonic_ms() - self._timeouts.absence_ms
        self._memories = {
            group_id: memory
            for group_id, memory in self._memories.items()
            if memory.sampled_ms >= oldest_ms
        }

    async def _skip_markers(self, groups: Sequence[WatchedGroup]) -> None:
        """Compaction and erasures leave gaps too, so the log is also read before a partition
        counts as stuck."""
        has_markers, now_ms = self._cluster.image.transaction_shards, self._clock.monotonic_ms()
        await self._end_offsets.skip_markers(
            (partition, offset)
            for watched in groups
            for (_, partition), offset in _positions([watched]).items()
            if has_markers
            or self._end_offsets.next_record(partition, offset) > offset
            or ((past := watched.memory.progress.get(partition)) and past.is_stalled(now_ms))
        )

    def _observe(self, watched: WatchedGroup) -> None:
        memory, now_ms = watched.memory, self._clock.monotonic_ms()
        topics = self._shards.topics
        visited = memory.readers.sample(
            watched.group, watched.subscribed, topics, now_ms, self._timeouts.absence_ms
        )
        busy_ms = {
            partition: moved_ms
            for partition, past in memory.progress.items()
            if (moved_ms := past.busy_ms(now_ms)) is not None
        }
        queued = memory.readers.sample_queued(watched.group, busy_ms, topics)
        was_away = now_ms - memory.sampled_ms > self._timeouts.stuck_ms // 2
        may_commit = self._cluster.in_session() and not was_away
        memory.sampled_ms = now_ms
        memory.subscribed_at = {
            partition: memory.subscribed_at.get(partition) or CommittedOffset(end_offset)
            for partition, committed in watched.offsets.items()
            if committed is None
            and not watched.group.group_id.startswith(_CONSOLE_GROUP_PREFIX)
            and (end_offset := self._end_offsets.end_offset(partition)) is not None
        }
        before, memory.progress = memory.progress, {}
        for partition in watched.offsets:
            position, past = watched.position(partition), before.get(partition)
            is_usable = may_commit and self._end_offsets.is_current(partition)
            seen = self._observation(watched, partition, position, now_ms) if position else None
            if position is None or seen is None or not is_usable:
                if past is not None:
                    past.pause(now_ms)
            elif past is None:
                past = self._first_progress(seen, position, now_ms)
            else:
                past.observe(
                    seen,
                    now_ms,
                    had_visit=partition[0] in visited or partition in visited,
                    is_queued=partition in queued,
                    is_record_confirmed=self._end_offsets.is_examined(partition, position.offset),
                )
            if past is not None:
                memory.progress[partition] = past

    def _first_progress(
        self, seen: Observation, position: CommittedOffset, now_ms: int
    ) -> Progress:
        return Progress(self._timeouts, seen, now_ms, self._commit_age_ms(position))

    def _commit_age_ms(self, position: CommittedOffset) -> int:
        return max(0, self._clock.wall_ms() - position.commit_timestamp_ms)

    def _has_leader(self, partition: Partition) -> bool:
        """Without a leader, the last known end offset may be long out of date."""
        state = self._cluster.image.partition(*partition)
        return state is not None and state.leader_id is not None

    def _has_consumer(self, watched: WatchedGroup, partition: Partition, now_ms: int) -> bool:
        readers = watched.memory.readers
        return partition[0] in watched.subscribed or readers.is_renewed(partition, now_ms)

    def _observation(
        self, watched: WatchedGroup, partition: Partition, position: CommittedOffset, now_ms: int
    ) -> Observation | None:
        end_offsets = self._end_offsets
        lag_records = end_offsets.lag_records(partition, position)
        if lag_records is None or not self._has_leader(partition):
            return None
        waiting = max(0, lag_records - self._deleted_offsets(partition, position))
        return Observation(
            position.offset,
            waiting,
            waiting and end_offsets.lag_ms(watched.group.group_id, partition, position.offset),
            self._has_consumer(watched, partition, now_ms),
        )

    def _deleted_offsets(self, partition: Partition, position: CommittedOffset) -> int:
        next_record = self._end_offsets.next_record(partition, position.offset)
        return max(0, self._end_offsets.bounds(partition).start_offset - next_record)

    def measure(self, watched: WatchedGroup, partition: Partition) -> PartitionLag:
        """Return the current lag in a partition, with the last known end offset."""
        committed, end_offsets = watched.offsets[partition], self._end_offsets
        lag = PartitionLag(partition, committed)
        if end_offsets.end_offset(partition) is None or not self._has_leader(partition):
            return lag
        bounds, now_ms = end_offsets.bounds(partition), self._clock.monotonic_ms()
        position = watched.position(partition) or CommittedOffset(bounds.end_offset)
        seen = self._observation(watched, partition, position, now_ms)
        assert seen is not None
        past = watched.memory.progress.get(partition)
        commits_alone = (
            watched.group.metadata is None
            and self._commit_age_ms(position) < self._timeouts.absence_ms
        )
        lag.status = (past or self._first_progress(seen, position, now_ms)).status(
            seen, now_ms, commits_alone=commits_alone
        )
        lag.end_offset = bounds.end_offset
        lag.lag_records, lag.lag_ms = end_offsets.lag_records(partition, position), seen.waiting_ms
        if committed is None:
            _note_unknown_position(lag, bounds.start_offset, bounds.end_offset)
        else:
            deleted = self._deleted_offsets(partition, committed)
            # Many clients never commit past the marker that ends the last transaction.
            may_be_marker = deleted == 1 and self._cluster.image.transaction_shards
            lag.deleted_records = 0 if may_be_marker else deleted
            if seen.waiting_records:
                next_record = end_offsets.next_record(partition, committed.offset)
                lag.first_waiting_offset = next_record + deleted
        if lag.status != progress.STUCK and self._may_seem_new(watched, partition, seen):
            lag.status = progress.UNKNOWN
        if seen.waiting_ms >= self._timeouts.tolerance_ms:
            limits = self._retention_limits(partition[0])
            lag.deletion_in_ms = deletion_in_ms(limits, bounds.start_offset, seen)
        return lag

    def _may_seem_new(self, watched: WatchedGroup, partition: Partition, seen: Observation) -> bool:
        """After a failover, an old record seems new until its leader has reported its age."""
        return (
            seen.waiting_records > 0
            and seen.waiting_ms < self._timeouts.tolerance_ms
            and not self._end_offsets.knows_age(watched.group.group_id, partition, seen.offset)
        )

    def _retention_limits(self, topic_id: bytes) -> tuple[int | None, int | None]:
        """The limits are cached until the next sample."""
        if topic_id not in self._limits:
            configs = self._cluster.image.topics[topic_id].configs
            settings = topic_config.settings(configs, self._cluster.retention.topic_configs)
            self._limits[topic_id] = settings.retention_limits
        return self._limits[topic_id]


def _note_unknown_position(lag: PartitionLag, start_offset: int, end_offset: int) -> None:
    lag.possible_lag_records = end_offset - start_offset
    if not lag.possible_lag_records:
        return
    lag.first_waiting_offset = start_offset
    # The group may be stuck at an older record, for example since before a failover.
    has_older_records = lag.possible_lag_records > (lag.lag_records or 0)
    if has_older_records and lag.status not in (progress.STUCK, progress.NO_CONSUMER):
        lag.status = progress.UNKNOWN
    if not lag.lag_records:
        lag.lag_records = lag.lag_ms = None


def _positions(groups: Iterable[WatchedGroup]) -> dict[GroupPartition, int]:
    return {
        (watched.group.group_id, partition): position.offset
        for watched in groups
        for partition in watched.offsets
        if (position := watched.position(partition))
    }


class Pace:
    """Lets other tasks run during a loop over many groups."""

    def __init__(self) -> None:
        self._partition_count = 0

    async def after(self, watched: WatchedGroup) -> None:
        """Count a group, and yield to the event loop if a step is complete."""
        await self.count(1 + len(watched.offsets))

    async def count(self, partition_count: int) -> None:
        """Count the work for some partitions, and yield to the event loop if a step is complete."""
        self._partition_count += partition_count
        if self._partition_count >= _PARTITIONS_PER_STEP:
            self._partition_count = 0
            await asyncio.sleep(0)


async def wait_at_most(seconds: float, lookup: Awaitable[None]) -> None:
    """Wait for a lookup. Results that arrive later are still stored, for the next call."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await lookup
