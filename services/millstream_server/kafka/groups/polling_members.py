"""ConsumerGroupHeartbeat, with which the members of KIP-848 join, stay and leave."""

import asyncio
from dataclasses import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.admission import may_name_topic
from millstream_server.coordinator.groups.handlers.membership import JoinRequest
from millstream_server.coordinator.groups.handlers.polling_membership import Poll, PollReply
from millstream_server.coordinator.groups.state.records import MemberMetadata, Partitions, by_topic
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.groups.local_groups import LocalGroups
from millstream_server.kafka.protocol.messages.consumer_group_heartbeat import (
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from millstream_server.kafka.protocol.route import Call

# Epochs with a meaning.
_JOIN, _LEAVE, _LEAVE_TEMPORARILY = 0, -1, -2
_POLL_S = 0.02


async def heartbeat(
    groups: LocalGroups, request: ConsumerGroupHeartbeatRequest, call: Call
) -> ConsumerGroupHeartbeatResponse:
    """See ``PollingMembership``."""
    try:
        _check(request, call)
        if request.member_epoch == _JOIN:
            reply = await _join(groups, request, call)
        elif request.member_epoch in (_LEAVE, _LEAVE_TEMPORARILY):
            reply = await _leave(groups, request)
        else:
            reply = await _poll(groups, request)
    except ServiceError as refusal:
        groups.refusals.tell(refusal, request.group_id, call)
        return ConsumerGroupHeartbeatResponse(
            error_code=code_for(refusal), error_message=refusal.message
        )
    return ConsumerGroupHeartbeatResponse(
        member_id=reply.member_id,
        member_epoch=reply.member_epoch,
        heartbeat_interval_ms=reply.heartbeat_interval_ms,
        assignment=None if reply.assigned is None else _assignment(reply.assigned),
    )


def _check(request: ConsumerGroupHeartbeatRequest, call: Call) -> None:
    epoch = request.member_epoch
    if not request.member_id and (call.version >= 1 or epoch != _JOIN):
        raise ServiceError(Reason.INVALID_REQUEST, "member_id: must not be empty")
    if epoch < _LEAVE_TEMPORARILY:
        raise ServiceError(Reason.INVALID_REQUEST, f"member_epoch: {epoch} has no meaning")
    if epoch == _JOIN:
        if request.subscribed_topic_names is None and request.subscribed_topic_regex is None:
            raise ServiceError(
                Reason.INVALID_REQUEST, "a member that joins must say what it subscribes to"
            )
        if _owned(request):
            raise ServiceError(
                Reason.INVALID_REQUEST, "a member that joins cannot own partitions yet"
            )


async def _join(
    groups: LocalGroups, request: ConsumerGroupHeartbeatRequest, call: Call
) -> PollReply:
    metadata = MemberMetadata(
        instance_id=request.instance_id or "",
        client_id=call.client_id,
        client_host=call.host,
        rack=request.rack_id or "",
        topics=_names(request) or (),
        topic_pattern=_pattern(groups, request) or "",
        assignor=request.server_assignor or "",
        rebalance_timeout_ms=max(0, request.rebalance_timeout_ms),
    )
    # A client that matches a pattern by itself may have found no topic yet.
    checked = groups.admission.check_join(
        JoinRequest(request.group_id, request.member_id, _JOIN, metadata), needs_topics=False
    )

    async def attempt(member_id: str) -> PollReply:
        join = replace(checked, member_id=member_id)
        return await groups.call(join.group_id, lambda core, now: core.polling.join(join, now))

    reply = await attempt(request.member_id)
    # Clients expect an epoch, and members that join a large group within a moment share theirs.
    while reply.member_epoch == _JOIN:
        await asyncio.sleep(_POLL_S)
        reply = await attempt(reply.member_id)
    return reply


async def _poll(groups: LocalGroups, request: ConsumerGroupHeartbeatRequest) -> PollReply:
    names = _names(request)
    poll = Poll(
        request.group_id,
        request.member_id,
        request.member_epoch,
        request.instance_id or "",
        _owned(request),
        None if names is None else groups.admission.check_topics(names),
        _pattern(groups, request),
    )
    return await groups.call(
        poll.group_id, lambda core, now: core.polling.heartbeat(poll, now), essential=True
    )


async def _leave(groups: LocalGroups, request: ConsumerGroupHeartbeatRequest) -> PollReply:
    who = request.group_id, request.member_id, request.instance_id or ""
    temporary = request.member_epoch == _LEAVE_TEMPORARILY
    await groups.call(
        request.group_id, lambda core, now: core.polling.leave(*who, now, temporary=temporary)
    )
    return PollReply(request.member_id, request.member_epoch, 0, None)


def _names(request: ConsumerGroupHeartbeatRequest) -> tuple[str, ...] | None:
    """As in Kafka, a name that no topic can have does not keep a member from its other topics."""
    names = request.subscribed_topic_names
    return None if names is None else tuple(filter(may_name_topic, names))


def _pattern(groups: LocalGroups, request: ConsumerGroupHeartbeatRequest) -> str | None:
    pattern, admission = request.subscribed_topic_regex, groups.admission
    try:
        return None if pattern is None else admission.check_pattern(pattern)
    except ServiceError as refusal:
        raise ServiceError(Reason.INVALID_REGULAR_EXPRESSION, refusal.message) from None


def _owned(request: ConsumerGroupHeartbeatRequest) -> Partitions | None:
    if request.topic_partitions is None:
        return None
    return frozenset(
        (one.topic_id, number) for one in request.topic_partitions for number in one.partitions
    )


def _assignment(partitions: Partitions) -> Assignment:
    return Assignment(
        topic_partitions=[
            TopicPartitions(topic_id=topic_id, partitions=numbers)
            for topic_id, numbers in by_topic(partitions).items()
        ]
    )
