"""Translates JoinGroup, SyncGroup, Heartbeat and LeaveGroup."""

from millstream_protocol.errors import ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.coordinator.groups.handlers.classic_membership import (
    ClaimedMember,
    ClassicJoin,
    IdGiven,
)
from millstream_server.coordinator.groups.handlers.classic_rebalancing import (
    ClassicJoinReply,
    ClassicSyncReply,
)
from millstream_server.coordinator.groups.state.records import ClassicMember, MemberMetadata
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.groups.local_groups import LocalGroups
from millstream_server.kafka.port.entries import each
from millstream_server.kafka.protocol.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from millstream_server.kafka.protocol.messages.join_group import (
    JoinGroupRequest,
    JoinGroupResponse,
    JoinGroupResponseMember,
)
from millstream_server.kafka.protocol.messages.leave_group import (
    LeaveGroupRequest,
    LeaveGroupResponse,
    MemberIdentity,
    MemberResponse,
)
from millstream_server.kafka.protocol.messages.sync_group import SyncGroupRequest, SyncGroupResponse
from millstream_server.kafka.protocol.route import Call

# The codes that LeaveGroup reports per member. Any other code also fails the whole request.
_ABOUT_ONE_MEMBER = (ErrorCode.NONE, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_INSTANCE_ID)


async def join(groups: LocalGroups, request: JoinGroupRequest, call: Call) -> JoinGroupResponse:
    """Add a member to a group, and respond when the next generation has begun."""
    member = ClassicMember(
        MemberMetadata(
            instance_id=request.group_instance_id or "",
            client_id=call.client_id,
            client_host=call.host,
            session_timeout_ms=request.session_timeout_ms,
            rebalance_timeout_ms=request.rebalance_timeout_ms,
        ),
        tuple((protocol.name, bytes(protocol.metadata)) for protocol in request.protocols),
    )
    try:
        checked = ClassicJoin(
            request.group_id,
            request.member_id,
            request.protocol_type,
            groups.admission.check_classic_member(request.protocol_type, member),
            joins_in_two_steps=call.version >= 4,
            can_skip_assignment=call.version >= 9,
        )
        reply: ClassicJoinReply | IdGiven = await groups.hold(
            request.group_id,
            lambda ticket: lambda core, now: core.classic.join(checked, ticket, now),
        )
    except ServiceError as error:
        groups.rejections.report(error, request.group_id, call)
        return _not_joined(code_for(error), request.member_id, call)
    if isinstance(reply, IdGiven):
        return _not_joined(ErrorCode.MEMBER_ID_REQUIRED, reply.member_id, call)
    return JoinGroupResponse(
        generation_id=reply.generation,
        protocol_type=reply.protocol_type,
        protocol_name=reply.protocol,
        leader=reply.leader_id,
        skip_assignment=reply.skip_assignment,
        member_id=reply.member_id,
        members=[
            JoinGroupResponseMember(
                member_id=member_id, group_instance_id=instance_id or None, metadata=data
            )
            for member_id, instance_id, data in reply.members
        ],
    )


async def sync(groups: LocalGroups, request: SyncGroupRequest, call: Call) -> SyncGroupResponse:
    """Return a member's assignment once the leader's assignments are stored."""
    assignments = {
        assignment.member_id: bytes(assignment.assignment) for assignment in request.assignments
    }
    try:
        reply: ClassicSyncReply = await groups.hold(
            request.group_id,
            lambda ticket: (
                lambda core, now: core.classic.sync(
                    _sender(request),
                    assignments,
                    ticket,
                    now,
                    protocol_type=request.protocol_type,
                    protocol=request.protocol_name,
                )
            ),
        )
    except ServiceError as error:
        groups.rejections.report(error, request.group_id, call)
        return SyncGroupResponse(error_code=_code_without_loading(error))
    return SyncGroupResponse(
        protocol_type=reply.protocol_type, protocol_name=reply.protocol, assignment=reply.assignment
    )


async def heartbeat(
    groups: LocalGroups, request: HeartbeatRequest, call: Call
) -> HeartbeatResponse:
    """Renew a member's session. The error code notifies the member of a rebalance."""
    try:
        must_join = await groups.call(
            request.group_id,
            lambda core, now: core.classic.heartbeat(_sender(request), now),
            essential=True,
        )
    except ServiceError as error:
        return HeartbeatResponse(error_code=_code_without_loading(error))
    return HeartbeatResponse(error_code=ErrorCode.REBALANCE_IN_PROGRESS if must_join else 0)


async def leave(groups: LocalGroups, request: LeaveGroupRequest, call: Call) -> LeaveGroupResponse:
    """Remove members from a group of either type."""

    async def remove(member: MemberIdentity) -> MemberResponse:
        who = request.group_id, member.member_id, member.group_instance_id or ""
        reason = member.reason or ""
        answer = MemberResponse(
            member_id=member.member_id, group_instance_id=member.group_instance_id
        )
        try:
            await groups.call(
                request.group_id, lambda core, now: core.kafka.leave(*who, reason, now)
            )
        except ServiceError as error:
            answer.error_code = code_for(error)
        return answer

    if call.version < 3:
        only = await remove(MemberIdentity(member_id=request.member_id))
        return LeaveGroupResponse(error_code=only.error_code)
    members = await each(remove, request.members)
    failures = (
        member.error_code for member in members if member.error_code not in _ABOUT_ONE_MEMBER
    )
    return LeaveGroupResponse(error_code=next(failures, 0), members=members)


def _not_joined(code: ErrorCode, member_id: str, call: Call) -> JoinGroupResponse:
    no_protocol = None if call.version >= 7 else ""
    return JoinGroupResponse(error_code=code, member_id=member_id, protocol_name=no_protocol)


def _sender(request: SyncGroupRequest | HeartbeatRequest) -> ClaimedMember:
    instance_id = request.group_instance_id or ""
    return ClaimedMember(request.group_id, request.member_id, request.generation_id, instance_id)


def _code_without_loading(error: ServiceError) -> ErrorCode:
    """Avoid COORDINATOR_LOAD_IN_PROGRESS. Kafka never returns it for SyncGroup and Heartbeat,
    so clients treat it as fatal."""
    code = code_for(error)
    loading = code is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    return ErrorCode.COORDINATOR_NOT_AVAILABLE if loading else code
