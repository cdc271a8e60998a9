"""Handlers for joins, heartbeats, leaves and session timers (invariants 25 to 27: partition
ownership, member epochs and commit fencing).

Handlers do all their checks before they emit records, so a ServiceError changes nothing.
"""

from collections.abc import Callable

from msgspec import Struct
from msgspec.structs import replace

from millstream.shared.wording import counted
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.rebalancing import Rebalancer
from millstream_server.coordinator.groups.handlers.reconciliation import check_member_epoch
from millstream_server.coordinator.groups.state.changes import (
    AssignmentReason,
    GroupResult,
    GroupResultBuilder,
)
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.record_codec import encode_record
from millstream_server.coordinator.groups.state.records import (
    NO_PARTITIONS,
    CurrentAssignment,
    CurrentAssignmentRecord,
    GroupMetadataRecord,
    MemberMetadata,
    MemberMetadataRecord,
    Partitions,
    Record,
    TargetAssignmentRecord,
)
from millstream_server.coordinator.groups.state.sessions import (
    MaySee,
    MemberSession,
    Sessions,
    sees_all,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment

# Space to reserve in a record for the id that a new member is about to get.
_NEW_MEMBER_ID_BYTES = 64
CLASSIC_IN_USE = (
    "the group has members that use Kafka's classic protocol; stop them first, or use another group"
)


class JoinRequest(Struct, frozen=True):
    """A request to join or rejoin a group, already checked by ``Admission.check_join``."""

    group_id: str
    # Empty for a new member.
    member_id: str
    member_epoch: int
    metadata: MemberMetadata
    owned: Partitions = NO_PARTITIONS
    may_see: MaySee = sees_all


class HeartbeatRequest(Struct, frozen=True):
    """A member's heartbeat."""

    group_id: str
    member_id: str
    member_epoch: int
    owned: Partitions
    # None if unchanged.
    topics: tuple[str, ...] | None = None
    topic_pattern: str | None = None
    # Taken from the join on this stream. It distinguishes a replaced static member from an unknown
    # member.
    instance_id: str = ""


class JoinReply(Struct, frozen=True):
    """The member's id, epoch and timeouts."""

    member_id: str
    member_epoch: int
    heartbeat_interval_ms: int
    session_timeout_ms: int


class MembershipHandlers:
    """The membership handlers of one shard."""

    def __init__(
        self,
        state: ShardState,
        sessions: Sessions,
        rebalancer: Rebalancer,
        config: CoordinatorConfig,
        new_member_id: Callable[[], str],
    ) -> None:
        self._state = state
        self._sessions = sessions
        self._rebalancer = rebalancer
        self._config = config
        self._new_member_id = new_member_id

    # Requests of members

    def join(self, request: JoinRequest, stream: int, now: Moment) -> GroupResult[JoinReply]:
        """Add a member, or let an existing member rejoin.

        Raises ServiceError UNKNOWN_MEMBER, FENCED_MEMBER_EPOCH, FENCED_INSTANCE,
        UNRELEASED_INSTANCE, GROUP_FULL, THROTTLED or INVALID_REQUEST.
        """
        group = self._state.group(request.group_id)
        held_by = self._holder_of_instance(group, request)
        self._check_size(request.group_id, request.member_id, request.metadata)
        changes = GroupResultBuilder(self._state)
        if group is not None and request.member_id in group.members:
            return self._rejoin(group, request, stream, changes, now)
        if request.member_epoch > 0:
            raise ServiceError(
                Reason.UNKNOWN_MEMBER, f"member {request.member_id} is not in the group"
            )
        if request.owned:
            raise ServiceError(Reason.UNKNOWN_MEMBER, "a new member cannot own partitions yet")
        member_id = request.member_id or self._new_member_id()
        if held_by and group is not None:
            return self._replace_static_member(
                group, held_by, member_id, request, stream, changes, now
            )
        if group is not None and group.classic_members:
            raise ServiceError(Reason.INVALID_REQUEST, f"group_id: {CLASSIC_IN_USE}")
        check_capacity(self._state, request.group_id, self._config)
        if group is not None and group.metadata is not None and group.classic is not None:
            changes.emit(GroupMetadataRecord(group.group_id, replace(group.metadata, classic=None)))
        changes.emit(MemberMetadataRecord(request.group_id, member_id, request.metadata))
        changes.emit(CurrentAssignmentRecord(request.group_id, member_id, CurrentAssignment()))
        group = self._state.groups[request.group_id]
        self._open_session(group, member_id, stream, NO_PARTITIONS, 0, now, request.may_see)
        self._rebalancer.request(
            group,
            AssignmentReason.MEMBER_JOINED,
            changes,
            now,
            member=(member_id, request.metadata),
        )
        return changes.result(self._joined(group, member_id))

    def heartbeat(self, request: HeartbeatRequest, stream: int, now: Moment) -> GroupResult[int]:
        """Renew a session and store which partitions the member owns. The reply is the member's
        epoch.

        Raises ServiceError UNKNOWN_MEMBER, FENCED_MEMBER_EPOCH, FENCED_INSTANCE or INVALID_REQUEST.
        """
        member_id = request.member_id
        group, session = self.member_on(request.group_id, member_id, request.instance_id, stream)
        check_member_epoch(
            group.current(member_id), request.member_epoch, request.owned, session.confirmed_epoch
        )
        member = group.members[member_id]
        self._sessions.renew(
            group.group_id, member_id, now.monotonic_ms + member.session_timeout_ms
        )
        session.report(request.member_epoch, request.owned)
        changes = GroupResultBuilder(self._state)
        changed = replace(
            member,
            topics=member.topics if request.topics is None else request.topics,
            topic_pattern=(
                member.topic_pattern if request.topic_pattern is None else request.topic_pattern
            ),
        )
        if changed != member:
            self._check_size(group.group_id, member_id, changed)
            changes.emit(MemberMetadataRecord(group.group_id, member_id, changed))
            self._rebalancer.request(
                group,
                AssignmentReason.SUBSCRIPTION_CHANGED,
                changes,
                now,
                member=(member_id, changed),
            )
        self._rebalancer.watch_release(group, member_id, now)
        if session.may_advance and session.lacking(group.current(member_id)):
            # The member received these partitions but does not use them: send them again.
            self._rebalancer.push_assignment(
                group, member_id, AssignmentReason.RECONNECTED, changes, now
            )
        if group.unreconciled:
            self._rebalancer.advance(group, changes, now)
        reply = group.current(member_id).member_epoch
        return changes.result(reply, scope=group.group_id)

    def leave(
        self,
        group_id: str,
        member_id: str,
        *,
        temporary: bool,
        instance_id: str,
        stream: int,
        now: Moment,
        reason: AssignmentReason = AssignmentReason.MEMBER_LEFT,
    ) -> GroupResult[None]:
        """Remove a member. A static member that leaves temporarily stays and keeps its partitions.

        Raises ServiceError UNKNOWN_MEMBER or FENCED_INSTANCE.
        """
        group, session = self.member_on(group_id, member_id, instance_id, stream)
        changes = GroupResultBuilder(self._state)
        member = group.members[member_id]
        if temporary and member.instance_id:
            away = replace(
                group.current(member_id), revoking=NO_PARTITIONS, fenced=NO_PARTITIONS, away=True
            )
            changes.emit(CurrentAssignmentRecord(group_id, member_id, away))
            session.stream = None
            session.owned = session.unconfirmed = NO_PARTITIONS
            self._sessions.renew(group_id, member_id, now.monotonic_ms + member.session_timeout_ms)
            self._rebalancer.watch_release(group, member_id, now)
            self._rebalancer.advance(group, changes, now)
        else:
            self._remove(group, member_id, reason, changes, now)
        return changes.result(None)

    def stream_broken(self, group_id: str, member_id: str, stream: int) -> None:
        """Handle the end of a stream. The member stays in the group until its session expires
        (invariant 25, one owner per partition)."""
        session = self._sessions.get(group_id, member_id)
        if session is not None and session.stream == stream:
            session.stream = None

    def member_on(
        self, group_id: str, member_id: str, instance_id: str, stream: int
    ) -> tuple[ConsumerGroup, MemberSession]:
        """The group and session of a member, after checking that this is its current stream.

        Raises ServiceError UNKNOWN_MEMBER, FENCED_INSTANCE or FENCED_MEMBER_EPOCH.
        """
        group = self._state.group(group_id)
        session = self._sessions.get(group_id, member_id)
        if group is None or member_id not in group.members or session is None:
            if group is not None and instance_id in group.instances:
                raise ServiceError(
                    Reason.FENCED_INSTANCE, f"instance {instance_id} now belongs to another member"
                )
            raise ServiceError(Reason.UNKNOWN_MEMBER, f"member {member_id} is not in the group")
        _check_rebalance_timeout(session, member_id)
        if session.stream != stream:
            raise ServiceError(Reason.FENCED_MEMBER_EPOCH, "the member opened another stream")
        return group, session

    # Timers

    def on_session_timer(
        self, group_id: str, member_id: str, due_ms: int, now: Moment
    ) -> GroupResult[None]:
        """The session timer fired: fence the member, unless its session was renewed meanwhile."""
        changes = GroupResultBuilder(self._state)
        group = self._state.group(group_id)
        session = self._sessions.get(group_id, member_id)
        if group is None or session is None:
            return changes.result(None)
        if now.monotonic_ms - due_ms > self._config.stall_ms:
            # This process was stalled, and heartbeats of the member may be waiting to be read.
            grace_ms = min(
                group.members[member_id].session_timeout_ms, 2 * self._config.heartbeat_interval_ms
            )
            session.expires_ms = max(session.expires_ms, now.monotonic_ms + grace_ms)
        if session.expires_ms > now.monotonic_ms:
            self._sessions.rearm(group_id, member_id)
            return changes.result(None)
        self._fence(group, member_id, "the session timed out", changes, now)
        return changes.result(None)

    def on_release_timer(self, group_id: str, member_id: str) -> GroupResult[None]:
        """Handle a member that took too long to release partitions or to confirm new partitions.

        The member's stream is closed, and it can no longer renew its session. Its partitions become
        free only when the session expires. Until then the member may not have received the error,
        and may still use them (invariant 25, one owner per partition).
        """
        changes = GroupResultBuilder(self._state)
        session = self._sessions.get(group_id, member_id)
        if session is not None:
            session.rebalance_timed_out = True
            if session.stream is not None:
                why = f"member {member_id}: partitions were not released in time"
                changes.push(session.stream, ServiceError(Reason.UNKNOWN_MEMBER, why))
                session.stream = None
        return changes.result(None)

    def _check_size(self, group_id: str, member_id: str, member: MemberMetadata) -> None:
        """Reject a member whose record is too large for the log. A record that the log rejects
        would interrupt all groups of the shard."""
        key, value = encode_record(MemberMetadataRecord(group_id, member_id, member))
        size = len(key) + len(value or b"") + (0 if member_id else _NEW_MEMBER_ID_BYTES)
        if size > self._config.record_bytes_max:
            raise ServiceError(
                Reason.INVALID_REQUEST,
                f"topics: a subscription to {len(member.topics)} names takes {size} bytes, more "
                f"than message.max.bytes={self._config.record_bytes_max}; use a pattern",
            )

    def _holder_of_instance(self, group: ConsumerGroup | None, request: JoinRequest) -> str:
        """Return the id of the static member that left temporarily and that this request can
        replace, or "" if there is none (invariant 27, commit fencing)."""
        instance_id = request.metadata.instance_id
        if group is None:
            return ""
        known = group.members.get(request.member_id)
        if known is not None and known.instance_id != instance_id:
            raise ServiceError(
                Reason.INVALID_REQUEST, "instance_id: a member cannot change its instance id"
            )
        holder = group.instances.get(instance_id) if instance_id else None
        if holder is None or holder == request.member_id:
            return ""
        if request.member_epoch > 0:
            raise ServiceError(
                Reason.FENCED_INSTANCE, f"instance {instance_id} now belongs to another member"
            )
        if not group.current(holder).away:
            raise ServiceError(
                Reason.UNRELEASED_INSTANCE, f"instance {instance_id} is in use by member {holder}"
            )
        return holder

    def _rejoin(
        self,
        group: ConsumerGroup,
        request: JoinRequest,
        stream: int,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> GroupResult[JoinReply]:
        member_id = request.member_id
        current = group.current(member_id)
        _check_rebalance_timeout(self._sessions.get(group.group_id, member_id), member_id)
        # A member that rejoins with epoch 0 may have missed all responses.
        confirmed_epoch = 0 if request.member_epoch == 0 else None
        check_member_epoch(current, request.member_epoch, request.owned, confirmed_epoch)
        self._end_other_stream(group, member_id, stream, changes)
        before = group.members[member_id]
        if request.metadata != before:
            changes.emit(MemberMetadataRecord(group.group_id, member_id, request.metadata))
        if current.away:
            changes.emit(
                CurrentAssignmentRecord(group.group_id, member_id, replace(current, away=False))
            )
        self._open_session(
            group, member_id, stream, request.owned, request.member_epoch, now, request.may_see
        )
        self._rebalancer.push_assignment(
            group, member_id, AssignmentReason.RECONNECTED, changes, now
        )
        if _subscription(before) != _subscription(request.metadata):
            self._rebalancer.request(
                group,
                AssignmentReason.SUBSCRIPTION_CHANGED,
                changes,
                now,
                member=(member_id, request.metadata),
            )
        self._rebalancer.advance(group, changes, now)
        return changes.result(self._joined(group, member_id), scope=group.group_id)

    def _replace_static_member(
        self,
        group: ConsumerGroup,
        holder: str,
        member_id: str,
        request: JoinRequest,
        stream: int,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> GroupResult[JoinReply]:
        before = group.members[holder]
        state, target = group.state, group.target(holder)
        current = replace(group.current(holder), away=False)
        self._sessions.close(group.group_id, holder)
        for record in _removal(group.group_id, holder):
            changes.emit(record)
        changes.emit(MemberMetadataRecord(group.group_id, member_id, request.metadata))
        changes.emit(TargetAssignmentRecord(group.group_id, member_id, target))
        changes.emit(CurrentAssignmentRecord(group.group_id, member_id, current))
        self._open_session(group, member_id, stream, NO_PARTITIONS, 0, now, request.may_see)
        self._rebalancer.push_assignment(
            group, member_id, AssignmentReason.RECONNECTED, changes, now
        )
        if _subscription(before) != _subscription(request.metadata):
            self._rebalancer.request(
                group,
                AssignmentReason.SUBSCRIPTION_CHANGED,
                changes,
                now,
                member=(member_id, request.metadata),
            )
        self._rebalancer.advance(group, changes, now)
        self._rebalancer.state_changed(group, state, now)
        return changes.result(self._joined(group, member_id))

    def _open_session(
        self,
        group: ConsumerGroup,
        member_id: str,
        stream: int,
        owned: Partitions,
        confirmed_epoch: int,
        now: Moment,
        may_see: MaySee,
    ) -> None:
        timeout_ms = group.members[member_id].session_timeout_ms
        self._sessions.open(
            group.group_id,
            member_id,
            MemberSession(
                stream,
                owned,
                confirmed_epoch,
                group.current(member_id).member_epoch,
                now.monotonic_ms + timeout_ms,
                may_see=may_see,
            ),
        )

    def _end_other_stream(
        self, group: ConsumerGroup, member_id: str, stream: int, changes: GroupResultBuilder
    ) -> None:
        session = self._sessions.get(group.group_id, member_id)
        if session is not None and session.stream not in (None, stream):
            assert session.stream is not None
            error = ServiceError(Reason.FENCED_MEMBER_EPOCH, "the member opened another stream")
            changes.push(session.stream, error)

    def _joined(self, group: ConsumerGroup, member_id: str) -> JoinReply:
        timeout_ms = group.members[member_id].session_timeout_ms
        return JoinReply(
            member_id,
            group.current(member_id).member_epoch,
            max(1, min(self._config.heartbeat_interval_ms, timeout_ms // 3)),
            timeout_ms,
        )

    def _fence(
        self,
        group: ConsumerGroup,
        member_id: str,
        why: str,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        session = self._sessions.get(group.group_id, member_id)
        if session is not None and session.stream is not None:
            changes.push(
                session.stream, ServiceError(Reason.UNKNOWN_MEMBER, f"member {member_id}: {why}")
            )
        # The rebalance timeout of a member is its max.poll.interval.ms.
        too_slow = session is not None and session.rebalance_timed_out
        reason = (
            AssignmentReason.POLL_INTERVAL_EXCEEDED if too_slow else AssignmentReason.MEMBER_FENCED
        )
        self._remove(group, member_id, reason, changes, now)

    def _remove(
        self,
        group: ConsumerGroup,
        member_id: str,
        reason: AssignmentReason,
        changes: GroupResultBuilder,
        now: Moment,
    ) -> None:
        member = member_id, group.members[member_id]
        self._sessions.close(group.group_id, member_id)
        for record in _removal(group.group_id, member_id):
            changes.emit(record)
        self._rebalancer.request(group, reason, changes, now, member=member)
        self._rebalancer.advance(group, changes, now)


def check_capacity(state: ShardState, group_id: str, config: CoordinatorConfig) -> None:
    """Raise ServiceError unless a member can be added to a group, which may be new."""
    if (group := state.group(group_id)) is None:
        state.check_new_id(group_id)
        if len(state.groups) >= config.groups_per_shard_max:
            raise ServiceError(
                Reason.THROTTLED, f"the shard has reached its limit of {len(state.groups)} groups"
            )
    elif group.member_count >= config.entries_max(config.members_per_group_max, group.group_id):
        raise ServiceError(
            Reason.GROUP_FULL, f"the group has {counted(group.member_count, 'member')} already"
        )


def _check_rebalance_timeout(session: MemberSession | None, member_id: str) -> None:
    if session is not None and session.rebalance_timed_out:
        raise ServiceError(
            Reason.UNKNOWN_MEMBER, f"member {member_id} did not release its partitions in time"
        )


def _removal(group_id: str, member_id: str) -> list[Record]:
    return [
        CurrentAssignmentRecord(group_id, member_id, None),
        TargetAssignmentRecord(group_id, member_id, None),
        MemberMetadataRecord(group_id, member_id, None),
    ]


def _subscription(member: MemberMetadata) -> tuple[object, ...]:
    """The parts of a subscription that affect the target assignment."""
    return member.topics, member.topic_pattern, member.assignor, member.rack
