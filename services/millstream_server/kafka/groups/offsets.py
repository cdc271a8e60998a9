"""Translates OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Any

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream.v1.transaction_service_pb2 import ProducerEpoch
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.kafka_error_codes import ErrorCode
from millstream_protocol.v1.transaction_services_pb2 import JoinTransactionRequest
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.classic_membership import ClaimedMember
from millstream_server.coordinator.groups.handlers.kafka_requests import (
    OffsetAndMetadata,
    PartitionErrors,
    TopicPartition,
)
from millstream_server.coordinator.groups.state.changes import GroupResult
from millstream_server.coordinator.groups.state.records import CommittedOffset
from millstream_server.coordinator.shards.state_machine import Moment
from millstream_server.kafka.groups.errors import code_for
from millstream_server.kafka.groups.local_groups import LocalGroups
from millstream_server.kafka.port.entries import each
from millstream_server.kafka.protocol.messages import (
    offset_commit,
    offset_delete,
    offset_fetch,
    txn_offset_commit,
)
from millstream_server.kafka.protocol.route import Call
from millstream_server.runtime.rpc.access import TOPIC

_Asked = Sequence[offset_fetch.OffsetFetchRequestTopic | offset_fetch.OffsetFetchRequestTopics]
_Commit = offset_commit.OffsetCommitRequest | txn_offset_commit.TxnOffsetCommitRequest
_Offsets = Mapping[TopicPartition, OffsetAndMetadata]
_NO_OFFSET = CommittedOffset(-1)
_EPOCH_MAX = (1 << 31) - 1
# Longer than the name of any topic. The audit log repeats a name for each partition.
_NAME_LENGTH_MAX = 250
# Kafka's codes for a commit that is rejected as a whole, and for a single rejected offset.
_COMMIT_CODES = {
    Reason.GROUP_NOT_EMPTY: ErrorCode.UNKNOWN_MEMBER_ID,
    Reason.REQUEST_TOO_LARGE: ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
}
# No version of TxnOffsetCommit has PRODUCER_FENCED or the errors of KIP-848.
_TRANSACTION_CODES = _COMMIT_CODES | {
    Reason.PRODUCER_FENCED: ErrorCode.INVALID_PRODUCER_EPOCH,
    Reason.FENCED_MEMBER_EPOCH: ErrorCode.ILLEGAL_GENERATION,
}
_OFFSET_CODES = {
    Reason.INVALID_REQUEST: ErrorCode.OFFSET_METADATA_TOO_LARGE,
    Reason.THROTTLED: ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
    # The partition was reset while the consumer was reading it.
    Reason.INVALID_COMMIT_OFFSET: ErrorCode.ILLEGAL_GENERATION,
    Reason.UNKNOWN_MEMBER: ErrorCode.UNKNOWN_MEMBER_ID,
}


async def commit(
    groups: LocalGroups, request: offset_commit.OffsetCommitRequest, call: Call
) -> offset_commit.OffsetCommitResponse:
    """Commit offsets. If the request names a partition twice, the last offset is committed."""
    sender = _sender(request, request.generation_id_or_member_epoch)

    def store(offsets: _Offsets) -> Awaitable[PartitionErrors]:
        return groups.call(
            request.group_id,
            lambda core, now: core.kafka.commit_offsets(sender, offsets, now),
            allow_empty_id=True,
        )

    codes, otherwise = await _stored(groups, request, store, _COMMIT_CODES)
    return offset_commit.OffsetCommitResponse(
        topics=[
            offset_commit.OffsetCommitResponseTopic(
                name=topic.name,
                partitions=[
                    offset_commit.OffsetCommitResponsePartition(
                        partition_index=partition.partition_index,
                        error_code=codes.get((topic.name, partition.partition_index), otherwise),
                    )
                    for partition in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )


async def commit_in_transaction(
    groups: LocalGroups, request: txn_offset_commit.TxnOffsetCommitRequest, call: Call
) -> txn_offset_commit.TxnOffsetCommitResponse:
    """Add offsets to a transaction, to which AddOffsetsToTxn must have added the group."""
    sender = _sender(request, request.generation_id_or_member_epoch)

    def store(offsets: _Offsets) -> Awaitable[PartitionErrors]:
        return groups.call_in_transaction(
            _verification(request),
            lambda joined, core, now: core.kafka.commit_in_transaction(
                joined, sender, offsets, now
            ),
        )

    codes, otherwise = await _stored(groups, request, store, _TRANSACTION_CODES)
    return txn_offset_commit.TxnOffsetCommitResponse(
        topics=[
            txn_offset_commit.TxnOffsetCommitResponseTopic(
                name=topic.name,
                partitions=[
                    txn_offset_commit.TxnOffsetCommitResponsePartition(
                        partition_index=partition.partition_index,
                        error_code=codes.get((topic.name, partition.partition_index), otherwise),
                    )
                    for partition in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )


def _verification(request: txn_offset_commit.TxnOffsetCommitRequest) -> JoinTransactionRequest:
    if request.producer_id < 0:
        raise ServiceError(Reason.INVALID_PRODUCER_ID_MAPPING, "the producer id is negative")
    if request.producer_epoch < 0:
        raise ServiceError(Reason.INVALID_PRODUCER_EPOCH, "the producer epoch is negative")
    return JoinTransactionRequest(
        transactional_id=request.transactional_id,
        producer=ProducerEpoch(producer_id=request.producer_id, epoch=request.producer_epoch),
        group_id=request.group_id,
        verify_only=True,
    )


async def _stored(
    groups: LocalGroups,
    request: _Commit,
    store: Callable[[_Offsets], Awaitable[PartitionErrors]],
    request_codes: Mapping[Reason, ErrorCode],
) -> tuple[Mapping[TopicPartition, int], int]:
    """Store the offsets of a request. Returns the error codes of some partitions, and the code of
    all others."""
    try:
        groups.admission.check_offset_count(sum(len(topic.partitions) for topic in request.topics))
        await groups.catch_up(
            (topic.name, (partition.partition_index for partition in topic.partitions))
            for topic in request.topics
        )
        errors = await store(_offsets(request))
    except ServiceError as error:
        return {}, request_codes.get(error.reason) or code_for(error)
    codes = {name: _OFFSET_CODES[error.reason] if error else 0 for name, error in errors.items()}
    return codes, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def _sender(request: _Commit, generation: int) -> ClaimedMember:
    return ClaimedMember(
        request.group_id, request.member_id, generation, request.group_instance_id or ""
    )


def _offsets(request: _Commit) -> _Offsets:
    return {
        (topic.name, partition.partition_index): (
            partition.committed_offset,
            partition.committed_leader_epoch if partition.committed_leader_epoch >= 0 else None,
            partition.committed_metadata or "",
        )
        for topic in request.topics
        for partition in topic.partitions
    }


async def fetch(
    groups: LocalGroups, request: offset_fetch.OffsetFetchRequest, call: Call
) -> offset_fetch.OffsetFetchResponse:
    """Return committed offsets. The member id and epoch in the request are ignored."""
    fetched = partial(_fetched, groups, call=call, require_stable=request.require_stable)
    if call.version < 8:
        code, topics = await fetched(request.group_id, request.topics)
        return offset_fetch.OffsetFetchResponse(
            error_code=code,
            topics=[
                offset_fetch.OffsetFetchResponseTopic(
                    name=name,
                    partitions=[
                        offset_fetch.OffsetFetchResponsePartition(**fields) for fields in some
                    ],
                )
                for name, some in topics.items()
            ],
        )

    async def answer(
        group: offset_fetch.OffsetFetchRequestGroup,
    ) -> offset_fetch.OffsetFetchResponseGroup:
        code, topics = await fetched(group.group_id, group.topics)
        return offset_fetch.OffsetFetchResponseGroup(
            group_id=group.group_id,
            error_code=code,
            topics=[
                offset_fetch.OffsetFetchResponseTopics(
                    name=name,
                    partitions=[
                        offset_fetch.OffsetFetchResponsePartitions(**fields) for fields in some
                    ],
                )
                for name, some in topics.items()
            ],
        )

    distinct = {group.group_id: group for group in request.groups}
    return offset_fetch.OffsetFetchResponse(groups=await each(answer, distinct.values()))


async def _fetched(
    groups: LocalGroups, group_id: str, asked: _Asked | None, *, call: Call, require_stable: bool
) -> tuple[int, dict[str, list[dict[str, Any]]]]:
    """Return the error code, and the fields of each partition by topic name.

    Each partition repeats the error code. Otherwise a client that checks only the partitions would
    conclude that it has no committed offset.
    """
    # None stands for an unstable offset.
    found: dict[TopicPartition, CommittedOffset | None] = {
        (topic.name, n): _NO_OFFSET for topic in asked or () for n in topic.partition_indexes
    }
    code = ErrorCode.NONE
    try:
        await groups.catch_up((topic.name, topic.partition_indexes) for topic in asked or ())
        wanted = None if asked is None else found
        known = await groups.call_after_outcomes(
            group_id,
            wanted,
            lambda core, _: core.kafka.fetch_offsets(
                group_id, wanted, require_stable=require_stable
            ),
        )
        found.update(known)
    except ServiceError as error:
        code = code_for(error)
    topics: dict[str, list[dict[str, Any]]] = {}
    for (name, number), stable in found.items():
        if asked is None and not call.caller.access.permits(TOPIC, name):
            continue
        committed = stable or _NO_OFFSET
        epoch = committed.leader_epoch
        topics.setdefault(name, []).append(
            {
                "partition_index": number,
                "committed_offset": committed.offset,
                "committed_leader_epoch": -1 if epoch is None or epoch > _EPOCH_MAX else epoch,
                "metadata": committed.metadata,
                "error_code": code if stable else ErrorCode.UNSTABLE_OFFSET_COMMIT,
            }
        )
    return code, topics


async def delete(
    groups: LocalGroups, request: offset_delete.OffsetDeleteRequest, call: Call
) -> offset_delete.OffsetDeleteResponse:
    """Delete committed offsets, and write a line to the audit log."""
    grpc_request = pb.DeleteOffsetsRequest(group_id=request.group_id)
    for topic in request.topics:
        numbers = {
            partition.partition_index
            for partition in topic.partitions
            if partition.partition_index >= 0
        }
        grpc_request.partitions.add(topic=topic.name[:_NAME_LENGTH_MAX], partitions=sorted(numbers))
    try:
        await groups.catch_up(
            (partition.topic, partition.partitions) for partition in grpc_request.partitions
        )
        outcome = await groups.call_audited(
            request.group_id, partial(_delete, grpc_request), grpc_request, call
        )
    except ServiceError as error:
        return offset_delete.OffsetDeleteResponse(error_code=code_for(error))
    codes = {
        (result.topic, result.partition): ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC if result.error else 0
        for result in outcome.results
    }
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return offset_delete.OffsetDeleteResponse(
        topics=[
            offset_delete.OffsetDeleteResponseTopic(
                name=topic.name,
                partitions=[
                    offset_delete.OffsetDeleteResponsePartition(
                        partition_index=partition.partition_index,
                        error_code=codes.get((topic.name, partition.partition_index), unknown),
                    )
                    for partition in topic.partitions
                ],
            )
            for topic in request.topics
        ]
    )


def _delete(
    request: pb.DeleteOffsetsRequest, core: GroupShard, now: Moment
) -> GroupResult[pb.CommitOffsetsResponse]:
    """Run the handler, and convert its reply to the message that the audit log reads."""
    named = (
        (partition.topic, number)
        for partition in request.partitions
        for number in partition.partitions
    )
    result = core.kafka.delete_offsets(request.group_id, named)
    outcome = pb.CommitOffsetsResponse()
    for (name, number), error in result.reply.items():
        entry = outcome.results.add(topic=name, partition=number)
        if error is not None:
            entry.error = error.reason.number
            entry.message = error.message
    return result.with_reply(outcome)
