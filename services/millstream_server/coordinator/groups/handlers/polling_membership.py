"""Handlers for members that poll for their assignment instead of having it pushed (KIP-848).

These are ordinary members whose stream lasts for one request. Their epoch and partitions therefore
change only while one of their requests is handled, and a lost response is simply sent again.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.membership import (
    CLASSIC_IN_USE,
    HeartbeatRequest,
    JoinRequest,
    MembershipHandlers,
)
from millstream_server.coordinator.groups.handlers.rebalancing import Rebalancer
from millstream_server.coordinator.groups.handlers.reconciliation import check_owned_since
from millstream_server.coordinator.groups.state.changes import GroupResult, GroupResultBuilder
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.group import ConsumerGroup, GroupState
from millstream_server.coordinator.groups.state.records import NO_PARTITIONS, Partitions
from millstream_server.coordinator.groups.state.sessions import (
    MaySee,
    MemberSession,
    Sessions,
    sees_all,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment

# The member epochs with which a heartbeat joins or leaves a group.
JOIN_EPOCH = 0
LEAVE_EPOCH = -1
LEAVE_TEMPORARILY_EPOCH = -2
# No real stream has this number.
_REQUEST = -1
# Members of a large group poll less often, so that a stable group sends about 200 heartbeats per
# second.
_INTERVAL_MS_PER_MEMBER = 5
# A member that is waiting for a change polls more often by this factor.
_WAITING_SPEEDUP = 5
# A group of up to this size gets a new assignment at each join, without waiting for other members.
# librdkafka does not leave the group if it is closed before it receives its join response, and its
# partitions would then be idle for a session timeout.
_SMALL_GROUP = 32


class Poll(Struct, frozen=True):
    """A heartbeat. A field that is None has not changed since the previous heartbeat."""

    group_id: str
    member_id: str
    member_epoch: int
    instance_id: str = ""
    owned: Partitions | None = None
    topics: tuple[str, ...] | None = None
    topic_pattern: str | None = None

    def validate(self, *, client_chooses_id: bool) -> None:
        """Raise ServiceError INVALID_REQUEST if the fields contradict one another.

        Unless ``client_chooses_id`` is set (KIP-1082), a member may join without a member id.
        """
        epoch = self.member_epoch
        if not self.member_id and (client_chooses_id or epoch != JOIN_EPOCH):
            raise ServiceError(Reason.INVALID_REQUEST, "member_id: must not be empty")
        if epoch < LEAVE_TEMPORARILY_EPOCH:
            raise ServiceError(Reason.INVALID_REQUEST, f"member_epoch: {epoch} is not valid")
        if epoch == JOIN_EPOCH:
            if self.topics is None and self.topic_pattern is None:
                raise ServiceError(
                    Reason.INVALID_REQUEST, "a member that joins must send its subscription"
                )
            if self.owned:
                raise ServiceError(
                    Reason.INVALID_REQUEST, "a member that joins cannot own partitions yet"
                )


class PollReply(Struct, frozen=True):
    """The response to a heartbeat."""

    member_id: str
    # 0 until a target assignment includes this member, which has to join again until then.
    member_epoch: int
    heartbeat_interval_ms: int
    # None if the member is known to have its assignment already.
    assigned: Partitions | None


class PollingMembership:
    """The handlers for the polling members of one shard. They raise the errors of
    ``MembershipHandlers``."""

    def __init__(
        self,
        state: ShardState,
        sessions: Sessions,
        membership: MembershipHandlers,
        rebalancer: Rebalancer,
        config: CoordinatorConfig,
    ) -> None:
        self._state = state
        self._sessions = sessions
        self._membership = membership
        self._rebalancer = rebalancer
        self._config = config

    def join(
        self, request: JoinRequest, now: Moment, may_see: MaySee = sees_all
    ) -> GroupResult[PollReply]:
        """Add a member, or let an existing member rejoin without partitions. Raises ServiceError
        UNKNOWN_GROUP for a classic group, as Kafka does."""
        group = self._state.group(request.group_id)
        if group is not None and group.classic_members:
            raise ServiceError(Reason.UNKNOWN_GROUP, CLASSIC_IN_USE)
        self._has_released(request.group_id, request.member_id)
        result = self._membership.join(request, _REQUEST, now)
        member_id = result.reply.member_id
        group, changes = self._state.groups[request.group_id], GroupResultBuilder(self._state)
        if len(group.members) <= _SMALL_GROUP:
            self._rebalancer.make_target(group, changes, now)
        self._membership.stream_broken(request.group_id, member_id, _REQUEST)
        records, pushes = [*result.records, *changes.records], [*result.pushes, *changes.pushes]
        result = replace(result, records=records, pushes=pushes)
        unusable = self._unusable(group, member_id, NO_PARTITIONS, may_see)
        return self._answer(result, group, member_id, group.current(member_id).assigned - unusable)

    def heartbeat(
        self, poll: Poll, now: Moment, may_see: MaySee = sees_all
    ) -> GroupResult[PollReply]:
        """Renew a session, and move the member towards its target."""
        member_id = poll.member_id
        with self._connected(poll.group_id, member_id, poll.instance_id) as (group, session):
            before = group.current(member_id)
            if before.away:
                raise ServiceError(Reason.FENCED_MEMBER_EPOCH, f"member {member_id} has left")
            owned = session.owned if poll.owned is None else poll.owned
            # An assignment does not change until the member has taken all its partitions. Unusable
            # partitions count as taken, because the member would never take them.
            taken = owned | self._unusable(group, member_id, owned, may_see)
            # The member may be taking the offered partitions right now, so only an explicit report
            # releases them.
            if poll.owned is None:
                existing = self._rebalancer.topics.by_id
                taken |= {
                    partition
                    for partition in before.revoking & session.offered
                    if partition[0] in existing
                }
            request = HeartbeatRequest(
                poll.group_id, member_id, poll.member_epoch, taken, poll.topics, poll.topic_pattern
            )
            result = self._membership.heartbeat(request, _REQUEST, now)
            session.owned = owned
            if poll.owned is not None:
                session.offered = NO_PARTITIONS
        current = group.current(member_id)
        usable = current.assigned - self._unusable(group, member_id, owned, may_see)
        has_it = current.member_epoch == poll.member_epoch and usable == owned
        tell = poll.owned is not None or current is not before or not has_it
        return self._answer(result, group, member_id, usable if tell else None)

    def leave(
        self, group_id: str, member_id: str, instance_id: str, now: Moment, *, temporary: bool
    ) -> GroupResult[None]:
        """Remove a member. If ``member_id`` is empty, remove the member with this instance id."""
        group = self._state.group(group_id)
        if group is not None and not member_id:
            member_id = group.instances.get(instance_id, "")
        self._has_released(group_id, member_id)
        with self._connected(group_id, member_id, instance_id):
            return self._membership.leave(
                group_id,
                member_id,
                temporary=temporary,
                instance_id=instance_id,
                stream=_REQUEST,
                now=now,
            )

    def check_commit(
        self, group_id: str, member_id: str, instance_id: str, epoch: int, partitions: Partitions
    ) -> None:
        """Raise ServiceError STALE_MEMBER_EPOCH unless the member has this epoch, or has owned the
        partitions since then. With its current epoch, Kafka lets a member commit any partition."""
        with self._connected(group_id, member_id, instance_id) as (group, _):
            current = group.current(member_id)
        if current.away:
            raise ServiceError(Reason.STALE_MEMBER_EPOCH, f"member {member_id} has left")
        if epoch != current.member_epoch:
            check_owned_since(current, epoch, partitions, Reason.STALE_MEMBER_EPOCH)

    @contextmanager
    def _connected(
        self, group_id: str, member_id: str, instance_id: str
    ) -> Iterator[tuple[ConsumerGroup, MemberSession]]:
        session = self._sessions.get(group_id, member_id)
        if session is not None and session.stream is None:
            session.stream = _REQUEST
        try:
            yield self._membership.member_on(group_id, member_id, instance_id, _REQUEST)
        finally:
            self._membership.stream_broken(group_id, member_id, _REQUEST)

    def _has_released(self, group_id: str, member_id: str) -> None:
        """Clear a member's rebalance timeout when it reports that it owns no partitions. The member
        keeps its id, and does not have to wait for its session to expire."""
        session = self._sessions.get(group_id, member_id)
        if session is not None:
            session.rebalance_timed_out = False

    def _unusable(
        self, group: ConsumerGroup, member_id: str, owned: Partitions, may_see: MaySee
    ) -> Partitions:
        """Assigned partitions that the member has not taken and cannot take, because their topic
        was deleted, is no longer subscribed to, or is hidden from the member."""
        missing = group.current(member_id).assigned - owned
        if not missing:
            return NO_PARTITIONS
        subscribed = self._rebalancer.topics.subscribed(group.members[member_id])
        return frozenset(
            partition
            for partition in missing
            if partition[0] not in subscribed or not may_see(partition[0])
        )

    def _answer(
        self,
        result: GroupResult[Any],
        group: ConsumerGroup,
        member_id: str,
        assigned: Partitions | None,
    ) -> GroupResult[PollReply]:
        current = group.current(member_id)
        if assigned and (session := self._sessions.get(group.group_id, member_id)) is not None:
            session.offered |= assigned
        reply = PollReply(
            member_id, current.member_epoch, self._interval_ms(group, member_id), assigned
        )
        pushes = [push for push in result.pushes if push.stream != _REQUEST]
        return replace(result, reply=reply, pushes=pushes)

    def _interval_ms(self, group: ConsumerGroup, member_id: str) -> int:
        interval_ms = min(
            max(self._config.polling_interval_ms, _INTERVAL_MS_PER_MEMBER * len(group.members)),
            self._config.heartbeat_interval_ms,
            group.members[member_id].session_timeout_ms // 3,
        )
        waits = member_id in group.unreconciled or group.state is GroupState.ASSIGNING
        return max(1, interval_ms // _WAITING_SPEEDUP if waits else interval_ms)
