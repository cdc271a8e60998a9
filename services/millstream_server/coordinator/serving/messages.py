"""Converts between public messages and the coordinator's own types, including topic names and
ids."""

from collections.abc import Iterable, Sequence

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.cluster.topic_lookup import NamedPartitions
from millstream_server.coordinator.groups.handlers.group_requests import (
    GroupDescription,
    GroupSummary,
)
from millstream_server.coordinator.groups.handlers.membership import JoinReply, JoinRequest
from millstream_server.coordinator.groups.state.changes import AssignmentPush
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.group import GroupState
from millstream_server.coordinator.groups.state.records import (
    CommittedOffset,
    MemberMetadata,
    Partition,
    Partitions,
    by_topic,
)
from millstream_server.coordinator.groups.state.topics import TopicIndex
from millstream_server.runtime.rpc.errors import add_advice

_STATES = {
    GroupState.EMPTY: pb.GROUP_STATE_EMPTY,
    GroupState.ASSIGNING: pb.GROUP_STATE_ASSIGNING,
    GroupState.RECONCILING: pb.GROUP_STATE_RECONCILING,
    GroupState.STABLE: pb.GROUP_STATE_STABLE,
}
_STATE_BY_NUMBER = {number: state for state, number in _STATES.items()}
_PARTITIONS_MAX = 200_000
_TOPIC_ID_BYTES = 16


def named_in_partitions(entries: Iterable[pb.TopicPartitions]) -> NamedPartitions:
    """The topics and partitions that a list of partitions names."""
    return ((entry.topic_id or entry.topic, entry.partitions) for entry in entries)


def named_in_commits(entries: Iterable[pb.OffsetCommit]) -> NamedPartitions:
    """The topics and partitions that a list of offsets names."""
    return ((entry.topic_id or entry.topic, (entry.partition,)) for entry in entries)


def partitions_of(entries: Iterable[pb.TopicPartitions], topics: TopicIndex) -> Partitions:
    """The partitions in a message. Topics without an id are looked up by name; unknown names are
    skipped.

    Raises ServiceError INVALID_REQUEST.
    """
    partitions: set[Partition] = set()
    for entry in entries:
        topic_id = entry.topic_id
        if not topic_id:
            topic = topics.by_name.get(entry.topic)
            if topic is None:
                continue
            topic_id = topic.topic_id
        if len(topic_id) != _TOPIC_ID_BYTES:
            raise ServiceError(Reason.INVALID_REQUEST, "topic_id: must be 16 bytes long")
        partitions.update((topic_id, number) for number in entry.partitions)
        if len(partitions) > _PARTITIONS_MAX:
            raise ServiceError(Reason.INVALID_REQUEST, f"more than {_PARTITIONS_MAX} partitions")
    return frozenset(partitions)


def topic_partitions(
    partitions: Iterable[Partition], topics: TopicIndex
) -> list[pb.TopicPartitions]:
    """Partitions grouped by topic, with the topic's name if it is known."""
    return [
        pb.TopicPartitions(topic=name_of(topic_id, topics), topic_id=topic_id, partitions=numbers)
        for topic_id, numbers in by_topic(partitions).items()
    ]


def name_of(topic_id: bytes, topics: TopicIndex) -> str:
    """Name of a topic; empty if the topic is not known or was deleted."""
    topic = topics.by_id.get(topic_id)
    return topic.name if topic is not None else ""


def join_request(message: pb.Join, client_host: str, topics: TopicIndex) -> JoinRequest:
    """Convert a join. Raises ServiceError INVALID_REQUEST."""
    return JoinRequest(
        message.group_id,
        message.member_id,
        message.member_epoch,
        MemberMetadata(
            instance_id=message.instance_id,
            client_id=message.client_id,
            client_host=client_host,
            rack=message.rack,
            topics=tuple(message.topics),
            topic_pattern=message.topic_pattern,
            assignor=message.assignor,
            session_timeout_ms=message.session_timeout_ms,
            rebalance_timeout_ms=message.rebalance_timeout_ms,
        ),
        partitions_of(message.owned, topics),
    )


def joined(reply: JoinReply) -> pb.Joined:
    """Convert the response to a join."""
    return pb.Joined(
        member_id=reply.member_id,
        member_epoch=reply.member_epoch,
        heartbeat_interval_ms=reply.heartbeat_interval_ms,
        session_timeout_ms=reply.session_timeout_ms,
    )


def assignment(push: AssignmentPush, topics: TopicIndex) -> pb.Assignment:
    """A new assignment for a member."""
    return pb.Assignment(
        member_epoch=push.member_epoch,
        partitions=topic_partitions(push.partitions, topics),
        pending=topic_partitions(push.pending, topics),
        reason=pb.AssignmentReason.ValueType(push.reason.value),
        group_epoch=push.group_epoch,
    )


def offset_commit(entry: pb.OffsetCommit, topics: TopicIndex) -> OffsetCommit | ServiceError:
    """Convert an offset to commit; returns a ServiceError if its partition does not exist."""
    topic_id = entry.topic_id
    if topic_id:
        topic = topics.by_id.get(topic_id)
    else:
        topic = topics.by_name.get(entry.topic)
    if topic is None:
        shown = entry.topic or topic_id.hex()
        return ServiceError(Reason.UNKNOWN_TOPIC, f"there is no topic {shown}")
    if entry.partition >= topic.partition_count:
        return ServiceError(
            Reason.UNKNOWN_PARTITION, f"topic {topic.name} has no partition {entry.partition}"
        )
    return OffsetCommit(
        topic.topic_id,
        entry.partition,
        entry.offset,
        entry.leader_epoch if entry.HasField("leader_epoch") else None,
        entry.metadata,
        tuple((some.begin, some.end) for some in entry.ranges),
        entry.generation if entry.HasField("generation") else None,
        entry.rewind,
    )


def commit_results(
    entries: Sequence[pb.OffsetCommit],
    commits: Sequence[OffsetCommit | ServiceError],
    outcomes: Iterable[ServiceError | None],
) -> list[pb.OffsetCommitResult]:
    """Return one result per entry. ``outcomes`` has an item for each entry that could be
    converted."""
    remaining = iter(outcomes)
    results = []
    for entry, commit in zip(entries, commits, strict=True):
        refusal = commit if isinstance(commit, ServiceError) else next(remaining)
        result = pb.OffsetCommitResult(
            topic=entry.topic, topic_id=entry.topic_id, partition=entry.partition
        )
        if isinstance(commit, OffsetCommit):
            result.topic_id = commit.topic_id
        if refusal is not None:
            result.error = refusal.reason.number
            result.message = refusal.message
        results.append(result)
    add_advice(results)
    return results


def committed_offset(
    partition: Partition, committed: CommittedOffset, topics: TopicIndex
) -> pb.CommittedOffset:
    """Convert a committed offset."""
    topic_id, number = partition
    return pb.CommittedOffset(
        topic=name_of(topic_id, topics),
        topic_id=topic_id,
        partition=number,
        offset=committed.offset,
        leader_epoch=committed.leader_epoch,
        metadata=committed.metadata,
        commit_timestamp_ms=committed.commit_timestamp_ms,
        generation=committed.generation,
        ranges=[pb.OffsetRange(begin=begin, end=end) for begin, end in committed.ranges],
    )


def group_state(state: GroupState) -> pb.GroupState.ValueType:
    """Convert the state of a group."""
    return _STATES[state]


def group_states(numbers: Iterable[pb.GroupState.ValueType]) -> list[GroupState]:
    """The states to list. Raises ServiceError INVALID_REQUEST for an unknown state."""
    try:
        return [_STATE_BY_NUMBER[number] for number in numbers]
    except KeyError as error:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"states: {error.args[0]} is not known"
        ) from None


def group_summary(summary: GroupSummary) -> pb.GroupSummary:
    """A group in a list."""
    return pb.GroupSummary(
        group_id=summary.group_id,
        state=_STATES[summary.state],
        member_count=summary.member_count,
    )


def described_group(
    group: GroupDescription, shard: int, topics: TopicIndex
) -> pb.DescribeGroupResponse:
    """A group with its members."""
    return pb.DescribeGroupResponse(
        group_id=group.group_id,
        state=_STATES[group.state],
        group_epoch=group.group_epoch,
        assignor=group.assignor,
        shard=shard,
        members=[
            pb.GroupMember(
                member_id=member.member_id,
                instance_id=member.metadata.instance_id,
                client_id=member.metadata.client_id,
                client_host=member.metadata.client_host,
                member_epoch=member.member_epoch,
                owned=topic_partitions(member.owned, topics),
                target=topic_partitions(member.target, topics),
                topics=member.metadata.topics,
            )
            for member in group.members
        ],
        history=[
            pb.GroupChange(
                timestamp_ms=change.wall_ms,
                reason=pb.AssignmentReason.ValueType(change.reason.value),
                group_epoch=change.group_epoch,
                member_id=change.member_id,
                client_id=change.client_id,
                topics=change.topics,
            )
            for change in group.history
        ],
        pending_offsets=topic_partitions(group.pending_offsets, topics),
    )
