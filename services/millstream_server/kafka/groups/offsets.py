"""Translates OffsetCommit, OffsetFetch and OffsetDelete."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.classic_membership import Sender
from millstream_server.coordinator.groups.handlers.kafka_requests import (
    OffsetAndMetadata,
    TopicPartition,
)
from millstream_server.coordinator.groups.state.changes import Result
from millstream_server.coordinator.groups.state.records import CommittedOffset
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.groups.local_groups import LocalGroups, each
from millstream_server.kafka.protocol.messages import offset_commit, offset_delete, offset_fetch
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import TOPIC

_Asked = Sequence[offset_fetch.OffsetFetchRequestTopic | offset_fetch.OffsetFetchRequestTopics]
_NO_OFFSET = CommittedOffset(-1)
_EPOCH_MAX = (1 << 31) - 1
# Longer than the name of any topic. The audit log repeats a name for each partition.
_NAME_LENGTH_MAX = 250
# Kafka's codes for a commit that is rejected as a whole, and for a single rejected offset.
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
    """Commit offsets. If the request names a partition twice, the last offset is committed."""
    codes: Mapping[TopicPartition, int] = {}
    otherwise = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    try:
        groups.admission.check_offset_count(sum(len(one.partitions) for one in request.topics))
        await groups.catch_up(
            (topic.name, (one.partition_index for one in topic.partitions))
            for topic in request.topics
        )
        sender, offsets = _sender(request), _offsets(request)
        errors = await groups.call(
            request.group_id,
            lambda core, now: core.kafka.commit_offsets(sender, offsets, now),
            allow_empty_id=True,
        )
        codes = {name: _OFFSET_CODES[one.reason] if one else 0 for name, one in errors.items()}
    except ServiceError as error:
        otherwise = _COMMIT_CODES.get(error.reason) or code_for(error)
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


def _sender(request: offset_commit.OffsetCommitRequest) -> Sender:
    return Sender(
        request.group_id,
        request.member_id,
        request.generation_id_or_member_epoch,
        request.group_instance_id or "",
    )


def _offsets(request: offset_commit.OffsetCommitRequest) -> dict[TopicPartition, OffsetAndMetadata]:
    return {
        (topic.name, one.partition_index): (
            one.committed_offset,
            one.committed_leader_epoch if one.committed_leader_epoch >= 0 else None,
            one.committed_metadata or "",
        )
        for topic in request.topics
        for one in topic.partitions
    }


async def fetch(
    groups: LocalGroups, request: offset_fetch.OffsetFetchRequest, call: Call
) -> offset_fetch.OffsetFetchResponse:
    """Return committed offsets. The member id and epoch in the request are ignored."""
    if call.version < 8:
        code, topics = await _fetched(groups, request.group_id, request.topics, call)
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
        code, topics = await _fetched(groups, group.group_id, group.topics, call)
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
    groups: LocalGroups, group_id: str, asked: _Asked | None, call: Call
) -> tuple[int, dict[str, list[dict[str, Any]]]]:
    """Return the error code, and the fields of each partition by topic name.

    Each partition repeats the error code. Otherwise a client that checks only the partitions would
    conclude that it has no committed offset.
    """
    found = {(one.name, n): _NO_OFFSET for one in asked or () for n in one.partition_indexes}
    code = ErrorCode.NONE
    try:
        await groups.catch_up((one.name, one.partition_indexes) for one in asked or ())
        known = await groups.call(
            group_id,
            lambda core, _: core.kafka.fetch_offsets(group_id, None if asked is None else found),
            allow_empty_id=True,
        )
        found.update(known)
    except ServiceError as error:
        code = code_for(error)
    topics: dict[str, list[dict[str, Any]]] = {}
    for (name, number), committed in found.items():
        if asked is None and not call.caller.access.permits(TOPIC, name):
            continue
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


async def delete(
    groups: LocalGroups, request: offset_delete.OffsetDeleteRequest, call: Call
) -> offset_delete.OffsetDeleteResponse:
    """Delete committed offsets, and write a line to the audit log."""
    twin = pb.DeleteOffsetsRequest(group_id=request.group_id)
    for topic in request.topics:
        numbers = {one.partition_index for one in topic.partitions if one.partition_index >= 0}
        twin.partitions.add(topic=topic.name[:_NAME_LENGTH_MAX], partitions=sorted(numbers))
    try:
        await groups.catch_up((one.topic, one.partitions) for one in twin.partitions)
        outcome = await groups.call_audited(request.group_id, partial(_delete, twin), twin, call)
    except ServiceError as error:
        return offset_delete.OffsetDeleteResponse(error_code=code_for(error))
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
    """Run the handler, and convert its reply to the message that the audit log reads."""
    named = ((one.topic, number) for one in request.partitions for number in one.partitions)
    result = core.kafka.delete_offsets(request.group_id, named)
    outcome = pb.CommitOffsetsResponse()
    for (name, number), error in result.reply.items():
        entry = outcome.results.add(topic=name, partition=number)
        if error is not None:
            entry.error, entry.message = error.reason.number, error.message
    return result.with_reply(outcome)
