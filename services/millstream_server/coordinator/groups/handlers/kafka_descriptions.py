"""Handlers that describe a group to Kafka's clients, as a classic group or as a consumer group."""

from collections.abc import Sequence

from msgspec import Struct

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.coordinator.groups.handlers.group_requests import GroupRequests, classic_type
from millstream_server.coordinator.groups.handlers.polling_membership import LEAVE_TEMPORARILY_EPOCH
from millstream_server.coordinator.groups.handlers.rebalancing import Rebalancer
from millstream_server.coordinator.groups.state.changes import GroupResult
from millstream_server.coordinator.groups.state.consumer_protocol import (
    CONSUMER,
    encode_assignment,
    encode_subscription,
)
from millstream_server.coordinator.groups.state.group import ConsumerGroup, GroupState
from millstream_server.coordinator.groups.state.records import MemberMetadata, Partitions, by_topic
from millstream_server.coordinator.groups.state.topics import TopicInfo

# Partition numbers by topic, without deleted topics.
TopicAssignment = Sequence[tuple[TopicInfo, list[int]]]


class ClassicMemberDescription(Struct, frozen=True):
    """A member whose subscription and assignment are encoded in the group's protocol."""

    member_id: str
    metadata: MemberMetadata
    subscription: bytes
    assignment: bytes


class ClassicGroupDescription(Struct, frozen=True):
    """A group in the terms of the classic protocol."""

    state: GroupState
    protocol_type: str
    # Empty unless the group is stable.
    protocol: str
    members: Sequence[ClassicMemberDescription]


class ConsumerMemberDescription(Struct, frozen=True):
    """A member of a consumer group."""

    member_id: str
    metadata: MemberMetadata
    member_epoch: int
    assigned: TopicAssignment
    target: TopicAssignment


class ConsumerGroupDescription(Struct, frozen=True):
    """A group in the terms of KIP-848."""

    state: GroupState
    group_epoch: int
    target_epoch: int
    assignor: str
    members: Sequence[ConsumerMemberDescription]


class KafkaDescriptions:
    """Handles DescribeGroups and ConsumerGroupDescribe for one shard."""

    def __init__(self, groups: GroupRequests, rebalancer: Rebalancer) -> None:
        self._groups = groups
        self._rebalancer = rebalancer

    def classic_group(self, group_id: str) -> GroupResult[ClassicGroupDescription]:
        """Describe any group as a classic group. Raises ServiceError UNKNOWN_GROUP.

        Kafka describes only classic groups in this form, but many tools support no other form.
        """
        group = self._groups.known(group_id)
        protocol_type = classic_type(group)
        member_ids = sorted((*group.members, *group.classic_members))
        return GroupResult(
            ClassicGroupDescription(
                group.state,
                CONSUMER if protocol_type is None else protocol_type,
                group.assignor if group.state is GroupState.STABLE else "",
                [self._classic_member(group, member_id) for member_id in member_ids],
            )
        )

    def consumer_group(self, group_id: str) -> GroupResult[ConsumerGroupDescription]:
        """Describe a consumer group. Raises ServiceError UNKNOWN_GROUP, also for a classic group.
        Clients then retry with DescribeGroups."""
        group = self._groups.known(group_id)
        if classic_type(group) is not None:
            raise ServiceError(Reason.UNKNOWN_GROUP, f"group {group_id!r} is a classic group")
        members = [self._consumer_member(group, member_id) for member_id in sorted(group.members)]
        return GroupResult(
            ConsumerGroupDescription(
                group.state, group.group_epoch, group.target_epoch, group.assignor, members
            )
        )

    def _classic_member(self, group: ConsumerGroup, member_id: str) -> ClassicMemberDescription:
        subscription = assignment = b""
        if member := group.classic_members.get(member_id):
            metadata = member.metadata
            if group.state is GroupState.STABLE:
                subscription = member.offer(group.assignor)
                assignment = group.classic_assignments.get(member_id, b"")
        else:
            metadata, topics = group.members[member_id], self._rebalancer.topics
            matched = (topics.by_id[topic_id].name for topic_id in topics.subscribed(metadata))
            subscription = encode_subscription(sorted({*metadata.topics, *matched}))
            assigned = self._by_topic(group.current(member_id).assigned)
            assignment = encode_assignment({topic.name: numbers for topic, numbers in assigned})
        return ClassicMemberDescription(member_id, metadata, subscription, assignment)

    def _consumer_member(self, group: ConsumerGroup, member_id: str) -> ConsumerMemberDescription:
        current = group.current(member_id)
        return ConsumerMemberDescription(
            member_id,
            group.members[member_id],
            LEAVE_TEMPORARILY_EPOCH if current.away else current.member_epoch,
            self._by_topic(current.assigned),
            self._by_topic(group.target(member_id)),
        )

    def _by_topic(self, partitions: Partitions) -> TopicAssignment:
        topics = self._rebalancer.topics.by_id
        return [
            (topics[topic_id], numbers)
            for topic_id, numbers in by_topic(partitions).items()
            if topic_id in topics
        ]
