"""Decisions on elections that an operator requests or that balance the leaders.

Failover needs no decision: the commands that end a leader's session elect the next leader.

Like ``decide.py``, this module has only pure functions.
"""

from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from typing import Any, NamedTuple

from millstream_metadata.decisions.decision import Decision
from millstream_metadata.decisions.replica_logs import (
    ReplicaLogs,
    candidate_ids,
    check_reported,
    most_complete,
)
from millstream_metadata.image import Image, PartitionState, TopicState
from millstream_metadata.topics.tiering import is_tiered
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_protocol.v1 import metadata_command_pb2 as command_pb

# Numbers of ``millstream.v1.ElectionKind``.
_PREFERRED, _UNCLEAN = 1, 2
# The maximum number of partitions in one request. It keeps the commands far below the size limit of
# an entry.
ELECTIONS_MAX = 1_000

_Found = Iterator[tuple[TopicState, PartitionState]]


class _Target(NamedTuple):
    topic_id: bytes
    partition: int
    # The replica that the operator has named.
    replica_id: int | None = None


def elect_leaders(image: Image, body: Any, logs: ReplicaLogs) -> Decision:
    """Elect preferred leaders, or with UNCLEAN the most complete logs, which may lack records
    (invariant 5, clean elections)."""
    if body.kind not in (_PREFERRED, _UNCLEAN):
        raise ServiceError(Reason.INVALID_REQUEST, "kind is neither PREFERRED nor UNCLEAN")
    if len(body.partitions) > ELECTIONS_MAX:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            f"the request has {len(body.partitions)} partitions; "
            f"at most {ELECTIONS_MAX} are allowed",
        )
    unclean = body.kind == _UNCLEAN
    reply = pb.ExecuteResponse()
    reply.elect_leaders.SetInParent()
    commands: list[command_pb.MetadataCommand] = []
    targets, reply.elect_leaders.remaining = _targets(image, body)
    seen: set[tuple[bytes, int]] = set()
    for target in targets:
        _answer(image, target, reply.elect_leaders, commands, seen, logs, unclean=unclean)
    if unclean and not body.partitions:
        # Clients take every result of such a request for a success. So an unknown log fails the
        # whole request, and partitions without an intact log are left out.
        for target in targets:
            check_reported(image, (target.topic_id, target.partition), logs)
        omit_failed(reply.elect_leaders.results)
    return Decision(reply, () if body.validate_only else tuple(commands))


def omit_failed(results: Any) -> None:
    """Remove the election results that have an error."""
    for index in reversed(range(len(results))):
        if results[index].error:
            del results[index]


def logs_to_compare(image: Image, body: Any) -> dict[int, set[str]]:
    """Return, by broker, the topics whose logs ``elect_leaders`` needs for this request."""
    topics: dict[int, set[str]] = {}
    if body.kind != _UNCLEAN:
        return topics
    targets, _ = _targets(image, body)
    for target in targets:
        partition = image.partition(target.topic_id, target.partition)
        if partition is not None and partition.leader_id is None and target.replica_id is None:
            for node_id in candidate_ids(image, partition):
                topics.setdefault(node_id, set()).add(image.topics[target.topic_id].name)
    return topics


def _targets(image: Image, body: Any) -> tuple[list[_Target], int]:
    """Return the partitions of a request, and the number of those left for another request."""
    if body.partitions:
        named = [
            _Target(
                target.topic_id,
                target.partition,
                target.replica_id if target.HasField("replica_id") else None,
            )
            for target in body.partitions
        ]
        return named, 0
    found = electable(image) if body.kind == _UNCLEAN else unbalanced(image)
    targets = [_Target(topic.topic_id, partition.number) for topic, partition in found]
    # Repeating a validation would return the same partitions, and it has no commands to limit.
    count = len(targets) if body.validate_only else ELECTIONS_MAX
    return targets[:count], len(targets[count:])


def unbalanced(image: Image) -> _Found:
    """Yield the partitions that are led by another replica although their preferred leader is in
    the ISR."""
    for topic in image.topics.values():
        for partition in topic.partitions:
            if _may_be_balanced(image, partition):
                yield topic, partition


def electable(image: Image) -> _Found:
    """Yield the leaderless partitions for which an unclean election would find a leader."""
    for topic in image.topics.values():
        for partition in topic.partitions:
            if partition.leader_id is None and candidate_ids(image, partition):
                yield topic, partition


def balancing(
    image: Image, refusing: Collection[int] = (), archive_usable: Mapping[int, bool] = {}
) -> tuple[command_pb.MetadataCommand, ...]:
    """The next batch of elections that give partitions back to their preferred leaders, except to
    the nodes in ``refusing``, whose disks reject appends. A tiered partition returns only to a
    broker that is known to be able to use the archive."""
    found = (
        (topic, partition)
        for topic, partition in unbalanced(image)
        if partition.handover is None
        and partition.preferred_leader_id not in refusing
        and (archive_usable.get(partition.preferred_leader_id) or not is_tiered(topic.configs))
    )
    return tuple(
        _election(topic, partition, partition.preferred_leader_id, unclean=False)
        for topic, partition in islice(found, ELECTIONS_MAX)
    )


def impaired_leader_elections(
    image: Image, refusing: Collection[int], archive_usable: Mapping[int, bool] = {}
) -> tuple[command_pb.MetadataCommand, ...]:
    """The next batch of elections that replace leaders on the nodes in ``refusing``, whose disks
    reject appends. A leader stays if no other replica is in sync: it can still be read from.

    A tiered partition also moves from a broker that cannot use the archive to a broker that can.
    """
    return tuple(
        _election(topic, partition, leader_id, unclean=False)
        for topic, partition, leader_id in islice(
            _successors(image, refusing, archive_usable), ELECTIONS_MAX
        )
    )


def _successors(
    image: Image, refusing: Collection[int], archive_usable: Mapping[int, bool]
) -> Iterator[tuple[TopicState, PartitionState, int]]:
    without_archive = {node_id for node_id, usable in archive_usable.items() if not usable}
    for node_id in sorted(without_archive.union(refusing)):
        disk_refuses = node_id in refusing
        for topic, partition in image.partitions_of_node(node_id):
            if partition.leader_id != node_id or not (disk_refuses or is_tiered(topic.configs)):
                continue
            if partition.handover is not None:
                continue
            # If a reassignment's target is in the ISR, the leadership would immediately return to
            # the target.
            there = set(partition.target).intersection(partition.isr)
            led_by_target = len(there) >= partition.target_in_sync_min
            others = (
                replica_id
                for replica_id in (partition.target if led_by_target else partition.replicas)
                if replica_id in partition.isr
                and replica_id not in refusing
                and (disk_refuses or archive_usable.get(replica_id))
                and (node := image.nodes.get(replica_id)) is not None
                and node.may_lead
            )
            leader_id = next(others, None)
            if leader_id is not None:
                yield topic, partition, leader_id


def _may_be_balanced(image: Image, partition: PartitionState) -> bool:
    preferred = partition.preferred_leader_id
    if partition.leader_id in (None, preferred) or preferred not in partition.isr:
        return False
    node = image.nodes.get(preferred)
    return node is not None and node.may_lead


def _answer(
    image: Image,
    target: _Target,
    answer: Any,
    commands: list[command_pb.MetadataCommand],
    seen: set[tuple[bytes, int]],
    logs: ReplicaLogs,
    *,
    unclean: bool,
) -> None:
    result = answer.results.add(topic_id=target.topic_id, partition=target.partition)
    key = target.topic_id, target.partition
    topic, partition = image.topics.get(target.topic_id), image.partition(*key)
    try:
        if topic is None:
            raise ServiceError(Reason.UNKNOWN_TOPIC, "no topic has this id")
        if partition is None:
            raise ServiceError(Reason.UNKNOWN_PARTITION, f"{topic.name} has no such partition")
        if key in seen:
            raise ServiceError(Reason.INVALID_REQUEST, "the partition is named twice")
        seen.add(key)
        if partition.leader_id is not None:
            result.leader_id = partition.leader_id
        if unclean:
            leader_id = _unclean_leader(image, partition, target, logs)
        else:
            leader_id = _preferred_leader(image, partition, target.replica_id)
    except ServiceError as refused:
        set_error(result, refused)
        return
    result.leader_id = leader_id
    commands.append(_election(topic, partition, leader_id, unclean=unclean))


def _preferred_leader(image: Image, partition: PartitionState, chosen: int | None) -> int:
    preferred = partition.preferred_leader_id
    if chosen is not None:
        raise ServiceError(
            Reason.INVALID_REQUEST, "replica_id is only allowed in unclean elections"
        )
    if partition.leader_id == preferred:
        raise ServiceError(Reason.ELECTION_NOT_NEEDED, f"replica {preferred} is already the leader")
    if not _may_be_balanced(image, partition):
        advice = (
            "; only an unclean election can choose a leader now"
            if partition.leader_id is None
            else ""
        )
        raise ServiceError(
            Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE,
            f"replica {preferred} is not in the ISR or is unavailable{advice}",
        )
    return preferred


def _unclean_leader(
    image: Image, partition: PartitionState, target: _Target, logs: ReplicaLogs
) -> int:
    chosen = target.replica_id
    if chosen is not None and chosen not in partition.replicas:
        raise ServiceError(Reason.INVALID_REPLICA_ASSIGNMENT, f"node {chosen} holds no replica")
    if partition.leader_id is not None:
        raise ServiceError(
            Reason.ELECTION_NOT_NEEDED, f"replica {partition.leader_id} is already the leader"
        )
    if chosen is None:
        return most_complete(image, target.topic_id, partition, logs)
    node = image.nodes.get(chosen)
    if node is None or not node.may_lead:
        raise ServiceError(
            Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE, f"replica {chosen} is not available"
        )
    return chosen


def _election(
    topic: TopicState, partition: PartitionState, leader_id: int, *, unclean: bool
) -> command_pb.MetadataCommand:
    return command_pb.MetadataCommand(
        elect_leader=command_pb.ElectLeader(
            topic_id=topic.topic_id,
            partition=partition.number,
            expected_partition_epoch=partition.partition_epoch,
            leader_id=leader_id,
            unclean=unclean,
        )
    )


def set_error(result: Any, refused: ServiceError) -> None:
    """Write a rejection into the fields ``error`` (an ErrorReason) and ``message`` of a result."""
    result.error = refused.reason.number
    result.message = refused.message
