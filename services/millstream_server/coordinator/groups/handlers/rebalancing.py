"""Decides when a group needs a new target assignment, and moves its members to that target.

A change increments the group epoch and starts a short timer. Further changes before the timer fires
share the epoch (invariant 40, bounded resources). The target assignment is then computed, and every
connected member advances by one step. Members advance further with each heartbeat and each released
partition (see ``reconciliation``).
"""

from collections import deque
from collections.abc import Sequence
from typing import Protocol

import structlog
from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.shortening import shortened
from millstream_server.coordinator.groups.handlers.added_partitions import (
    assigned_counts,
    commit_start_of_added,
    known_counts,
)
from millstream_server.coordinator.groups.handlers.assignors import (
    ASSIGNORS,
    Subscriber,
    preferred_assignor,
)
from millstream_server.coordinator.groups.handlers.reconciliation import next_assignment
from millstream_server.coordinator.groups.state.changes import (
    AssignmentPush,
    AssignmentReason,
    GroupChange,
    GroupResultBuilder,
)
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import TRANSITIONS, ConsumerGroup, GroupState
from millstream_server.coordinator.groups.state.records import (
    CurrentAssignment,
    CurrentAssignmentRecord,
    GroupMetadata,
    GroupMetadataRecord,
    MemberMetadata,
    TargetAssignmentRecord,
)
from millstream_server.coordinator.groups.state.sessions import (
    GRACE,
    REBALANCE,
    MemberSession,
    Sessions,
    TimerKey,
)
from millstream_server.coordinator.groups.state.topics import TopicIndex
from millstream_server.coordinator.shards.state_machine import Moment

_log = structlog.get_logger()
# The number of changes in a group's history, and the number of topic names in each change.
_CHANGES_KEPT = 50
_TOPICS_PER_CHANGE = 20
# Programs create or delete topics one after another, and the cost of an assignment grows with its
# partitions. After a change of its topics, a large group therefore waits longer for further ones.
_GATHERING_MS_PER_PARTITION = 1
_GATHERING_MS_MAX = 1_000


class IllegalState(AssertionError):
    """A bug: a change would violate an invariant. Nothing was changed."""


class RebalanceObserver(Protocol):
    """Is notified of rebalances, for metrics."""

    def rebalance_started(self, group_id: str) -> None:
        """The group needs a new target assignment."""

    def rebalance_finished(self, group_id: str, duration_ms: int) -> None:
        """The group is stable or empty."""


class _RebalanceCause(Struct):
    """Why and since when a group is not stable."""

    reason: AssignmentReason
    since_ms: int


class Rebalancer:
    """Computes target assignments and moves the members to them."""

    def __init__(
        self, sessions: Sessions, observer: RebalanceObserver, config: CoordinatorConfig
    ) -> None:
        self.topics = TopicIndex()
        self._sessions = sessions
        self._observer = observer
        self._config = config
        self._causes: dict[str, _RebalanceCause] = {}
        # The newest changes of each group, since this node took over its shard.
        self._history: dict[str, deque[GroupChange]] = {}

    def history(self, group_id: str) -> Sequence[GroupChange]:
        """The newest changes of a group, oldest first."""
        return tuple(self._history.get(group_id, ()))

    def forget(self, group_id: str) -> None:
        """Discard the history and the grace timer of a deleted group."""
        self._history.pop(group_id, None)
        self._sessions.timers.cancel(_grace_key(group_id))

    def expects_member(self, group_id: str, now: Moment) -> bool:
        """True for a while after a member exceeded its poll interval. It joins again at its next
        poll, and the history of the group must still show what happened."""
        history = self._history.get(group_id)
        return (
            history is not None
            and history[-1].reason is AssignmentReason.POLL_INTERVAL_EXCEEDED
            and now.timeline.age_ms(history[-1].wall_ms) < self._config.first_commit_grace_ms
        )

    def request(
        self,
        group: ConsumerGroup,
        reason: AssignmentReason,
        changes: GroupResultBuilder,
        now: Moment,
        *,
        member: tuple[str, MemberMetadata] | None = None,
        topics: tuple[str, ...] = (),
    ) -> None:
        """Require a new target assignment, because this member or these topics changed."""
        before = group.state
        metadata = group.metadata or GroupMetadata()
        epoch = metadata.group_epoch + 1
        if not group.members:
            changes.emit(
                GroupMetadataRecord(
                    group.group_id,
                    replace(
                        metadata,
                        group_epoch=epoch,
                        target_epoch=epoch,
                        empty_since_ms=now.wall_ms,
                    ),
                )
            )
            self._sessions.timers.cancel((REBALANCE, group.group_id, ""))
            if reason is AssignmentReason.MEMBER_LEFT:
                self._sessions.timers.cancel(_grace_key(group.group_id))
        else:
            if metadata.empty_since_ms and not (group.has_offsets or self._has_grace(group)):
                # The group never committed, so it starts like a new one.
                metadata = replace(metadata, known_topics=())
            if metadata.group_epoch == metadata.target_epoch:
                changes.emit(
                    GroupMetadataRecord(
                        group.group_id, replace(metadata, group_epoch=epoch, empty_since_ms=0)
                    )
                )
            self.expect_target(group, reason, now)
        self.note(group, reason, now, member=member, topics=topics)
        self.state_changed(group, before, now)

    def note(
        self,
        group: ConsumerGroup,
        reason: AssignmentReason,
        now: Moment,
        *,
        member: tuple[str, MemberMetadata] | None = None,
        topics: tuple[str, ...] = (),
        epoch: int = 0,
    ) -> None:
        """Add a change to the history of a group. ``epoch`` is the group epoch that the change
        leads to, if the group has not reached that epoch yet."""
        member_id, client_id = ("", "") if member is None else (member[0], member[1].client_id)
        change = GroupChange(
            now.wall_ms,
            reason,
            epoch or group.group_epoch,
            member_id,
            client_id,
            topics[:_TOPICS_PER_CHANGE],
        )
        self._history.setdefault(group.group_id, deque(maxlen=_CHANGES_KEPT)).append(change)
        if reason is AssignmentReason.POLL_INTERVAL_EXCEEDED:
            _log.warning(
                "a member exceeded max.poll.interval.ms and lost its partitions",
                action="poll more often, or raise max.poll.interval.ms",
                group=shortened(group.group_id),
                client_id=shortened(client_id),
            )

    def expect_target(self, group: ConsumerGroup, reason: AssignmentReason, now: Moment) -> None:
        """Start the timer for the target assignment, unless it is due earlier."""
        cause = self._causes.get(group.group_id)
        if cause is None:
            self._causes[group.group_id] = _RebalanceCause(reason, now.monotonic_ms)
            self._observer.rebalance_started(group.group_id)
        else:
            cause.reason = reason
        key = (REBALANCE, group.group_id, "")
        delay_ms = self._config.rebalance_delay_ms
        if reason is AssignmentReason.TOPICS_CHANGED:
            gathering_ms = len(group.owners) * _GATHERING_MS_PER_PARTITION
            delay_ms = max(delay_ms, min(gathering_ms, _GATHERING_MS_MAX))
        due_ms = self._sessions.timers.due_ms(key)
        if due_ms is None or now.monotonic_ms + delay_ms < due_ms:
            self._sessions.timers.set(key, now.monotonic_ms + delay_ms)

    def make_target(self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment) -> None:
        """Compute the target assignment for the current group epoch, and start to move the members
        to it."""
        metadata = group.metadata
        if metadata is None or not group.members or group.group_epoch == group.target_epoch:
            return
        before = group.state
        name = preferred_assignor(member.assignor for member in group.members.values())
        subscribers = [
            Subscriber(
                member_id,
                self.topics.subscribed(member),
                member.rack,
                group.target(member_id),
                member.instance_id,
            )
            for member_id, member in group.members.items()
        ]
        wanted = {topic_id for subscriber in subscribers for topic_id in subscriber.topic_ids}
        subscribed = [self.topics.by_id[topic_id] for topic_id in sorted(wanted)]
        known_topics = commit_start_of_added(
            group, subscribed, self.topics.by_id, changes, now, grace=True
        )
        fingerprint = self.topics.fingerprint(group.members.values())
        targets = ASSIGNORS[name](subscribers, self.topics.by_id)
        for member_id, target in targets.items():
            if member_id not in group.targets or group.targets[member_id] != target:
                changes.emit(TargetAssignmentRecord(group.group_id, member_id, target))
        changes.emit(
            GroupMetadataRecord(
                group.group_id,
                replace(
                    metadata,
                    target_epoch=metadata.group_epoch,
                    assignor=name,
                    topics_fingerprint=fingerprint,
                    known_topics=known_topics,
                ),
            )
        )
        if fingerprint != metadata.topics_fingerprint or not self._has_grace(group):
            self.start_grace(group, now)
        self.advance(group, changes, now)
        self.state_changed(group, before, now)

    def start_grace(self, group: ConsumerGroup, now: Moment) -> None:
        """Start the grace period if the group has provisional offsets. It is long enough for a
        member to process its first records and to commit them."""
        known = known_counts(group)
        if any(
            known.get(topic_id, count) < count for topic_id, count in assigned_counts(group).items()
        ):
            poll_ms = max(member.rebalance_timeout_ms for member in group.members.values())
            due_ms = now.monotonic_ms + poll_ms + self._config.first_commit_grace_ms
            self._sessions.timers.set(_grace_key(group.group_id), due_ms)

    def end_grace(self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment) -> None:
        """Commit the provisional offsets if the group has committed by now, or else drop them."""
        metadata = group.metadata
        if metadata is None or not group.members or group.group_epoch > group.target_epoch:
            return  # the next join or target assignment decides
        existing = self.topics.by_id
        subscribed = [
            existing[topic_id]
            for topic_id in sorted(assigned_counts(group))
            if topic_id in existing
        ]
        known_topics = commit_start_of_added(group, subscribed, existing, changes, now, grace=False)
        changes.emit(
            GroupMetadataRecord(group.group_id, replace(metadata, known_topics=known_topics))
        )

    def _has_grace(self, group: ConsumerGroup) -> bool:
        return self._sessions.timers.due_ms(_grace_key(group.group_id)) is not None

    def advance(self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment) -> None:
        """Advance all members as far as possible. Partitions that one member releases can be
        assigned to another immediately."""
        before = group.state
        released = True
        while released:
            released = False
            for member_id in sorted(group.unreconciled):
                released |= self._advance_member(group, member_id, changes, now)
        self.state_changed(group, before, now)

    def push_assignment(
        self,
        group: ConsumerGroup,
        member_id: str,
        reason: AssignmentReason,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        """Send a member its current assignment."""
        session = self._sessions.get(group.group_id, member_id)
        if session is None or session.stream is None:
            return
        current = group.current(member_id)
        session.sent(current)
        changes.push(
            session.stream,
            AssignmentPush(
                current.member_epoch,
                current.assigned,
                group.target(member_id) - current.held,
                reason,
                group.group_epoch,
            ),
        )
        self.watch_release(group, member_id, now)

    def watch_release(self, group: ConsumerGroup, member_id: str, now: Moment) -> None:
        """Start the release timer if the member has to release or confirm partitions, else stop
        it."""
        self._sessions.watch_release(
            group.group_id,
            member_id,
            group.members[member_id],
            group.current(member_id),
            now.monotonic_ms,
        )

    def state_changed(self, group: ConsumerGroup, before: GroupState, now: Moment) -> None:
        """Check that the group's change of state is allowed by ``TRANSITIONS``. Ends the rebalance
        if the group is now stable or empty."""
        after = group.state
        if after is not before and after not in _REACHABLE[before]:
            raise IllegalState(f"group {group.group_id} moved from {before} to {after}")
        if after in (GroupState.STABLE, GroupState.EMPTY):
            cause = self._causes.pop(group.group_id, None)
            if cause is not None:
                duration_ms = now.monotonic_ms - cause.since_ms
                self._observer.rebalance_finished(group.group_id, duration_ms)

    def _advance_member(
        self, group: ConsumerGroup, member_id: str, changes: GroupResultBuilder, now: Moment
    ) -> bool:
        session = self._sessions.get(group.group_id, member_id)
        if session is None or not session.may_advance or member_id not in group.targets:
            return False
        current = group.current(member_id)
        following = next_assignment(
            current,
            target=group.target(member_id),
            target_epoch=group.target_epoch,
            owned=session.owned,
            confirmed_epoch=session.confirmed_epoch,
            is_free=lambda partition: group.is_free_for(partition, member_id),
        )
        if following is current:
            self.watch_release(group, member_id, now)
            return False
        self._store(group, member_id, following, changes)
        self._push_if_changed(group, member_id, current, session, changes, now)
        return bool(current.held - following.held)

    def _push_if_changed(
        self,
        group: ConsumerGroup,
        member_id: str,
        before: CurrentAssignment,
        session: MemberSession,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        current = group.current(member_id)
        if (current.member_epoch, current.assigned) == (before.member_epoch, before.assigned):
            self.watch_release(group, member_id, now)
            return
        cause = self._causes.get(group.group_id)
        reason = cause.reason if cause is not None else AssignmentReason.RECONNECTED
        if current.member_epoch == before.member_epoch and not current.revoking:
            reason = AssignmentReason.PARTITION_RELEASED
        self.push_assignment(group, member_id, reason, changes, now)

    def _store(
        self,
        group: ConsumerGroup,
        member_id: str,
        current: CurrentAssignment,
        changes: GroupResultBuilder,
    ) -> None:
        taken = [
            partition
            for partition in current.held - group.current(member_id).held
            if not group.is_free_for(partition, member_id)
        ]
        if taken:
            raise IllegalState(f"group {group.group_id}: {taken[:3]} are held by other members")
        changes.emit(CurrentAssignmentRecord(group.group_id, member_id, current))


def _grace_key(group_id: str) -> TimerKey:
    return GRACE, group_id, ""


def _reachable(before: GroupState) -> frozenset[GroupState]:
    """States that can be reached by any number of transitions."""
    reached = {before}
    while not (following := {a for (b, _), a in TRANSITIONS.items() if b in reached}) <= reached:
        reached |= following
    return frozenset(reached)


_REACHABLE = {state: _reachable(state) for state in GroupState}
