"""Expires unused offsets and empty groups, and evicts groups from a full shard (invariant 68,
offsets in use).

An offset is *idle* if nothing has used it for ``offsets.retention.minutes``. If an operator has set
that time, an idle offset expires, as in Kafka. By default, it stays while a returning consumer can
resume from it, because a Kafka client without an offset skips to the end of the log.

A group is idle if it has no members and only idle offsets. The longest-lived idle groups are still
sampled, so that alerts can warn before retention deletes their unread records. The others are
*dormant*, which bounds the cost of programs that generate their group ids.
"""

from collections.abc import Mapping

import structlog

from millstream_protocol.shortening import shortened
from millstream_server.coordinator.groups.handlers.offset_changes import delete_offsets
from millstream_server.coordinator.groups.handlers.offset_requests import OffsetRequests
from millstream_server.coordinator.groups.handlers.rebalancing import Rebalancer
from millstream_server.coordinator.groups.state.changes import GroupResult, GroupResultBuilder
from millstream_server.coordinator.groups.state.committed_offsets import is_below, is_idle
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import GroupMetadataRecord, Partition
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment

_log = structlog.get_logger()
# An eviction frees this share of the shard, so that not every new group causes a search.
_EVICTED_SHARE = 0.01
# How long a shard that stays full waits between two searches.
_FULL_INTERVAL_MS = 10_000


class GroupExpiry:
    """The expiry of one shard's groups."""

    def __init__(
        self,
        state: ShardState,
        offsets: OffsetRequests,
        rebalancer: Rebalancer,
        config: CoordinatorConfig,
    ) -> None:
        self._state = state
        self._offsets = offsets
        self._rebalancer = rebalancer
        self._config = config
        self._due_ms = 0
        self._due_if_full_ms = 0
        #: The partitions of the idle offsets that the last search has kept.
        self.kept: set[Partition] = set()
        #: Recent log start offsets of those partitions. An offset in any other partition stays.
        self.log_starts: Mapping[Partition, int] = {}

    @property
    def due_ms(self) -> int:
        """The monotonic time of the next search."""
        return min(self._due_ms, self._due_if_full_ms) if self._is_full else self._due_ms

    def loaded(self, now: Moment) -> None:
        """Find the dormant groups after the replay, and plan the first search."""
        self._due_ms = now.monotonic_ms + self._config.expiry_interval_ms
        self._note_dormancy(self._idle_groups(now))

    def expire(self, now: Moment) -> GroupResult[None]:
        """Delete the expired offsets and the groups that have nothing left. If the shard was full,
        also evict idle groups."""
        changes, was_full = GroupResultBuilder(self._state), self._is_full
        self.kept = set()
        for group in list(self._state.groups.values()):
            self._expire_offsets(group, changes, now)
            if self._is_left_over(group, now):
                self._delete(group, changes)
        idle = self._idle_groups(now)
        self._note_dormancy(idle)
        has_space = not was_full or self._evict(idle, changes)
        self._offsets.forget_replaced()
        self._due_ms = now.monotonic_ms + self._config.expiry_interval_ms
        self._due_if_full_ms = now.monotonic_ms + (0 if has_space else _FULL_INTERVAL_MS)
        return changes.result(None, divisible=True)

    @property
    def _is_full(self) -> bool:
        return len(self._state.groups) >= self._config.groups_per_shard_max

    @property
    def _ignores_log_starts(self) -> bool:
        """A value that is lower than the cluster's does not apply before its confirmation."""
        config = self._config
        is_applied = self._offsets.retention_ms == config.offsets_retention_minutes * 60_000
        return config.is_offsets_retention_explicit and is_applied

    def _idle_offsets(self, group: ConsumerGroup, now: Moment) -> tuple[list[Partition], bool]:
        """Return the partitions with an idle offset, and whether these are all offsets of the
        topics that no member subscribes to. A partition with a pending offset is in use."""
        subscribed = self._offsets.subscribed(group) if group.member_count else ()
        retention_ms, empty_since_ms = self._offsets.retention_ms, _empty_since_ms(group)
        unsubscribed = [each for each in group.committed_offsets if each[0] not in subscribed]
        idle = [
            partition
            for partition in unsubscribed
            if is_idle(
                group.committed_offsets[partition], empty_since_ms, retention_ms, now.timeline
            )
            and not group.pending_offsets.of_partition(partition)
        ]
        return idle, len(idle) == len(unsubscribed)

    def _idle_groups(self, now: Moment) -> list[ConsumerGroup]:
        """Return the idle groups. Those that were in use only briefly come first, because most of
        them had a generated id."""
        idle = (
            group
            for group in self._state.groups.values()
            if group.committed_offsets
            and not (group.member_count or group.pending_offsets)
            and self._idle_offsets(group, now)[1]
        )
        return sorted(idle, key=_use_of)

    def _note_dormancy(self, idle: list[ConsumerGroup]) -> None:
        dormant = set(idle[: max(0, len(idle) - self._config.idle_groups_measured_max)])
        for group in self._state.groups.values():
            group.is_dormant = group in dormant

    def _expire_offsets(
        self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment
    ) -> None:
        """By default, a group's idle offsets expire together. With only some of them, a returning
        consumer could not tell that the log has deleted records in the other partitions."""
        idle, are_all = self._idle_offsets(group, now)
        if self._ignores_log_starts or (are_all and not self._can_resume(group, idle)):
            delete_offsets(group, idle, changes)
        elif are_all:
            self.kept.update(idle)

    def _can_resume(self, group: ConsumerGroup, partitions: list[Partition]) -> bool:
        """Return True unless each offset is known to be below the start of its log, or its topic
        was deleted."""
        topics = self._rebalancer.topics.by_id
        return any(
            partition[0] in topics
            and not is_below(group.committed_offsets[partition], self.log_starts.get(partition, 0))
            for partition in partitions
        )

    def _is_left_over(self, group: ConsumerGroup, now: Moment) -> bool:
        return (
            group.metadata is not None
            and not group.member_count
            and not group.has_offsets
            and now.timeline.age_ms(_empty_since_ms(group)) >= self._config.empty_group_retention_ms
            and not self._rebalancer.expects_member(group.group_id, now)
        )

    def _evict(self, idle: list[ConsumerGroup], changes: GroupResultBuilder) -> bool:
        """Delete the first idle groups, and return True if the shard then has enough space."""
        groups, limit = self._state.groups, self._config.groups_per_shard_max
        excess = max(0, len(groups) - limit + max(1, int(limit * _EVICTED_SHARE)))
        for group in idle[:excess]:
            _log.warning(
                "deleted an idle group and its offsets, because its shard is full",
                action="delete unused groups, and let programs reuse their group ids",
                group=shortened(group.group_id),
                used_for_ms=_use_of(group)[0],
            )
            self._delete(group, changes)
        return len(idle) >= excess

    def _delete(self, group: ConsumerGroup, changes: GroupResultBuilder) -> None:
        delete_offsets(group, sorted(group.committed_offsets), changes)
        if group.metadata is not None:
            changes.emit(GroupMetadataRecord(group.group_id, None))
        self._rebalancer.forget(group.group_id)


def _empty_since_ms(group: ConsumerGroup) -> int:
    return 0 if group.metadata is None else group.metadata.empty_since_ms


def _use_of(group: ConsumerGroup) -> tuple[int, int]:
    """Return for how long a group with offsets was in use, and until when."""
    offsets = group.committed_offsets.values()
    first_ms = min(each.commit_timestamp_ms - each.lifetime_ms for each in offsets)
    last_ms = max(_empty_since_ms(group), *(each.commit_timestamp_ms for each in offsets))
    return last_ms - first_ms, last_ms
