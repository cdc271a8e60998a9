"""Translates ConsumerGroupHeartbeat, with which members join, stay and leave under KIP-848."""

import asyncio
from functools import partial

from msgspec.structs import replace

from millstream_protocol.errors import ServiceError
from millstream_server.coordinator.groups.handlers.polling_membership import (
    JOIN_EPOCH,
    LEAVE_EPOCH,
    LEAVE_TEMPORARILY_EPOCH,
    Poll,
    PollReply,
)
from millstream_server.coordinator.groups.state.records import MemberMetadata, Partitions, by_topic
from millstream_server.coordinator.groups.state.sessions import MaySee
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.groups.local_groups import LocalGroups
from millstream_server.kafka.protocol.messages.consumer_group_heartbeat import (
    Assignment,
    ConsumerGroupHeartbeatRequest,
    ConsumerGroupHeartbeatResponse,
    TopicPartitions,
)
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import TOPIC, Operation

_POLL_S = 0.02


async def heartbeat(
    groups: LocalGroups, request: ConsumerGroupHeartbeatRequest, call: Call
) -> ConsumerGroupHeartbeatResponse:
    """Join, leave or renew the session, depending on the member epoch of the request."""
    names = request.subscribed_topic_names
    poll = Poll(
        request.group_id,
        request.member_id,
        request.member_epoch,
        request.instance_id or "",
        _owned(request),
        None if names is None else tuple(names),
        request.subscribed_topic_regex,
    )
    may_see = partial(call.caller.access.permits, TOPIC, operation=Operation.DESCRIBE)
    try:
        poll.validate(client_chooses_id=call.version >= 1)
        if poll.member_epoch == JOIN_EPOCH:
            reply = await _join(groups, poll, _client(request, call), may_see)
        elif poll.member_epoch in (LEAVE_EPOCH, LEAVE_TEMPORARILY_EPOCH):
            reply = await _leave(groups, poll)
        else:
            reply = await _renew(groups, poll, may_see)
    except ServiceError as error:
        groups.rejections.report(error, request.group_id, call)
        return ConsumerGroupHeartbeatResponse(
            error_code=code_for(error), error_message=error.message
        )
    return ConsumerGroupHeartbeatResponse(
        member_id=reply.member_id,
        member_epoch=reply.member_epoch,
        heartbeat_interval_ms=reply.heartbeat_interval_ms,
        assignment=None if reply.assigned is None else _assignment(reply.assigned),
    )


async def _join(
    groups: LocalGroups, poll: Poll, client: MemberMetadata, may_see: MaySee
) -> PollReply:
    checked = groups.admission.check_polling_join(poll, client)

    async def attempt(member_id: str) -> PollReply:
        join = replace(checked, member_id=member_id)
        return await groups.call(
            join.group_id, lambda core, now: core.polling.join(join, now, may_see)
        )

    reply = await attempt(poll.member_id)
    # Clients expect an epoch in the response. A large group assigns it after a short delay, so that
    # members that join at the same time share a rebalance.
    while reply.member_epoch == JOIN_EPOCH:
        await asyncio.sleep(_POLL_S)
        reply = await attempt(reply.member_id)
    return reply


async def _renew(groups: LocalGroups, poll: Poll, may_see: MaySee) -> PollReply:
    checked = groups.admission.check_poll(poll)
    return await groups.call(
        poll.group_id,
        lambda core, now: core.polling.heartbeat(checked, now, may_see),
        essential=True,
    )


async def _leave(groups: LocalGroups, poll: Poll) -> PollReply:
    who = poll.group_id, poll.member_id, poll.instance_id
    temporary = poll.member_epoch == LEAVE_TEMPORARILY_EPOCH
    await groups.call(
        poll.group_id, lambda core, now: core.polling.leave(*who, now, temporary=temporary)
    )
    return PollReply(poll.member_id, poll.member_epoch, 0, None)


def _client(request: ConsumerGroupHeartbeatRequest, call: Call) -> MemberMetadata:
    return MemberMetadata(
        client_id=call.client_id,
        client_host=call.host,
        rack=request.rack_id or "",
        assignor=request.server_assignor or "",
        rebalance_timeout_ms=max(0, request.rebalance_timeout_ms),
    )


def _owned(request: ConsumerGroupHeartbeatRequest) -> Partitions | None:
    if request.topic_partitions is None:
        return None
    return frozenset(
        (topic.topic_id, number)
        for topic in request.topic_partitions
        for number in topic.partitions
    )


def _assignment(partitions: Partitions) -> Assignment:
    return Assignment(
        topic_partitions=[
            TopicPartitions(topic_id=topic_id, partitions=numbers)
            for topic_id, numbers in by_topic(partitions).items()
        ]
    )
