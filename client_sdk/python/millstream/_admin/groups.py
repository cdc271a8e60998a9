"""Admin operations on consumer groups and their committed offsets."""

from collections.abc import Iterable, Mapping, Sequence

from millstream._admin.offsets import check_reset_position, list_offsets
from millstream._admin.operation import Operation, for_each, raise_failures
from millstream._admin.types import (
    GroupChange,
    GroupDescription,
    GroupListing,
    GroupOffset,
    MemberDescription,
    OffsetSpec,
)
from millstream._client import methods
from millstream._client.cluster import NodeInfo, node_from_proto
from millstream._client.moments import Time
from millstream._client.offsets import OffsetAndMetadata, TopicPartition
from millstream._errors import MillstreamError, OffsetNotAvailableError
from millstream._errors.status import from_reason
from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream.v1 import metadata_service_pb2 as metadata

STATE_NAMES = {
    pb.GROUP_STATE_EMPTY: "empty",
    pb.GROUP_STATE_ASSIGNING: "assigning",
    pb.GROUP_STATE_RECONCILING: "reconciling",
    pb.GROUP_STATE_STABLE: "stable",
}
_REASONS = {
    pb.ASSIGNMENT_REASON_MEMBER_JOINED: "member joined",
    pb.ASSIGNMENT_REASON_MEMBER_LEFT: "member left",
    pb.ASSIGNMENT_REASON_MEMBER_FENCED: "member timed out",
    pb.ASSIGNMENT_REASON_SUBSCRIPTION_CHANGED: "subscription changed",
    pb.ASSIGNMENT_REASON_TOPICS_CHANGED: "topics changed",
    pb.ASSIGNMENT_REASON_POLL_INTERVAL_EXCEEDED: "max.poll.interval.ms exceeded",
    pb.ASSIGNMENT_REASON_PARTITION_RESET: "partition reset",
}
_STATES = {name: number for number, name in STATE_NAMES.items()}


async def list_groups(operation: Operation, states: Iterable[str]) -> list[GroupListing]:
    """Return the groups of all coordinators, sorted by id."""
    wanted = [_STATES[state.lower()] for state in states]
    cluster = await operation.call(methods.DESCRIBE_CLUSTER, metadata.DescribeClusterRequest())
    coordinators = [
        node
        for node in map(node_from_proto, cluster.nodes)
        if "coordinator" in node.roles and not node.fenced
    ]

    async def query(node: NodeInfo) -> list[GroupListing]:
        response = await operation.call_node(
            node, methods.LIST_GROUPS, pb.ListGroupsRequest(states=wanted)
        )
        return [
            GroupListing(
                group.group_id, STATE_NAMES.get(group.state, ""), group.member_count, node.node_id
            )
            for group in response.groups
        ]

    found = await for_each(coordinators, query)
    return sorted(
        {group.group_id: group for of_node in found for group in of_node}.values(),
        key=lambda group: group.group_id,
    )


async def describe_groups(operation: Operation, group_ids: Iterable[str]) -> list[GroupDescription]:
    """Return the groups and their members, in the order of ``group_ids``."""

    async def describe(group_id: str) -> GroupDescription:
        found = await operation.call(
            methods.FIND_COORDINATOR, metadata.FindCoordinatorRequest(group_id=group_id)
        )
        response = await operation.call_group(
            group_id, methods.DESCRIBE_GROUP, pb.DescribeGroupRequest(group_id=group_id)
        )
        return GroupDescription(
            response.group_id,
            STATE_NAMES.get(response.state, ""),
            response.group_epoch,
            response.assignor,
            tuple(map(_member, response.members)),
            response.shard,
            node_from_proto(found.node),
            tuple(map(_change, response.history)),
            _flat(response.pending_offsets),
        )

    return await for_each(group_ids, describe)


def _member(member: pb.GroupMember) -> MemberDescription:
    return MemberDescription(
        member.member_id,
        member.instance_id,
        member.client_id,
        member.client_host,
        member.member_epoch,
        _flat(member.owned),
        _flat(member.target),
        tuple(member.topics),
    )


def _change(change: pb.GroupChange) -> GroupChange:
    return GroupChange(
        change.timestamp_ms,
        _REASONS.get(change.reason, ""),
        change.group_epoch,
        change.member_id,
        change.client_id,
        tuple(change.topics),
    )


def _flat(owned: Iterable[pb.TopicPartitions]) -> tuple[TopicPartition, ...]:
    return tuple(
        TopicPartition(topic.topic, number) for topic in owned for number in topic.partitions
    )


async def delete_groups(operation: Operation, group_ids: Iterable[str]) -> None:
    """Delete groups and their offsets."""

    async def delete(group_id: str) -> None:
        await operation.call_group(
            group_id, methods.DELETE_GROUP, pb.DeleteGroupRequest(group_id=group_id)
        )

    await for_each(group_ids, delete)


def _by_topic(partitions: Iterable[TopicPartition]) -> list[pb.TopicPartitions]:
    numbers: dict[str, list[int]] = {}
    for topic, number in partitions:
        numbers.setdefault(topic, []).append(number)
    return [pb.TopicPartitions(topic=topic, partitions=of) for topic, of in numbers.items()]


async def list_group_offsets(
    operation: Operation, group_id: str, partitions: Iterable[TopicPartition] | None
) -> dict[TopicPartition, GroupOffset]:
    """Return the committed offsets. Partitions without a committed offset are omitted."""
    wanted = _by_topic(partitions or ())
    if partitions is not None and not wanted:
        return {}
    response = await operation.call_group(
        group_id,
        methods.FETCH_OFFSETS,
        pb.FetchOffsetsRequest(group_id=group_id, partitions=wanted),
    )
    return {
        TopicPartition(entry.topic, entry.partition): GroupOffset(
            entry.topic,
            entry.partition,
            entry.offset,
            entry.leader_epoch if entry.HasField("leader_epoch") else None,
            entry.metadata,
            entry.commit_timestamp_ms,
            entry.generation,
        )
        for entry in response.offsets
    }


async def alter_group_offsets(
    operation: Operation,
    group_id: str,
    offsets: Mapping[TopicPartition, int | OffsetAndMetadata],
    validate_only: bool = False,
) -> None:
    """Set committed offsets, forward or backward."""
    commits = []
    for (topic, number), wanted in offsets.items():
        commit = OffsetAndMetadata(wanted) if isinstance(wanted, int) else wanted
        commits.append(
            pb.OffsetCommit(
                topic=topic,
                partition=number,
                offset=commit.offset,
                leader_epoch=commit.leader_epoch,
                metadata=commit.metadata,
            )
        )
    if not commits:
        return
    request = pb.ResetOffsetsRequest(
        group_id=group_id, offsets=commits, validate_only=validate_only
    )
    response = await operation.call_group(group_id, methods.RESET_OFFSETS, request)
    _raise_failed(response.results)


def _raise_failed(results: Sequence[pb.OffsetCommitResult]) -> None:
    failures: dict[TopicPartition, MillstreamError] = {
        TopicPartition(result.topic, result.partition): from_reason(
            result.error, result.message, result.retry
        )
        for result in results
        if result.error
    }
    raise_failures(failures)


async def reset_group_offsets(
    operation: Operation,
    group_id: str,
    wanted: Mapping[TopicPartition, OffsetSpec | Time],
    validate_only: bool,
) -> dict[TopicPartition, int]:
    """Resolve each position to an offset, and then commit and return the offsets."""
    looked_up = {tp: spec for tp, spec in wanted.items() if not isinstance(spec, int)}
    for spec in looked_up.values():
        check_reset_position(spec)
    found = await list_offsets(operation, looked_up)
    offsets = {tp: spec for tp, spec in wanted.items() if isinstance(spec, int)}
    beyond = {tp: OffsetSpec.latest() for tp, info in found.items() if info.offset is None}
    ends = await list_offsets(operation, beyond)
    for tp, info in {**found, **ends}.items():
        if info.offset is None:
            raise OffsetNotAvailableError(
                f"the latest offset of {tp.topic}-{tp.partition} is unknown"
            )
        offsets[tp] = info.offset
    await alter_group_offsets(operation, group_id, dict(offsets), validate_only)
    return offsets


async def delete_group_offsets(
    operation: Operation, group_id: str, partitions: Iterable[TopicPartition]
) -> None:
    """Delete committed offsets."""
    wanted = _by_topic(partitions)
    if wanted:
        await operation.call_group(
            group_id,
            methods.DELETE_OFFSETS,
            pb.DeleteOffsetsRequest(group_id=group_id, partitions=wanted),
        )
