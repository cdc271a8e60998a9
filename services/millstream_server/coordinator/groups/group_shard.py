"""The state machine of a shard of groups: its state, sessions, timers and handlers.

This code is pure. The shard runtime passes in requests and the time, and stores the records of each
result before it sends replies and pushes. Requests and the replay change the state through the same
``apply`` method.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

from millstream_server.coordinator.groups.handlers.added_partitions import (
    assigned_counts,
    note_created,
)
from millstream_server.coordinator.groups.handlers.classic_membership import ClassicMembership
from millstream_server.coordinator.groups.handlers.classic_rebalancing import ClassicRebalancer
from millstream_server.coordinator.groups.handlers.expiry import GroupExpiry
from millstream_server.coordinator.groups.handlers.group_requests import GroupRequests
from millstream_server.coordinator.groups.handlers.kafka_descriptions import KafkaDescriptions
from millstream_server.coordinator.groups.handlers.kafka_requests import KafkaRequests
from millstream_server.coordinator.groups.handlers.membership import MembershipHandlers
from millstream_server.coordinator.groups.handlers.offset_requests import OffsetRequests
from millstream_server.coordinator.groups.handlers.partition_resets import PartitionResets
from millstream_server.coordinator.groups.handlers.polling_membership import PollingMembership
from millstream_server.coordinator.groups.handlers.rebalancing import RebalanceObserver, Rebalancer
from millstream_server.coordinator.groups.handlers.transaction_offsets import TransactionOffsets
from millstream_server.coordinator.groups.state.changes import (
    AssignmentReason,
    GroupResult,
    GroupResultBuilder,
)
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    CurrentAssignmentRecord,
    Record,
    TargetAssignmentRecord,
)
from millstream_server.coordinator.groups.state.sessions import (
    CLASSIC_PHASE,
    CLASSIC_SESSION,
    GRACE,
    REBALANCE,
    RELEASE,
    SESSION,
    MemberSession,
    Sessions,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.groups.state.topics import TopicIndex
from millstream_server.coordinator.shards.state_machine import Moment


class GroupShard:
    """The groups of one shard, with the handlers for all their requests."""

    def __init__(
        self,
        config: CoordinatorConfig,
        observer: RebalanceObserver,
        new_member_id: Callable[[], str],
        current_topics: Callable[[], TopicIndex],
        retention_minutes: Callable[[], int | None] = lambda: None,
        check_new_id: Callable[[str], None] = lambda group_id: None,
    ) -> None:
        self._current_topics = current_topics
        self.config = config
        self.state = ShardState(check_new_id)
        self.sessions = Sessions()
        self._rebalancer = Rebalancer(self.sessions, observer, config)
        self.membership = MembershipHandlers(
            self.state, self.sessions, self._rebalancer, config, new_member_id
        )
        self.polling = PollingMembership(
            self.state, self.sessions, self.membership, self._rebalancer, config
        )
        self._classic_rebalancer = ClassicRebalancer(
            self.state, self.sessions.timers, self._rebalancer, observer, config
        )
        self.classic = ClassicMembership(
            self.state, self._classic_rebalancer, config, new_member_id
        )
        self.offsets = OffsetRequests(
            self.state, self.membership, self._rebalancer, config, retention_minutes
        )
        self.expiry = GroupExpiry(self.state, self.offsets, self._rebalancer, config)
        self.resets = PartitionResets(
            self.state, self.offsets, self._rebalancer, self._classic_rebalancer
        )
        self.transactions = TransactionOffsets(self.state, self.classic, self.offsets)
        self.groups = GroupRequests(self.state, self._rebalancer)
        self.kafka = KafkaRequests(
            self.state,
            self._rebalancer,
            classic=self.classic,
            polling=self.polling,
            offsets=self.offsets,
            transactions=self.transactions,
            groups=self.groups,
        )
        self.kafka_descriptions = KafkaDescriptions(self.groups, self._rebalancer)

    @property
    def topics(self) -> TopicIndex:
        """The topics as of the last ``loaded`` or ``topics_changed``."""
        return self._rebalancer.topics

    def apply(self, record: Record) -> None:
        """Apply a record during replay."""
        self.state.apply(record)

    def loaded(self, now: Moment) -> GroupResult[None]:
        """Start serving after the replay. Every member gets a full session timeout (invariant 25,
        one owner per partition), and changes that happened while the shard had no owner are
        handled."""
        former, self._rebalancer.topics = self.topics, self._current_topics()
        changes = GroupResultBuilder(self.state)
        for group in list(self.state.groups.values()):
            for member_id in (group.currents.keys() | group.targets.keys()) - group.members.keys():
                # Such assignments remain only if the log ends between records that belong together.
                changes.emit(CurrentAssignmentRecord(group.group_id, member_id, None))
                changes.emit(TargetAssignmentRecord(group.group_id, member_id, None))
            for member_id, member in group.members.items():
                current = group.current(member_id)
                session = MemberSession(
                    None,
                    current.held,
                    current.previous_epoch,
                    current.member_epoch,
                    now.monotonic_ms + member.session_timeout_ms,
                )
                self.sessions.open(group.group_id, member_id, session)
                self._rebalancer.watch_release(group, member_id, now)
            if group.members and group.group_epoch > group.target_epoch:
                self._rebalancer.expect_target(group, AssignmentReason.RECONNECTED, now)
            if group.members:
                self._rebalancer.start_grace(group, now)
            self._classic_rebalancer.loaded(group, changes, now)
        self.expiry.loaded(now)
        for group in self.state.groups.values():
            if group.group_epoch <= group.target_epoch:
                self._rebalance_if_topics_changed(group, former, changes, now)
        return changes.result(None)

    def topics_changed(self, topics: TopicIndex, now: Moment) -> GroupResult[None]:
        """Handle topics that were created or deleted, or that got more partitions."""
        former, self._rebalancer.topics = self.topics, topics
        changed = topics.changed_since(former)
        changes = GroupResultBuilder(self.state)
        for group in self.state.groups.values():
            members = group.members.values()
            own = changed & (topics.subscribed_by_any(members) | former.subscribed_by_any(members))
            if own and group.group_epoch > group.target_epoch:
                # The pending target assignment will take these changes into account.
                names = _names(own, former, topics)
                self._rebalancer.note(group, AssignmentReason.TOPICS_CHANGED, now, topics=names)
                note_created(group, own.difference(former.by_id), changes)
            elif own:
                self._rebalance_if_topics_changed(group, former, changes, now)
        return changes.result(None)

    def responses_sent(self, result: GroupResult[Any], now: Moment) -> None:
        """Take note that a result has been stored, so that its responses are being sent."""
        self._classic_rebalancer.resume_sessions(result.answered_members, now)

    def fire(self, now: Moment) -> Iterator[GroupResult[None]]:
        """Run the timers that are due; yields one result per timer."""
        for (kind, group_id, member_id), due_ms in self.sessions.timers.take_due(now.monotonic_ms):
            if kind == SESSION:
                yield self.membership.on_session_timer(group_id, member_id, due_ms, now)
            elif kind == RELEASE:
                yield self.membership.on_release_timer(group_id, member_id)
            elif kind == CLASSIC_SESSION:
                yield self._classic_rebalancer.on_session_timer(group_id, member_id, due_ms, now)
            elif kind == CLASSIC_PHASE:
                yield self._classic_rebalancer.on_phase_timer(group_id, due_ms, now)
            elif kind in (REBALANCE, GRACE):
                changes = GroupResultBuilder(self.state)
                group = self.state.group(group_id)
                if group is not None and kind == REBALANCE:
                    self._rebalancer.make_target(group, changes, now)
                elif group is not None:
                    self._rebalancer.end_grace(group, changes, now)
                yield changes.result(None)
        if now.monotonic_ms >= self.expiry.due_ms:
            yield self.expiry.expire(now)

    def next_timer_ms(self) -> int:
        """Return the monotonic time at which the next timer is due."""
        due_ms = self.sessions.timers.next_due_ms()
        return self.expiry.due_ms if due_ms is None else min(due_ms, self.expiry.due_ms)

    def _rebalance_if_topics_changed(
        self, group: ConsumerGroup, former: TopicIndex, changes: GroupResultBuilder, now: Moment
    ) -> None:
        """Rebalance a group whose topics have changed since its target assignment."""
        if not group.members or group.metadata is None:
            return
        fingerprint = self.topics.fingerprint(group.members.values())
        if fingerprint != group.metadata.topics_fingerprint:
            # Compare with the last assignment, which a former owner of the shard may have computed.
            before, after = assigned_counts(group), _partition_counts(group, self.topics)
            changed = [
                topic_id
                for topic_id in after.keys() | _partition_counts(group, former)
                if before.get(topic_id) != after.get(topic_id)
            ]
            # The last target assignment included all partitions that existed then.
            note_created(group, after, changes)
            names = _names(changed, former, self.topics)
            self._rebalancer.request(
                group, AssignmentReason.TOPICS_CHANGED, changes, now, topics=names
            )


def _names(topic_ids: Iterable[bytes], former: TopicIndex, topics: TopicIndex) -> tuple[str, ...]:
    """Return the sorted names of topics that exist or have just been deleted."""
    found = (topics.by_id.get(topic_id) or former.by_id[topic_id] for topic_id in topic_ids)
    return tuple(sorted(topic.name for topic in found))


def _partition_counts(group: ConsumerGroup, topics: TopicIndex) -> dict[bytes, int]:
    """Return the partition count of each topic that a group subscribes to, by topic id."""
    ids = topics.subscribed_by_any(group.members.values())
    return {topic_id: topics.by_id[topic_id].partition_count for topic_id in ids}
