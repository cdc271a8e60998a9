"""OffsetCommit, OffsetFetch and OffsetDelete."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.classic_membership import Sender
from millstream_server.coordinator.groups.handlers.group_requests import classic_type
from millstream_server.coordinator.groups.state.changes import Moment, Result
from millstream_server.coordinator.groups.state.committed_offsets import OffsetCommit
from millstream_server.coordinator.groups.state.consumer_protocol import CONSUMER
from millstream_server.coordinator.groups.state.records import CommittedOffset, Partition
from millstream_server.coordinator.groups.state.topics import TopicIndex
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.groups.local_groups import LocalGroups, each
from millstream_server.kafka.protocol.messages import offset_commit, offset_delete, offset_fetch
from millstream_server.kafka.protocol.route import Call

# (topic name, partition number)
_Place = tuple[str, int]
_Asked = Sequence[offset_fetch.OffsetFetchRequestTopic | offset_fetch.OffsetFetchRequestTopics]
_NO_OFFSET = CommittedOffset(-1)
_EPOCH_MAX = (1 << 31) - 1
# Longer than the name of any topic. The audit log repeats a name for each partition.
_NAME_CUT = 250
# Kafka's codes for a commit that is refused as a whole, and for one of its offsets.
_COMMIT_CODES = {
    Reason.GROUP_NOT_EMPTY: ErrorCode.UNKNOWN_MEMBER_ID,
    Reason.REQUEST_TOO_LARGE: ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
}
_OFFSET_CODES = {
    Reason.INVALID_REQUEST: ErrorCode.OFFSET_METADATA_TOO_LARGE,
    Reason.THROTTLED: ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
}


async def commit(
    groups: LocalGroups, request: offset_commit.OffsetCommitRequest, call: Call
) -> offset_commit.OffsetCommitResponse:
    """Of a partition that is named twice, the last offset counts."""
    codes: Mapping[_Place, int] = {}
    otherwise = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    try:
        groups.admission.check_offset_count(sum(len(one.partitions) for one in request.topics))
        await groups.catch_up(
            (topic.name, (one.partition_index for one in topic.partitions))
            for topic in request.topics
        )
        codes = await groups.call(request.group_id, partial(_commit, request), allow_empty_id=True)
    except ServiceError as refusal:
        otherwise = _COMMIT_CODES.get(refusal.reason) or code_for(refusal)
    return offset_commit.OffsetCommitResponse(
        topics=[
            offset_commit.OffsetCommitResponseTopic(
                name=topic.name,
                partitions=[
                    offset_commit.OffsetCommitResponsePartition(
                        partition_index=one.partition_index,
                        error_code=codes.get((topic.name, one.partition_index), otherwise),
                    )
                    for one in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )


def _commit(
    request: offset_commit.OffsetCommitRequest, core: GroupShard, now: Moment
) -> Result[Mapping[_Place, int]]:
    group_id, epoch = request.group_id, request.generation_id_or_member_epoch
    group, instance_id = core.state.group(group_id), request.group_instance_id or ""
    by_member = epoch >= 0 or bool(request.member_id and group and group.member_count)
    if by_member:
        if group is not None and group.members:
            core.polling.check_commit(group_id, request.member_id, instance_id, epoch)
        else:
            core.classic.check_commit(Sender(group_id, request.member_id, epoch, instance_id), now)
    entries = {
        (topic.name, one.partition_index): one
        for topic in request.topics
        for one in topic.partitions
    }
    places = _existing(entries, core.topics)
    commits = [_offset_commit(partition, entries[place]) for place, partition in places.items()]
    result: Result[Any] = core.offsets.overwrite(group_id, commits, now, by_member=by_member)
    codes = (0 if refusal is None else _OFFSET_CODES[refusal.reason] for refusal in result.reply)
    return replace(result, reply=dict(zip(places, codes, strict=True)))


def _offset_commit(
    partition: Partition, entry: offset_commit.OffsetCommitRequestPartition
) -> OffsetCommit:
    epoch = entry.committed_leader_epoch if entry.committed_leader_epoch >= 0 else None
    return OffsetCommit(*partition, entry.committed_offset, epoch, entry.committed_metadata or "")


async def fetch(
    groups: LocalGroups, request: offset_fetch.OffsetFetchRequest, call: Call
) -> offset_fetch.OffsetFetchResponse:
    """Anybody may ask, so the member that a request names is not checked."""
    if call.version < 8:
        code, topics = await _fetched(groups, request.group_id, request.topics)
        return offset_fetch.OffsetFetchResponse(
            error_code=code,
            topics=[
                offset_fetch.OffsetFetchResponseTopic(
                    name=name,
                    partitions=[offset_fetch.OffsetFetchResponsePartition(**one) for one in some],
                )
                for name, some in topics.items()
            ],
        )

    async def answer(
        group: offset_fetch.OffsetFetchRequestGroup,
    ) -> offset_fetch.OffsetFetchResponseGroup:
        code, topics = await _fetched(groups, group.group_id, group.topics)
        return offset_fetch.OffsetFetchResponseGroup(
            group_id=group.group_id,
            error_code=code,
            topics=[
                offset_fetch.OffsetFetchResponseTopics(
                    name=name,
                    partitions=[offset_fetch.OffsetFetchResponsePartitions(**one) for one in some],
                )
                for name, some in topics.items()
            ],
        )

    distinct = {group.group_id: group for group in request.groups}
    return offset_fetch.OffsetFetchResponse(groups=await each(answer, distinct.values()))


async def _fetched(
    groups: LocalGroups, group_id: str, asked: _Asked | None
) -> tuple[int, dict[str, list[dict[str, Any]]]]:
    """The error code, and the fields of each partition by topic name. An error is repeated beside
    each partition: a client that looks only there would believe that it has no offset."""
    found = {(one.name, n): _NO_OFFSET for one in asked or () for n in one.partition_indexes}
    code = ErrorCode.NONE
    try:
        await groups.catch_up((one.name, one.partition_indexes) for one in asked or ())
        known = await groups.call(
            group_id,
            partial(_fetch, group_id, None if asked is None else found),
            allow_empty_id=True,
        )
        found.update(known)
    except ServiceError as refusal:
        code = code_for(refusal)
    topics: dict[str, list[dict[str, Any]]] = {}
    for (name, number), committed in found.items():
        epoch = committed.leader_epoch
        topics.setdefault(name, []).append(
            {
                "partition_index": number,
                "committed_offset": committed.offset,
                "committed_leader_epoch": -1 if epoch is None or epoch > _EPOCH_MAX else epoch,
                "metadata": committed.metadata,
                "error_code": code,
            }
        )
    return code, topics


def _fetch(
    group_id: str, places: Iterable[_Place] | None, core: GroupShard, now: Moment
) -> Result[dict[_Place, CommittedOffset]]:
    wanted = None if places is None else _existing(places, core.topics).values()
    result = core.offsets.fetch_with_added(group_id, wanted, provisional=False)
    found = {
        (topic.name, number): committed
        for (topic_id, number), committed in result.reply
        if (topic := core.topics.by_id.get(topic_id))
    }
    return Result(found, result.records)


async def delete(
    groups: LocalGroups, request: offset_delete.OffsetDeleteRequest, call: Call
) -> offset_delete.OffsetDeleteResponse:
    """Offsets of topics that a member subscribes to are kept."""
    twin = pb.DeleteOffsetsRequest(group_id=request.group_id)
    for topic in request.topics:
        numbers = {one.partition_index for one in topic.partitions if one.partition_index >= 0}
        twin.partitions.add(topic=topic.name[:_NAME_CUT], partitions=sorted(numbers))
    try:
        await groups.catch_up((one.topic, one.partitions) for one in twin.partitions)
        outcome = await groups.call_audited(
            request.group_id, partial(_delete, twin), "DeleteOffsets", twin, call
        )
    except ServiceError as refusal:
        return offset_delete.OffsetDeleteResponse(error_code=code_for(refusal))
    codes = {
        (one.topic, one.partition): ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC if one.error else 0
        for one in outcome.results
    }
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return offset_delete.OffsetDeleteResponse(
        topics=[
            offset_delete.OffsetDeleteResponseTopic(
                name=topic.name,
                partitions=[
                    offset_delete.OffsetDeleteResponsePartition(
                        partition_index=one.partition_index,
                        error_code=codes.get((topic.name, one.partition_index), unknown),
                    )
                    for one in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )


def _delete(
    request: pb.DeleteOffsetsRequest, core: GroupShard, now: Moment
) -> Result[pb.CommitOffsetsResponse]:
    """The reply has a result for each partition that exists, in the form that the audit log
    reads."""
    group = core.groups.known(request.group_id)
    if group.classic_members and classic_type(group) != CONSUMER:
        raise ServiceError(Reason.GROUP_NOT_EMPTY, "the group has members that may use any offset")
    named = ((one.topic, number) for one in request.partitions for number in one.partitions)
    places = _existing(named, core.topics)
    result: Result[Any] = core.offsets.delete_unused(group, places.values())
    outcome = pb.CommitOffsetsResponse()
    for (name, number), (topic_id, _) in places.items():
        entry = outcome.results.add(topic=name, partition=number)
        if topic_id in result.reply:
            entry.error = Reason.GROUP_NOT_EMPTY.number
            entry.message = "a member of the group subscribes to the topic"
    return replace(result, reply=outcome)


def _existing(places: Iterable[_Place], topics: TopicIndex) -> dict[_Place, Partition]:
    return {
        (name, number): (topic.topic_id, number)
        for name, number in places
        if (topic := topics.by_name.get(name)) and 0 <= number < topic.partition_count
    }
