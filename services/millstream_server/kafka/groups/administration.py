"""ListGroups, DescribeGroups, ConsumerGroupDescribe and DeleteGroups."""

from functools import partial

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.group_requests import GroupSummary, classic_type
from millstream_server.coordinator.groups.state.changes import Moment, Result
from millstream_server.coordinator.groups.state.consumer_protocol import (
    CONSUMER,
    encode_assignment,
    encode_subscription,
)
from millstream_server.coordinator.groups.state.group import Group, GroupState
from millstream_server.coordinator.groups.state.records import Partitions, by_topic
from millstream_server.coordinator.groups.state.topics import TopicIndex
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.groups.local_groups import LocalGroups, each
from millstream_server.kafka.protocol.messages import consumer_group_describe as consumer
from millstream_server.kafka.protocol.messages import describe_groups as classic
from millstream_server.kafka.protocol.messages.delete_groups import (
    DeletableGroupResult,
    DeleteGroupsRequest,
    DeleteGroupsResponse,
)
from millstream_server.kafka.protocol.messages.list_groups import (
    ListedGroup,
    ListGroupsRequest,
    ListGroupsResponse,
)
from millstream_server.kafka.protocol.route import Call

_STATES = {state: state.value.capitalize() for state in GroupState}
_CLASSIC_STATES = _STATES | {
    GroupState.ASSIGNING: "PreparingRebalance",
    GroupState.RECONCILING: "CompletingRebalance",
}
# Bits of Kafka's READ, DELETE and DESCRIBE: whoever can connect may do all of it.
_OPERATIONS = 1 << 3 | 1 << 6 | 1 << 8
_CONSUMER_MEMBER = 1


async def list_groups(
    groups: LocalGroups, request: ListGroupsRequest, call: Call
) -> ListGroupsResponse:
    """The groups of this node; clients ask all nodes."""
    try:
        summaries = await groups.summaries()
    except ServiceError as refusal:
        return ListGroupsResponse(error_code=code_for(refusal))
    states = {name.strip().lower() for name in request.states_filter}
    types = {name.strip().lower() for name in request.types_filter}
    return ListGroupsResponse(
        groups=[
            one
            for one in map(_listed, summaries)
            if (not states or one.group_state.lower() in states)
            and (not types or one.group_type in types)
        ]
    )


def _listed(group: GroupSummary) -> ListedGroup:
    is_classic = group.classic_type is not None
    return ListedGroup(
        group_id=group.group_id,
        protocol_type=CONSUMER if group.classic_type is None else group.classic_type,
        group_state=(_CLASSIC_STATES if is_classic else _STATES)[group.state],
        group_type="classic" if is_classic else "consumer",
    )


async def describe(
    groups: LocalGroups, request: classic.DescribeGroupsRequest, call: Call
) -> classic.DescribeGroupsResponse:
    """Kafka describes only classic groups here. Many tools know no other request, so the other
    groups are shown as if they were classic ones."""

    async def answer(group_id: str) -> classic.DescribedGroup:
        try:
            found = await groups.call(
                group_id, partial(_as_classic_group, group_id), allow_empty_id=True
            )
        except ServiceError as refusal:
            unknown = refusal.reason == Reason.UNKNOWN_GROUP
            found = classic.DescribedGroup(group_id=group_id, group_state="Dead" if unknown else "")
            if not unknown or call.version >= 6:
                found.error_code, found.error_message = code_for(refusal), refusal.message
        if request.include_authorized_operations and not found.error_code:
            found.authorized_operations = _OPERATIONS
        return found

    return classic.DescribeGroupsResponse(groups=await each(answer, dict.fromkeys(request.groups)))


def _as_classic_group(
    group_id: str, core: GroupShard, now: Moment
) -> Result[classic.DescribedGroup]:
    group = core.groups.known(group_id)
    protocol_type = classic_type(group)
    return Result(
        classic.DescribedGroup(
            group_id=group_id,
            group_state=_CLASSIC_STATES[group.state],
            protocol_type=CONSUMER if protocol_type is None else protocol_type,
            protocol_data=group.assignor if group.state is GroupState.STABLE else "",
            members=[
                _as_classic_member(group, member_id, core.topics)
                for member_id in sorted((*group.members, *group.classic_members))
            ],
        )
    )


def _as_classic_member(
    group: Group, member_id: str, topics: TopicIndex
) -> classic.DescribedGroupMember:
    subscription = assignment = b""
    if member := group.classic_members.get(member_id):
        metadata = member.metadata
        if group.state is GroupState.STABLE:
            subscription = member.offer(group.assignor)
            assignment = group.classic_assignments.get(member_id, b"")
    else:
        metadata = group.members[member_id]
        matched = (topics.by_id[one].name for one in topics.subscribed(metadata))
        subscription = encode_subscription(sorted({*metadata.topics, *matched}))
        owned = _assignment(group.current(member_id).assigned, topics).topic_partitions
        assignment = encode_assignment({one.topic_name: one.partitions for one in owned})
    return classic.DescribedGroupMember(
        member_id=member_id,
        group_instance_id=metadata.instance_id or None,
        client_id=metadata.client_id,
        client_host=f"/{metadata.client_host}",
        member_metadata=subscription,
        member_assignment=assignment,
    )


async def describe_consumers(
    groups: LocalGroups, request: consumer.ConsumerGroupDescribeRequest, call: Call
) -> consumer.ConsumerGroupDescribeResponse:
    """A classic group is not found here, which makes clients ask with DescribeGroups."""

    async def answer(group_id: str) -> consumer.DescribedGroup:
        try:
            found = await groups.call(group_id, partial(_consumer_group, group_id))
        except ServiceError as refusal:
            return consumer.DescribedGroup(
                group_id=group_id, error_code=code_for(refusal), error_message=refusal.message
            )
        if request.include_authorized_operations:
            found.authorized_operations = _OPERATIONS
        return found

    described = await each(answer, dict.fromkeys(request.group_ids))
    return consumer.ConsumerGroupDescribeResponse(groups=described)


def _consumer_group(
    group_id: str, core: GroupShard, now: Moment
) -> Result[consumer.DescribedGroup]:
    group = core.groups.known(group_id)
    if classic_type(group) is not None:
        raise ServiceError(Reason.UNKNOWN_GROUP, f"group {group_id!r} is a classic group")
    members = [
        consumer.Member(
            member_id=member_id,
            instance_id=member.instance_id or None,
            rack_id=member.rack or None,
            member_epoch=-2
            if group.current(member_id).away
            else group.current(member_id).member_epoch,
            client_id=member.client_id,
            client_host=f"/{member.client_host}",
            subscribed_topic_names=member.topics,
            subscribed_topic_regex=member.topic_pattern or None,
            assignment=_assignment(group.current(member_id).assigned, core.topics),
            target_assignment=_assignment(group.target(member_id), core.topics),
            member_type=_CONSUMER_MEMBER,
        )
        for member_id, member in sorted(group.members.items())
    ]
    return Result(
        consumer.DescribedGroup(
            group_id=group_id,
            group_state=_STATES[group.state],
            group_epoch=group.group_epoch,
            assignment_epoch=group.target_epoch,
            assignor_name=group.assignor,
            members=members,
        )
    )


def _assignment(partitions: Partitions, topics: TopicIndex) -> consumer.Assignment:
    return consumer.Assignment(
        topic_partitions=[
            consumer.TopicPartitions(topic_id=topic_id, topic_name=topic.name, partitions=numbers)
            for topic_id, numbers in by_topic(partitions).items()
            if (topic := topics.by_id.get(topic_id))
        ]
    )


async def delete(
    groups: LocalGroups, request: DeleteGroupsRequest, call: Call
) -> DeleteGroupsResponse:
    """Delete groups without members, and their offsets."""

    async def answer(group_id: str) -> DeletableGroupResult:
        twin = pb.DeleteGroupRequest(group_id=group_id)
        try:
            await groups.call_audited(
                group_id,
                lambda core, _: core.groups.delete(group_id),
                "DeleteGroup",
                twin,
                call,
                allow_empty_id=True,
            )
        except ServiceError as refusal:
            return DeletableGroupResult(group_id=group_id, error_code=code_for(refusal))
        return DeletableGroupResult(group_id=group_id)

    return DeleteGroupsResponse(results=await each(answer, dict.fromkeys(request.groups_names)))
