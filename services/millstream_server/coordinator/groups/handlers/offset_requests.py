"""Handlers that commit, fetch, reset, delete and renew committed offsets."""

from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

import structlog
from msgspec.structs import replace

from millstream.shared.wording import counted
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.shortening import shortened
from millstream_server.coordinator.groups.handlers.added_partitions import added_without_offset
from millstream_server.coordinator.groups.handlers.membership import MembershipHandlers
from millstream_server.coordinator.groups.handlers.offset_changes import (
    covers,
    delete_offsets,
    discard_pending,
    partitions_with_offsets,
    store_offset,
)
from millstream_server.coordinator.groups.handlers.rebalancing import Rebalancer
from millstream_server.coordinator.groups.state.changes import GroupResult, GroupResultBuilder
from millstream_server.coordinator.groups.state.committed_offsets import (
    LogBounds,
    OffsetCommit,
    OffsetLimits,
    after_commit,
    after_commit_beyond_end,
    after_overwrite,
    after_reset,
    after_rewind,
    after_truncation,
    goes_back,
    is_outdated,
    undoes_skip,
)
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.consumer_protocol import topics_of
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    CommittedOffset,
    GroupMetadataRecord,
    Partition,
    PendingOffsetRecord,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment

_log = structlog.get_logger()
# A record that changes nothing. The group with the empty id never has members, so it has no
# metadata to delete.
OWNERSHIP_PROOF = (GroupMetadataRecord("", None),)
# A renewal writes only once an offset has used this share of its retention.
_RENEWAL_SHARE = 0.01
Bounds = Mapping[Partition, LogBounds]
# The error for each requested offset, in order, or None if the offset was stored.
Outcomes = Sequence[ServiceError | None]
CommittedOffsets = Sequence[tuple[Partition, CommittedOffset]]
Change = Callable[
    [CommittedOffset | None, OffsetCommit, LogBounds | None, OffsetLimits, int],
    CommittedOffset | None,
]


class OffsetRequests:
    """The offset handlers of one shard."""

    def __init__(
        self,
        state: ShardState,
        membership: MembershipHandlers,
        rebalancer: Rebalancer,
        config: CoordinatorConfig,
        retention_minutes: Callable[[], int | None],
    ) -> None:
        """``retention_minutes`` returns the cluster's value, which overrides this node's."""
        self._retention_minutes = retention_minutes
        self._state = state
        self._membership = membership
        self._rebalancer = rebalancer
        self._config = config
        self.limits = OffsetLimits(
            config.offset_metadata_characters_max, config.ranges_per_offset_max
        )
        # Committed offsets that were found to be beyond the end of their log, by group id.
        self._beyond_end: dict[tuple[str, Partition], CommittedOffset] = {}

    def commit_as_member(
        self,
        group_id: str,
        member_id: str,
        member_epoch: int,
        instance_id: str,
        commits: Sequence[OffsetCommit],
        bounds: Bounds,
        *,
        stream: int,
        now: Moment,
    ) -> GroupResult[Outcomes]:
        """Commit offsets for a member at its current epoch (invariant 27, commit fencing).

        With any other epoch, every outcome is STALE_MEMBER_EPOCH. Raises ServiceError
        UNKNOWN_MEMBER, FENCED_INSTANCE or FENCED_MEMBER_EPOCH.
        """
        group, _ = self._membership.member_on(group_id, member_id, instance_id, stream)
        current = group.current(member_id).member_epoch
        if member_epoch != current:
            stale = ServiceError(
                Reason.STALE_MEMBER_EPOCH,
                f"member epoch {member_epoch} is stale; the current epoch is {current}",
            )
            return GroupResult([stale] * len(commits))
        held = group.current(member_id).held

        def rule_for(commit: OffsetCommit) -> Change:
            # The member's stream orders its commits, so that a rewind needs no generation.
            is_owner = (commit.topic_id, commit.partition) in held
            return after_reset if is_owner and self.rewinds(group_id, commit) else after_commit

        return self._change(group_id, rule_for, commits, bounds, now)

    def rewinds(self, group_id: str, commit: OffsetCommit) -> bool:
        """Return True if a commit may lower the committed offset, and does."""
        known = self._stored(group_id, (commit.topic_id, commit.partition))
        return commit.is_rewind and goes_back(known, commit) and not is_outdated(known, commit)

    def commit(
        self, group_id: str, commits: Sequence[OffsetCommit], bounds: Bounds, now: Moment
    ) -> GroupResult[Outcomes]:
        """Commit for a group without members. Raises ServiceError GROUP_NOT_EMPTY or THROTTLED."""
        self._check_without_members(group_id)

        def rule_for(commit: OffsetCommit) -> Change:
            return after_rewind if commit.is_rewind else after_commit

        return self._change(group_id, rule_for, commits, bounds, now)

    def reset(
        self, group_id: str, commits: Sequence[OffsetCommit], bounds: Bounds, now: Moment
    ) -> GroupResult[Outcomes]:
        """Move committed offsets forward or back, and increment their generations (invariant 29,
        committed offsets).

        Raises ServiceError GROUP_NOT_EMPTY or THROTTLED.
        """
        self._check_without_members(group_id)
        return self._change(group_id, lambda _: after_reset, commits, bounds, now)

    def preview_reset(
        self, group_id: str, commits: Sequence[OffsetCommit], bounds: Bounds, now: Moment
    ) -> GroupResult[Outcomes]:
        """Return the outcomes that ``reset`` would have once the group has no members."""
        return self._change(group_id, lambda _: after_reset, commits, bounds, now, stores=False)

    def overwrite(
        self, group_id: str, commits: Sequence[OffsetCommit], now: Moment, *, by_member: bool
    ) -> GroupResult[Outcomes]:
        """Commit by Kafka's rules, which accept any offset regardless of the log's bounds.
        ``by_member`` means that the caller has verified that the request comes from a member.
        Raises ServiceError GROUP_NOT_EMPTY or THROTTLED."""
        if not by_member:
            self._check_without_members(group_id)
        result = self._change(group_id, lambda _: after_overwrite, commits, {}, now)
        return replace(result, divisible=True)

    def note_beyond_end(
        self, group_id: str, partition: Partition, committed: CommittedOffset
    ) -> None:
        """Let the next commit replace this offset, which is beyond the end of its log."""
        key = group_id, partition
        if self._stored(*key) is committed and self._beyond_end.get(key) is not committed:
            self._beyond_end[key] = committed
            _log.warning(
                "a committed offset is beyond the end of its log; the next commit replaces it",
                group=shortened(group_id),
                topic=self._topic_name(partition),
                partition=partition[1],
                committed=committed.offset,
            )

    def fetch_with_added(
        self, group_id: str, wanted: Collection[Partition] | None, *, provisional: bool
    ) -> GroupResult[CommittedOffsets]:
        """Like ``fetch``, but also return offset 0 for wanted partitions that were added to the
        group's topics. With ``provisional``, this applies even if the group has never committed
        (see ``added_partitions``)."""
        result, group = self.fetch(group_id, wanted), self._state.group(group_id)
        if group is None or wanted is None or not (provisional or group.has_offsets):
            return result
        added = [
            (partition, CommittedOffset(0)) for partition in added_without_offset(group, wanted)
        ]
        return replace(result, reply=[*result.reply, *added])

    def fetch(
        self, group_id: str, wanted: Collection[Partition] | None
    ) -> GroupResult[CommittedOffsets]:
        """Return the committed offsets of these partitions, or all of the group's offsets for None.

        The response waits for a write to the shard's log, which proves that this node still owns
        the shard: the log rejects writes from a former owner.
        """
        group = self._state.group(group_id)
        known = {} if group is None else group.committed_offsets
        if wanted is None:
            # Skip topics that were deleted while the shard had no owner. Their offsets stay until
            # they expire.
            wanted = sorted(
                partition for partition in known if partition[0] in self._rebalancer.topics.by_id
            )
        found = [(partition, known[partition]) for partition in wanted if partition in known]
        return GroupResult(found, OWNERSHIP_PROOF)

    def delete(self, group_id: str, partitions: Collection[Partition]) -> GroupResult[None]:
        """Delete committed offsets. Raises ServiceError GROUP_NOT_EMPTY if a member subscribes to
        the topic."""
        group = self._state.group(group_id)
        if group is None:
            return GroupResult(None)
        subscribed = self.subscribed(group)
        if any(topic_id in subscribed for topic_id, _ in partitions):
            raise ServiceError(
                Reason.GROUP_NOT_EMPTY, "a member of the group subscribes to the topic"
            )
        return self._forget(group, partitions)

    def delete_unused(
        self, group: ConsumerGroup, partitions: Collection[Partition]
    ) -> GroupResult[set[bytes]]:
        """Delete committed offsets, except in topics that members subscribe to. The reply contains
        the ids of the subscribed topics."""
        subscribed = self.subscribed(group)
        result = self._forget(
            group, [partition for partition in partitions if partition[0] not in subscribed]
        )
        return GroupResult(subscribed, result.records, divisible=True)

    def logs_truncated(self, bounds: Bounds, now: Moment) -> GroupResult[None]:
        """Move offsets back to the log end offset if their log was truncated."""
        changes = GroupResultBuilder(self._state)
        for group in list(self._state.groups.values()):
            for partition in group.committed_offsets.keys() & bounds.keys():
                known = group.committed_offsets[partition]
                committed = after_truncation(known, bounds[partition], now.wall_ms)
                if committed is not known:
                    self._warn_if_truncated(group.group_id, partition, known, committed)
                    store_offset(group.group_id, partition, known, committed, changes)
            for partition in bounds.keys() & group.pending_offsets.partitions:
                for producer_id, pending in list(
                    group.pending_offsets.of_partition(partition).items()
                ):
                    position = after_truncation(pending.position, bounds[partition], now.wall_ms)
                    if position is not pending.position:
                        moved = replace(pending, position=position)
                        changes.emit(
                            PendingOffsetRecord(group.group_id, *partition, producer_id, moved)
                        )
        return changes.result(None, divisible=True)

    def topics_removed(self, topic_ids: Collection[bytes]) -> GroupResult[None]:
        """Delete the offsets of deleted topics, whose ids are never used again."""
        changes = GroupResultBuilder(self._state)
        for group in list(self._state.groups.values()):
            deleted = [
                partition
                for partition in partitions_with_offsets(group)
                if partition[0] in topic_ids
            ]
            delete_offsets(group, deleted, changes)
        return changes.result(None, divisible=True)

    def renew(
        self, group_id: str, partitions: Collection[Partition], now: Moment
    ) -> GroupResult[None]:
        """Restart the retention of the offsets of partitions that a client is still reading."""
        changes = GroupResultBuilder(self._state)
        age_ms_min = self.retention_ms * _RENEWAL_SHARE
        for partition in sorted(partitions):
            known = self._stored(group_id, partition)
            if known is not None and now.timeline.age_ms(known.commit_timestamp_ms) >= age_ms_min:
                renewed = replace(known, commit_timestamp_ms=now.wall_ms)
                store_offset(group_id, partition, known, renewed, changes)
        return changes.result(None, divisible=True)

    @property
    def retention_ms(self) -> int:
        """The time after which an unused offset is idle."""
        return (self._retention_minutes() or self._config.offsets_retention_minutes) * 60_000

    def forget_replaced(self) -> None:
        """Forget the offsets beyond the end of their log that have been replaced or deleted."""
        self._beyond_end = {
            key: offset for key, offset in self._beyond_end.items() if self._stored(*key) is offset
        }

    def evaluate(
        self, group_id: str, change: Change, commit: OffsetCommit, bounds: Bounds, now: Moment
    ) -> CommittedOffset | None:
        """Return the committed offset that would result from a change, without storing it. Raises
        ServiceError if the change is not allowed."""
        partition = (commit.topic_id, commit.partition)
        group, known = self._state.group(group_id), self._stored(group_id, partition)
        self.check_partition(group_id, partition)
        is_fenced = group is not None and group.is_fenced(partition)
        if is_fenced or (change is after_overwrite and undoes_skip(known, commit, now.timeline)):
            raise ServiceError(
                Reason.INVALID_COMMIT_OFFSET,
                "the partition was reset, or a record was skipped, while this consumer was reading "
                "it; its next poll continues at the new offset",
            )
        if change is after_commit and self._is_beyond_end(group_id, partition, known):
            change = after_commit_beyond_end
        return change(known, commit, bounds.get(partition), self.limits, now.wall_ms)

    def check_partition(self, group_id: str, partition: Partition) -> None:
        """Raise ServiceError unless the group can store an offset for this partition."""
        # The topic may have been deleted while the request waited for the log's bounds.
        if partition[0] not in self._rebalancer.topics.by_id:
            raise ServiceError(Reason.UNKNOWN_TOPIC, "the topic was deleted")
        group = self._state.group(group_id)
        if group is not None and partition not in group.committed_offsets:
            self.check_offset_limit(group_id, len(group.committed_offsets))

    def check_offset_limit(self, group_id: str, count: int) -> None:
        """Raise ServiceError THROTTLED unless a group with ``count`` offsets may get another."""
        if count >= self._config.entries_max(self._config.offsets_per_group_max, group_id):
            raise ServiceError(
                Reason.THROTTLED, f"the group has reached its limit of {count} offsets"
            )

    def check_group_limit(self, group_id: str) -> None:
        """Raise ServiceError if the group is new, and its id is taken or the shard is full."""
        groups = self._state.groups
        if group_id in groups:
            return
        self._state.check_new_id(group_id)
        if len(groups) >= self._config.groups_per_shard_max:
            raise ServiceError(
                Reason.THROTTLED, f"the shard has reached its limit of {len(groups)} groups"
            )

    def _check_without_members(self, group_id: str) -> None:
        group = self._state.group(group_id)
        if group is not None and group.member_count:
            raise ServiceError(
                Reason.GROUP_NOT_EMPTY, f"the group has {counted(group.member_count, 'member')}"
            )
        self.check_group_limit(group_id)

    def _is_beyond_end(
        self, group_id: str, partition: Partition, known: CommittedOffset | None
    ) -> bool:
        return known is not None and self._beyond_end.get((group_id, partition)) is known

    def _change(
        self,
        group_id: str,
        rule_for: Callable[[OffsetCommit], Change],
        commits: Sequence[OffsetCommit],
        bounds: Bounds,
        now: Moment,
        *,
        stores: bool = True,
    ) -> GroupResult[Outcomes]:
        changes = GroupResultBuilder(self._state)
        outcomes: list[ServiceError | None] = []
        for commit in commits:
            partition = (commit.topic_id, commit.partition)
            group, known = self._state.group(group_id), self._stored(group_id, partition)
            beyond_end = self._is_beyond_end(group_id, partition, known)
            change = rule_for(commit)
            try:
                committed = self.evaluate(group_id, change, commit, bounds, now)
            except ServiceError as error:
                outcomes.append(error)
                continue
            if known and committed and committed.generation == known.generation and not beyond_end:
                self._warn_if_truncated(group_id, partition, known, committed)
            outcomes.append(None)
            if not stores:
                continue
            store_offset(group_id, partition, known, committed, changes)
            if group is not None and group.pending_offsets:
                if change is after_commit:
                    discard_pending(group, partition, changes, partial(covers, committed))
                else:
                    discard_pending(group, partition, changes)
        return changes.result(outcomes)

    def _warn_if_truncated(
        self,
        group_id: str,
        partition: Partition,
        before: CommittedOffset,
        after: CommittedOffset,
    ) -> None:
        if after.offset < before.offset:
            _log.warning(
                "committed offset moved back, because the log lost processed records",
                group=shortened(group_id),
                topic=self._topic_name(partition),
                partition=partition[1],
                previous_committed=before.offset,
                committed=after.offset,
            )

    def _topic_name(self, partition: Partition) -> str:
        topic = self._rebalancer.topics.by_id.get(partition[0])
        return topic.name if topic is not None else partition[0].hex()

    def _stored(self, group_id: str, partition: Partition) -> CommittedOffset | None:
        group = self._state.group(group_id)
        return None if group is None else group.committed_offsets.get(partition)

    def _forget(self, group: ConsumerGroup, partitions: Collection[Partition]) -> GroupResult[None]:
        changes = GroupResultBuilder(self._state)
        delete_offsets(group, partitions, changes)
        return changes.result(None, divisible=True)

    def subscribed(self, group: ConsumerGroup) -> set[bytes]:
        """Return the ids of the topics that the members of a group subscribe to."""
        subscribed: set[bytes] = set()
        for member in group.members.values():
            subscribed |= self._rebalancer.topics.subscribed(member)
        known = self._rebalancer.topics.by_name
        for classic_member in group.classic_members.values():
            names = topics_of(group, classic_member)
            if names is None:  # the subscription is unknown, so any offset may be in use
                return {topic_id for topic_id, _ in partitions_with_offsets(group)}
            subscribed.update(known[name].topic_id for name in names if name in known)
        return subscribed
