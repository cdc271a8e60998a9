"""Rebalances and sessions of classic groups, in which a member computes the assignment.

    JOINING    the group changed. Joins are held until all members rejoin or the timeout expires
    SYNCING    the next generation has begun. Syncs are held until its leader sends the assignments
    SETTLED    the assignments are stored, or the group is empty

The phase, generation, members and assignments are stored, so another coordinator can continue a
rebalance. Held requests and deadlines are not stored. After a failover, members retry their
requests and their timeouts restart.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.rebalancing import RebalanceObserver, Rebalancer
from millstream_server.coordinator.groups.state.changes import (
    AssignmentReason,
    GroupResult,
    GroupResultBuilder,
)
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    ClassicAssignmentRecord,
    ClassicGroup,
    ClassicMember,
    ClassicMemberRecord,
    ClassicPhase,
    GroupMetadata,
    GroupMetadataRecord,
)
from millstream_server.coordinator.groups.state.sessions import (
    CLASSIC_PHASE,
    CLASSIC_SESSION,
    TimerKey,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.coordinator.shards.timers import Timers


class ClassicJoinReply(Struct, frozen=True):
    """The response to a join."""

    member_id: str
    generation: int
    protocol_type: str
    protocol: str
    leader_id: str
    # Only for the leader: (member id, instance id, protocol metadata) of each member.
    members: Sequence[tuple[str, str, bytes]] = ()
    # True if the leader must not compute assignments, because the generation already has them.
    skip_assignment: bool = False


class ClassicSyncReply(Struct, frozen=True):
    """The response to a sync."""

    protocol_type: str
    protocol: str
    assignment: bytes


class _RebalanceRound(Struct):
    """The in-memory state of a group's latest rebalance."""

    started_ms: int
    # True during the initial delay, while the first members of a group wait for more to join.
    gathering: bool = False
    # The tickets of held requests by member id: joins while JOINING, and syncs while SYNCING.
    held: dict[str, int] = field(default_factory=dict)
    # Members that have not asked for their assignment in this generation.
    unsynced: set[str] = field(default_factory=set)


class ClassicRebalancer:
    """Moves the classic groups of one shard through their phases. Requests were checked by
    ``ClassicMembership``."""

    def __init__(
        self,
        state: ShardState,
        timers: Timers[TimerKey],
        history: Rebalancer,
        observer: RebalanceObserver,
        config: CoordinatorConfig,
    ) -> None:
        self._state = state
        self._timers = timers
        self._history = history
        self._observer = observer
        self._config = config
        # Has an entry for every classic group with members.
        self._rounds: dict[str, _RebalanceRound] = {}
        # The responses to joins and syncs that wait for a write, by (group id, member id).
        self._unsent: Counter[tuple[str, str]] = Counter()

    def loaded(self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment) -> None:
        """Resume a group after the replay."""
        if group.classic is None:
            # A version that does not know classic members has deleted or reused their group.
            for member_id in sorted(group.classic_members):
                _erase(group, member_id, changes)
        elif group.classic_members:
            current = self._rounds[group.group_id] = _RebalanceRound(now.monotonic_ms)
            for member_id in group.classic_members:
                self.renew(group, member_id, now)
            if group.classic.phase is ClassicPhase.SYNCING:
                current.unsynced = set(group.classic_members)
            if group.classic.phase is not ClassicPhase.SETTLED:
                self._observer.rebalance_started(group.group_id)
                self._limit_phase(group, now)

    def open(
        self, group: ConsumerGroup, protocol_type: str, changes: GroupResultBuilder, now: Moment
    ) -> None:
        """Turn a group that got its first member into a classic group, whatever its former type."""
        _store(
            group, group.group_epoch, "", ClassicGroup(protocol_type, ClassicPhase.JOINING), changes
        )
        self._rounds[group.group_id] = _RebalanceRound(now.monotonic_ms, gathering=True)
        self._observer.rebalance_started(group.group_id)

    def renew(self, group: ConsumerGroup, member_id: str, now: Moment) -> None:
        """Restart a member's session timeout."""
        timeout_ms = group.classic_members[member_id].metadata.session_timeout_ms
        self._timers.set(
            (CLASSIC_SESSION, group.group_id, member_id), now.monotonic_ms + timeout_ms
        )

    def suspend_session(
        self, group: ConsumerGroup, member_id: str, changes: GroupResultBuilder
    ) -> None:
        """Keep a member until ``resume_sessions`` reports that this result's response was sent.
        It sends no heartbeats meanwhile, so a slow write would remove it in every rebalance."""
        self._unsent[group.group_id, member_id] += 1
        changes.answered_members.append((group.group_id, member_id))

    def resume_sessions(self, members: Iterable[tuple[str, str]], now: Moment) -> None:
        """Restart the sessions of the ``answered_members`` of a result that has been stored."""
        for key in members:
            self._unsent[key] -= 1
            if not self._unsent[key]:
                del self._unsent[key]
            group_id, member_id = key
            group = self._state.group(group_id)
            if group is not None and member_id in group.classic_members:
                self.renew(group, member_id, now)

    def join(
        self,
        group: ConsumerGroup,
        member_id: str,
        ticket: int,
        reason: AssignmentReason,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        """Hold a join until the next generation begins."""
        if (
            reason is AssignmentReason.MEMBER_JOINED
            or classic_of(group).phase is not ClassicPhase.JOINING
        ):
            self._note(group, member_id, reason, now)
        self._start_joining(group, changes, now)
        self._hold(group, member_id, ticket, changes)
        current = self._rounds[group.group_id]
        if current.gathering:
            due_ms = min(
                now.monotonic_ms + self._config.classic_gathering_ms,
                current.started_ms + _rebalance_timeout_ms(group),
            )
            self._timers.set(_phase_key(group), due_ms)
        self._begin_if_all_joined(group, changes, now)

    def sync(
        self,
        group: ConsumerGroup,
        member_id: str,
        ticket: int,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        """Respond to a sync as soon as the generation has its assignments. For the leader's sync,
        the caller has just emitted them."""
        current, classic = self._rounds[group.group_id], classic_of(group)
        self._hold(group, member_id, ticket, changes)
        current.unsynced.discard(member_id)
        if not current.unsynced:
            self._timers.cancel(_phase_key(group))
        if classic.phase is ClassicPhase.SYNCING:
            if member_id != classic.leader_id:
                return
            _change(group, replace(classic, phase=ClassicPhase.SETTLED), changes)
            self._observer.rebalance_finished(group.group_id, now.monotonic_ms - current.started_ms)
        for waiting_id, held in self._take_held(group, changes):
            assignment = group.classic_assignments.get(waiting_id, b"")
            changes.answer(
                held, ClassicSyncReply(classic.protocol_type, group.assignor, assignment)
            )

    def hand_over(
        self, group: ConsumerGroup, former_id: str, member_id: str, changes: GroupResultBuilder
    ) -> None:
        """Transfer the assignment and leadership of a restarted static member to its new id."""
        assignment = group.classic_assignments.get(former_id)
        error = ServiceError(Reason.FENCED_INSTANCE, "the instance now belongs to another member")
        self._drop(group, former_id, error, changes)
        if assignment is not None:
            changes.emit(ClassicAssignmentRecord(group.group_id, member_id, assignment))
        if classic_of(group).leader_id == former_id:
            _change(group, replace(classic_of(group), leader_id=member_id), changes)

    def remove(
        self,
        group: ConsumerGroup,
        member_ids: Iterable[str],
        reason: AssignmentReason,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        """Remove members, and require the remaining members to join again."""
        self._start_joining(group, changes, now)
        for member_id in sorted(member_ids):
            self._note(group, member_id, reason, now)
            error = ServiceError(Reason.UNKNOWN_MEMBER, f"member {member_id} was removed")
            self._drop(group, member_id, error, changes)
        if group.classic_members:
            self._begin_if_all_joined(group, changes, now)
            return
        empty = ClassicGroup(classic_of(group).protocol_type)
        _store(group, group.group_epoch + 1, "", empty, changes, empty_since_ms=now.wall_ms)
        self._timers.cancel(_phase_key(group))
        started_ms = self._rounds.pop(group.group_id).started_ms
        self._observer.rebalance_finished(group.group_id, now.monotonic_ms - started_ms)

    # Timers

    def on_session_timer(
        self, group_id: str, member_id: str, due_ms: int, now: Moment
    ) -> GroupResult[None]:
        """Remove a member whose session has timed out, unless it is waiting for a response."""
        group, changes = self._state.groups[group_id], GroupResultBuilder(self._state)
        if member_id in self._rounds[group_id].held or (group_id, member_id) in self._unsent:
            self.renew(group, member_id, now)
        elif not self._defer_if_stalled((CLASSIC_SESSION, group_id, member_id), due_ms, now):
            self.remove(group, [member_id], AssignmentReason.MEMBER_FENCED, changes, now)
        return changes.result(None)

    def on_phase_timer(self, group_id: str, due_ms: int, now: Moment) -> GroupResult[None]:
        """Handle the join or sync timeout by continuing without the members that are late."""
        group, changes = self._state.groups[group_id], GroupResultBuilder(self._state)
        current = self._rounds[group_id]
        if current.gathering:
            self._begin_generation(group, changes, now)
        elif not self._defer_if_stalled(_phase_key(group), due_ms, now):
            if classic_of(group).phase is ClassicPhase.JOINING:
                self._stop_waiting_for_joins(group, changes, now)
            elif current.unsynced:
                self.remove(
                    group, list(current.unsynced), AssignmentReason.MEMBER_FENCED, changes, now
                )
        return changes.result(None)

    def _defer_if_stalled(self, key: TimerKey, due_ms: int, now: Moment) -> bool:
        """Restart the timer and return True if this process was stalled, because requests may be
        waiting to be read."""
        stalled = now.monotonic_ms - due_ms > self._config.stall_ms
        if stalled:
            self._timers.set(key, now.monotonic_ms + self._config.heartbeat_interval_ms)
        return stalled

    def _limit_phase(self, group: ConsumerGroup, now: Moment) -> None:
        self._timers.set(_phase_key(group), now.monotonic_ms + _rebalance_timeout_ms(group))

    # Phases

    def _start_joining(
        self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment
    ) -> None:
        classic, current = classic_of(group), self._rounds[group.group_id]
        if classic.phase is ClassicPhase.JOINING:
            return
        if classic.phase is ClassicPhase.SETTLED:
            current.started_ms = now.monotonic_ms
            self._observer.rebalance_started(group.group_id)
        for _, ticket in self._take_held(group, changes):
            changes.answer(ticket, rebalance_in_progress())
        _change(group, replace(classic, phase=ClassicPhase.JOINING), changes)
        self._limit_phase(group, now)

    def _stop_waiting_for_joins(
        self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment
    ) -> None:
        current = self._rounds[group.group_id]
        # Static members stay until their sessions expire, and get an assignment while absent.
        late = group.classic_members.keys() - current.held.keys()
        late -= set(group.classic_instances.values())
        # A client joins from within poll(), and its rebalance timeout is its max.poll.interval.ms.
        self.remove(group, late, AssignmentReason.POLL_INTERVAL_EXCEEDED, changes, now)
        if current.held:
            self._begin_generation(group, changes, now)
        elif classic_of(group).phase is ClassicPhase.JOINING:
            self._limit_phase(group, now)

    def _begin_if_all_joined(
        self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment
    ) -> None:
        current = self._rounds[group.group_id]
        if not current.gathering and len(current.held) == len(group.classic_members):
            self._begin_generation(group, changes, now)

    def _begin_generation(
        self, group: ConsumerGroup, changes: GroupResultBuilder, now: Moment
    ) -> None:
        classic, current = classic_of(group), self._rounds[group.group_id]
        stays = classic.leader_id in current.held
        leader_id = classic.leader_id if stays else next(iter(current.held))
        classic = replace(classic, phase=ClassicPhase.SYNCING, leader_id=leader_id)
        protocol = chosen_protocol(group.classic_members.values())
        _store(group, group.group_epoch + 1, protocol, classic, changes)
        current.gathering, current.unsynced = False, set(group.classic_members)
        self._limit_phase(group, now)
        for member_id, ticket in self._take_held(group, changes):
            changes.answer(ticket, joined(group, member_id))

    # Members

    def _hold(
        self, group: ConsumerGroup, member_id: str, ticket: int, changes: GroupResultBuilder
    ) -> None:
        held = self._rounds[group.group_id].held
        if member_id in held:
            changes.answer(held[member_id], rebalance_in_progress())
        held[member_id] = ticket

    def _take_held(
        self, group: ConsumerGroup, changes: GroupResultBuilder
    ) -> Iterable[tuple[str, int]]:
        """Remove and return the member ids and tickets of the held requests, to answer them."""
        current = self._rounds[group.group_id]
        held, current.held = current.held, {}
        for member_id in held:
            self.suspend_session(group, member_id, changes)
        return held.items()

    def _drop(
        self, group: ConsumerGroup, member_id: str, error: ServiceError, changes: GroupResultBuilder
    ) -> None:
        current = self._rounds[group.group_id]
        if member_id in current.held:
            changes.answer(current.held.pop(member_id), error)
        current.unsynced.discard(member_id)
        self._timers.cancel((CLASSIC_SESSION, group.group_id, member_id))
        _erase(group, member_id, changes)

    def _note(
        self, group: ConsumerGroup, member_id: str, reason: AssignmentReason, now: Moment
    ) -> None:
        member = member_id, group.classic_members[member_id].metadata
        self._history.note(group, reason, now, member=member, epoch=group.group_epoch + 1)


def classic_of(group: ConsumerGroup) -> ClassicGroup:
    """Return the classic state of a group that is known to be a classic group."""
    assert group.classic is not None
    return group.classic


def rebalance_in_progress() -> ServiceError:
    """Return the error that makes a member join again."""
    return ServiceError(Reason.REBALANCE_IN_PROGRESS, "the group is rebalancing")


def joined(group: ConsumerGroup, member_id: str) -> ClassicJoinReply:
    """Return a member's join response for the current generation."""
    classic = classic_of(group)
    listed = sorted(group.classic_members.items()) if member_id == classic.leader_id else []
    members = [
        (key, member.metadata.instance_id, member.offer(group.assignor)) for key, member in listed
    ]
    return ClassicJoinReply(
        member_id,
        group.group_epoch,
        classic.protocol_type,
        group.assignor,
        classic.leader_id,
        members,
    )


def shared_protocols(members: Iterable[ClassicMember]) -> set[str]:
    """Names of the protocols that all members offer. There must be a member."""
    return set.intersection(*({name for name, _ in member.protocols} for member in members))


def chosen_protocol(members: Collection[ClassicMember]) -> str:
    """Return the shared protocol that most members prefer. In a tie, the first by name wins."""
    shared = shared_protocols(members)
    votes = Counter(
        next(name for name, _ in member.protocols if name in shared) for member in members
    )
    return min(votes, key=lambda name: (-votes[name], name))


def _phase_key(group: ConsumerGroup) -> TimerKey:
    return CLASSIC_PHASE, group.group_id, ""


def _rebalance_timeout_ms(group: ConsumerGroup) -> int:
    return max(member.metadata.rebalance_timeout_ms for member in group.classic_members.values())


def _store(
    group: ConsumerGroup,
    generation: int,
    protocol: str,
    classic: ClassicGroup,
    changes: GroupResultBuilder,
    *,
    empty_since_ms: int = 0,
) -> None:
    value = GroupMetadata(
        generation, generation, protocol, empty_since_ms=empty_since_ms, classic=classic
    )
    changes.emit(GroupMetadataRecord(group.group_id, value))


def _change(group: ConsumerGroup, classic: ClassicGroup, changes: GroupResultBuilder) -> None:
    _store(group, group.group_epoch, group.assignor, classic, changes)


def _erase(group: ConsumerGroup, member_id: str, changes: GroupResultBuilder) -> None:
    if member_id in group.classic_assignments:
        changes.emit(ClassicAssignmentRecord(group.group_id, member_id, None))
    changes.emit(ClassicMemberRecord(group.group_id, member_id, None))
