"""Admin operations on replicas: leader elections and partition reassignments."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from millstream._admin.operation import Operation, raise_failures
from millstream._admin.topics import LINEARIZABLE, list_topics, resolve
from millstream._admin.types import PartitionReassignments, ReassignmentInfo
from millstream._client import methods
from millstream._client.offsets import TopicPartition
from millstream._errors import (
    InvalidRequestError,
    MillstreamError,
)
from millstream._errors.status import from_reason
from millstream.v1 import errors_pb2
from millstream.v1 import metadata_service_pb2 as pb

_KINDS = {"preferred": pb.ELECTION_KIND_PREFERRED, "unclean": pb.ELECTION_KIND_UNCLEAN}
# The maximum number of partitions in one request.
_PARTITIONS_PER_CALL = 1_000
_PAGE_SIZE = 1_000

Targets = Mapping[TopicPartition, "Sequence[int] | int | None"]


async def elect_leaders(
    operation: Operation,
    kind: str,
    partitions: Mapping[TopicPartition, int | None] | Iterable[TopicPartition] | None,
    validate_only: bool,
) -> dict[TopicPartition, int]:
    """Elect leaders for the given partitions, or for all that need one, and return the leaders."""
    if kind not in _KINDS:
        raise InvalidRequestError(f"kind {kind!r} is neither preferred nor unclean")
    request = pb.ElectLeadersRequest(kind=_KINDS[kind], validate_only=validate_only)
    if partitions is None:
        return await _elect_all(operation, request)
    chosen = partitions if isinstance(partitions, Mapping) else dict.fromkeys(partitions)
    elected, failures = await _elect_chosen(operation, request, chosen)
    raise_failures(failures)
    return elected


async def _elect_chosen(
    operation: Operation,
    request: pb.ElectLeadersRequest,
    chosen: Mapping[TopicPartition, int | None],
) -> tuple[dict[TopicPartition, int], dict[TopicPartition, MillstreamError]]:
    """Return the elected leaders, and the errors of the other partitions."""
    ids = await _topic_ids(operation, chosen)
    elected: dict[TopicPartition, int] = {}
    failures: dict[TopicPartition, MillstreamError] = {}
    for batch in _batches(list(chosen.items())):
        targets = [
            pb.ElectionTarget(topic_id=ids[tp.topic], partition=tp.partition, replica_id=replica_id)
            for tp, replica_id in batch
        ]
        response = await _elect(operation, request, targets)
        for (tp, _), result in zip(batch, response.results, strict=True):
            # It counts as a success if the preferred replica is already the leader.
            done = (
                request.kind == pb.ELECTION_KIND_PREFERRED
                and result.error == errors_pb2.ERROR_REASON_ELECTION_NOT_NEEDED
            )
            if result.error and not done:
                failures[tp] = from_reason(result.error, result.message, result.retry)
            else:
                elected[tp] = result.leader_id
    return elected, failures


async def _elect_all(
    operation: Operation, request: pb.ElectLeadersRequest
) -> dict[TopicPartition, int]:
    elected: dict[TopicPartition, int] = {}
    names: dict[bytes, str] = {}
    while True:
        response = await _elect(operation, request, [])
        if not {result.topic_id for result in response.results} <= names.keys():
            topics = await list_topics(operation, include_internal=True)
            names = {topic.topic_id: topic.name for topic in topics}
        for result in response.results:
            if result.topic_id in names:  # Otherwise the topic has been deleted.
                tp = TopicPartition(names[result.topic_id], result.partition)
                elected[tp] = result.leader_id
        # If nothing changed, another call will not change anything either.
        if not response.remaining or not response.results:
            return elected


async def _elect(
    operation: Operation, request: pb.ElectLeadersRequest, targets: list[pb.ElectionTarget]
) -> pb.ElectLeadersResponse:
    return await operation.write(
        methods.ELECT_LEADERS,
        lambda request_id: pb.ElectLeadersRequest(
            request_id=request_id,
            kind=request.kind,
            partitions=targets,
            validate_only=request.validate_only,
        ),
    )


async def alter_partition_reassignments(
    operation: Operation,
    targets: Targets,
    throttle_bytes_per_s: int | None,
    validate_only: bool,
) -> dict[TopicPartition, tuple[int, ...]]:
    """Start or cancel reassignments, and return the target replicas."""
    ids = await _topic_ids(operation, targets)
    replicas: dict[TopicPartition, tuple[int, ...]] = {}
    failures: dict[TopicPartition, MillstreamError] = {}
    # Without targets, still send a request for the throttle.
    for batch in _batches(list(targets.items())) or [[]]:
        request = pb.AlterPartitionReassignmentsRequest(
            partitions=[_reassignment(ids[tp.topic], tp, target) for tp, target in batch],
            throttle_bytes_per_s=throttle_bytes_per_s,
            validate_only=validate_only,
        )
        response = await _reassign(operation, request)
        for (tp, _), result in zip(batch, response.results, strict=True):
            if result.error:
                failures[tp] = from_reason(result.error, result.message, result.retry)
            else:
                replicas[tp] = tuple(result.replica_ids)
    raise_failures(failures)
    return replicas


async def _reassign(
    operation: Operation, request: pb.AlterPartitionReassignmentsRequest
) -> pb.AlterPartitionReassignmentsResponse:
    def numbered(request_id: pb.RequestId) -> pb.AlterPartitionReassignmentsRequest:
        request.request_id.CopyFrom(request_id)
        return request

    return await operation.write(methods.ALTER_PARTITION_REASSIGNMENTS, numbered)


def _reassignment(
    topic_id: bytes, tp: TopicPartition, target: Sequence[int] | int | None
) -> pb.PartitionReassignment:
    message = pb.PartitionReassignment(topic_id=topic_id, partition=tp.partition)
    if isinstance(target, int):
        message.replication_factor = target
    elif target is not None:
        message.replica_ids.extend(target)
    if target is not None and not message.replication_factor and not message.replica_ids:
        raise InvalidRequestError(f"{tp.topic}-{tp.partition} must have at least one replica")
    return message


async def list_partition_reassignments(
    operation: Operation, topics: Iterable[str]
) -> PartitionReassignments:
    """Return the reassignments in progress for the given topics, or for all topics."""
    wanted = list(topics)
    ids = await _topic_ids(operation, [TopicPartition(name, 0) for name in wanted])
    found: list[ReassignmentInfo] = []
    token = ""
    while True:
        response = await operation.call(
            methods.LIST_PARTITION_REASSIGNMENTS,
            pb.ListPartitionReassignmentsRequest(
                topic_ids=[ids[name] for name in wanted],
                consistency=LINEARIZABLE,
                page_size=_PAGE_SIZE,
                page_token=token,
            ),
        )
        found += [
            ReassignmentInfo(
                reassignment.topic,
                reassignment.partition,
                tuple(reassignment.target_replica_ids),
                tuple(reassignment.adding_replica_ids),
                tuple(reassignment.removing_replica_ids),
                tuple(reassignment.in_sync_replica_ids),
            )
            for reassignment in response.reassignments
        ]
        token = response.next_page_token
        if not token:
            return PartitionReassignments(tuple(found), response.throttle_bytes_per_s)


async def _topic_ids(
    operation: Operation, partitions: Iterable[TopicPartition]
) -> dict[str, bytes]:
    """Resolve the topic names to ids. Callers do this before their first write."""
    ids: dict[str, bytes] = {}
    for name in sorted({tp.topic for tp in partitions}):
        ids[name] = (await resolve(operation, name)).topic_id
    return ids


def _batches(items: list[Any]) -> list[list[Any]]:
    return [
        items[start : start + _PARTITIONS_PER_CALL]
        for start in range(0, len(items), _PARTITIONS_PER_CALL)
    ]
