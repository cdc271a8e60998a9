"""Handlers for members of classic groups: join, sync, heartbeat and leave.

Handlers do all their checks before they emit records, so an error changes nothing. A join or sync
that has no reply yet is held. The same result or a later one carries the response for its ticket.
"""

from collections import OrderedDict
from collections.abc import Callable, Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.classic_rebalancing import (
    ClassicJoinReply,
    ClassicRebalancer,
    chosen_protocol,
    classic_of,
    joined,
    rebalance_in_progress,
    shared_protocols,
)
from millstream_server.coordinator.groups.handlers.membership import check_capacity
from millstream_server.coordinator.groups.state.changes import (
    AssignmentReason,
    GroupResult,
    GroupResultBuilder,
)
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.groups.state.consumer_protocol import topics_of
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.record_codec import encode_record
from millstream_server.coordinator.groups.state.records import (
    ClassicAssignmentRecord,
    ClassicMember,
    ClassicMemberRecord,
    ClassicPhase,
    Record,
)
from millstream_server.coordinator.groups.state.shard_state import ShardState
from millstream_server.coordinator.shards.state_machine import Moment

# A member id must stay shorter than the longest string of Kafka's protocol.
_NAME_IN_ID_MAX = 255


class ClassicJoin(Struct, frozen=True):
    """A JoinGroup request, already checked by ``Admission.check_classic_member``."""

    group_id: str
    # Empty for a new member, and for a static member that was restarted.
    member_id: str
    protocol_type: str
    member: ClassicMember
    # Whether the client understands ``IdGiven`` and ``ClassicJoinReply.skip_assignment``,
    # respectively.
    joins_in_two_steps: bool = True
    can_skip_assignment: bool = True


class IdGiven(Struct, frozen=True):
    """A response that requires the client to join again with this member id, so that a retried join
    does not add a second member (KIP-394)."""

    member_id: str


class ClaimedMember(Struct, frozen=True):
    """The member identity that a request claims."""

    group_id: str
    member_id: str
    generation: int
    instance_id: str = ""


class ClassicMembership:
    """The classic membership handlers of one shard. All of them can raise ServiceError
    UNKNOWN_MEMBER or FENCED_INSTANCE. Handlers that take a ``ClaimedMember`` can also raise
    ILLEGAL_GENERATION."""

    def __init__(
        self,
        state: ShardState,
        rebalancer: ClassicRebalancer,
        config: CoordinatorConfig,
        new_member_id: Callable[[], str],
    ) -> None:
        self._state = state
        self._rebalancer = rebalancer
        self._config = config
        self._new_member_id = new_member_id
        # The (group id, member id) pairs that were issued but not used yet, oldest first. No
        # rebalance waits for them, and a client whose id was evicted requests a new id.
        self._pending: OrderedDict[tuple[str, str], None] = OrderedDict()

    def join(
        self, request: ClassicJoin, ticket: int, now: Moment
    ) -> GroupResult[ClassicJoinReply | IdGiven | None]:
        """Add a member, or let an existing member join the next generation.

        Raises ServiceError INCONSISTENT_GROUP_PROTOCOL, GROUP_FULL, THROTTLED or REQUEST_TOO_LARGE.
        """
        group_id, member = request.group_id, request.member
        group = self._state.group(group_id)
        former_id = self._former_id(group, request)
        former = None if group is None else group.classic_members.get(former_id)
        if group is not None:
            _check_protocols(group, request, former_id)
        if former is None:
            check_capacity(self._state, request.group_id, self._config)
        # Assignors sort members by id, and tools display the id, so it begins with a name as in
        # Kafka.
        name = (member.metadata.instance_id or member.metadata.client_id)[:_NAME_IN_ID_MAX]
        member_id = request.member_id or f"{name}-{self._new_member_id()}"
        record = ClassicMemberRecord(group_id, member_id, member)
        self._check_bytes(group, [record], member.size - (former.size if former else 0))
        if request.joins_in_two_steps and not (request.member_id or member.metadata.instance_id):
            self._pending[group_id, member_id] = None
            if len(self._pending) > self._config.pending_members_per_shard_max:
                self._pending.popitem(last=False)
            return GroupResult(IdGiven(member_id))

        self._pending.pop((group_id, member_id), None)
        changes = GroupResultBuilder(self._state)
        if (member_id, member) != (former_id, former):
            changes.emit(record)
        group = self._state.groups[group_id]
        self._rebalancer.renew(group, member_id, now)
        if former is None:
            if group.member_count == 1:
                self._rebalancer.open(group, request.protocol_type, changes, now)
            reply, reason = None, AssignmentReason.MEMBER_JOINED
        elif member_id == former_id:
            reply, reason = (
                _repeated(group, member_id, former),
                AssignmentReason.SUBSCRIPTION_CHANGED,
            )
        else:
            self._rebalancer.hand_over(group, former_id, member_id, changes)
            reply = _restarted(group, request, member_id, former_id, former)
            reason = AssignmentReason.RECONNECTED
        if reply is None:
            self._rebalancer.join(group, member_id, ticket, reason, changes, now)
        else:
            self._rebalancer.suspend_session(group, member_id, changes)
        return changes.result(reply)

    def sync(
        self,
        sender: ClaimedMember,
        assignments: Mapping[str, bytes],
        ticket: int,
        now: Moment,
        *,
        protocol_type: str | None = None,
        protocol: str | None = None,
    ) -> GroupResult[None]:
        """Handle a member's request for its assignment. The leader's request contains the
        assignments of all members, by member id.

        Raises ServiceError REBALANCE_IN_PROGRESS, INCONSISTENT_GROUP_PROTOCOL, GROUP_FULL,
        THROTTLED or REQUEST_TOO_LARGE.
        """
        group = self._renew_session(sender, now)
        classic = classic_of(group)
        if classic.phase is ClassicPhase.JOINING:
            raise rebalance_in_progress()
        if protocol_type not in (None, classic.protocol_type) or protocol not in (
            None,
            group.assignor,
        ):
            raise ServiceError(
                Reason.INCONSISTENT_GROUP_PROTOCOL,
                f"the group uses protocol {group.assignor!r} of type {classic.protocol_type!r}",
            )
        changes = GroupResultBuilder(self._state)
        if classic.phase is ClassicPhase.SYNCING and sender.member_id == classic.leader_id:
            self._assign(group, assignments, changes)
        self._rebalancer.sync(group, sender.member_id, ticket, changes, now)
        # The assignments take effect only with the last record, which ends the phase.
        return changes.result(None, divisible=True)

    def heartbeat(self, sender: ClaimedMember, now: Moment) -> GroupResult[bool]:
        """Renew a session. The reply is True if the member has to join again."""
        phase = classic_of(self._renew_session(sender, now)).phase
        return GroupResult(phase is ClassicPhase.JOINING, scope=sender.group_id)

    def leave(
        self,
        group_id: str,
        member_id: str,
        instance_id: str,
        now: Moment,
        reason: AssignmentReason = AssignmentReason.MEMBER_LEFT,
    ) -> GroupResult[None]:
        """Remove a member. If ``member_id`` is empty, remove the member with this instance id."""
        if (group_id, member_id) in self._pending:
            del self._pending[group_id, member_id]
            return GroupResult(None)
        group = self._state.group(group_id)
        if group is not None and not member_id:
            member_id = group.classic_instances.get(instance_id, "")
        group = _with_member(group, member_id, instance_id)
        changes = GroupResultBuilder(self._state)
        self._rebalancer.remove(group, [member_id], reason, changes, now)
        return changes.result(None)

    def check_commit(self, sender: ClaimedMember, now: Moment) -> None:
        """Check that a member may commit. Raises ServiceError REBALANCE_IN_PROGRESS from the start
        of a generation until the leader has sent its assignments."""
        if classic_of(self._renew_session(sender, now)).phase is ClassicPhase.SYNCING:
            raise rebalance_in_progress()

    def check_generation(self, sender: ClaimedMember) -> ConsumerGroup:
        """Check that the sender is a member of the current generation, and return its group."""
        group = _with_member(
            self._state.group(sender.group_id), sender.member_id, sender.instance_id
        )
        if sender.generation != group.group_epoch:
            raise ServiceError(
                Reason.ILLEGAL_GENERATION,
                f"generation {sender.generation} is not valid; "
                f"the current generation is {group.group_epoch}",
            )
        return group

    def _renew_session(self, sender: ClaimedMember, now: Moment) -> ConsumerGroup:
        group = self.check_generation(sender)
        self._rebalancer.renew(group, sender.member_id, now)
        return group

    def _former_id(self, group: ConsumerGroup | None, request: ClassicJoin) -> str:
        """Return the id under which the group knows the member, or "" for a new member."""
        instance_id = request.member.metadata.instance_id
        if not request.member_id:
            return "" if group is None else group.classic_instances.get(instance_id, "")
        if not instance_id and (request.group_id, request.member_id) in self._pending:
            return ""
        _with_member(group, request.member_id, instance_id)
        return request.member_id

    def _assign(
        self, group: ConsumerGroup, assignments: Mapping[str, bytes], changes: GroupResultBuilder
    ) -> None:
        records, growth = [], 0
        for member_id in sorted(group.classic_members):
            before = group.classic_assignments.get(member_id, b"")
            after = assignments.get(member_id, b"")
            if after != before:
                records.append(ClassicAssignmentRecord(group.group_id, member_id, after or None))
                growth += len(after) - len(before)
        self._check_bytes(group, records, growth)
        for record in records:
            changes.emit(record)

    def _check_bytes(
        self, group: ConsumerGroup | None, records: Iterable[Record], growth: int
    ) -> None:
        config = self._config
        # A record that the log rejects would interrupt all groups of the shard.
        for key, value in map(encode_record, records):
            if (size := len(key) + len(value or b"")) > config.record_bytes_max:
                raise ServiceError(
                    Reason.REQUEST_TOO_LARGE,
                    f"a member's protocols or assignment take {size} bytes; "
                    f"at most {config.record_bytes_max} are allowed",
                )
        limit = config.classic_bytes_per_group_max
        if (group.classic_bytes if group else 0) + growth > limit:
            raise ServiceError(
                Reason.GROUP_FULL,
                f"the group's protocols and assignments would exceed {limit} bytes",
            )
        limit = config.classic_bytes_per_shard_max
        if self._state.classic_bytes + growth > limit:
            raise ServiceError(
                Reason.THROTTLED,
                f"the shard's protocols and assignments would exceed {limit} bytes",
            )


def _with_member(group: ConsumerGroup | None, member_id: str, instance_id: str) -> ConsumerGroup:
    if group is not None:
        holder = group.classic_instances.get(instance_id) if instance_id else member_id
        if holder not in (None, member_id):
            raise ServiceError(
                Reason.FENCED_INSTANCE, f"instance {instance_id} now belongs to another member"
            )
        if holder in group.classic_members:
            return group
    raise ServiceError(Reason.UNKNOWN_MEMBER, f"member {member_id} is not in the group")


def _check_protocols(group: ConsumerGroup, request: ClassicJoin, former_id: str) -> None:
    if group.members:
        raise ServiceError(
            Reason.INCONSISTENT_GROUP_PROTOCOL,
            "the group has members that do not use Kafka's classic protocol; "
            "set group.protocol=consumer, or use another group",
        )
    if not group.classic_members:
        return
    protocol_type = classic_of(group).protocol_type
    if request.protocol_type != protocol_type:
        raise ServiceError(
            Reason.INCONSISTENT_GROUP_PROTOCOL, f"the group's protocol type is {protocol_type!r}"
        )
    offered = dict(request.member.protocols).keys()
    former = group.classic_members.get(former_id)
    if former is not None and dict(former.protocols).keys() == offered:
        return  # The common case, which avoids a scan of all members for every join.
    others = [member for key, member in group.classic_members.items() if key != former_id]
    if others and (shared := shared_protocols(others)).isdisjoint(offered):
        raise ServiceError(
            Reason.INCONSISTENT_GROUP_PROTOCOL,
            f"the member offers none of the group's protocols: {', '.join(sorted(shared))}",
        )


def _repeated(
    group: ConsumerGroup, member_id: str, former: ClassicMember
) -> ClassicJoinReply | None:
    """Return the response for a member that only missed the previous response, or None if its join
    requires a rebalance."""
    classic = classic_of(group)
    changed = group.classic_members[member_id].protocols != former.protocols
    # A leader joins again to signal that topics have changed.
    leader_asks = classic.phase is ClassicPhase.SETTLED and member_id == classic.leader_id
    if changed or leader_asks or classic.phase is ClassicPhase.JOINING:
        return None
    return joined(group, member_id)


def _restarted(
    group: ConsumerGroup,
    request: ClassicJoin,
    member_id: str,
    former_id: str,
    former: ClassicMember,
) -> ClassicJoinReply | None:
    """Return the response for a restarted static member that can keep its assignment, or None if a
    rebalance is required."""
    if (
        classic_of(group).phase is not ClassicPhase.SETTLED
        or chosen_protocol(group.classic_members.values()) != group.assignor
        or topics_of(group, former) != topics_of(group, request.member)
    ):
        return None
    reply = joined(group, member_id)
    if reply.leader_id != member_id:
        return reply
    if request.can_skip_assignment:
        return replace(reply, skip_assignment=True)
    # An older client computes a new assignment unless it believes that another member is the leader
    # (KIP-814).
    return replace(reply, leader_id=former_id, members=())
