"""Decisions on elections that an operator requests or that balance the leaders.

Failover needs no decision: the commands that end a leader's session elect the next leader.

Like ``decide.py``, this module has only pure functions.
"""

from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from typing import Any

from millstream_metadata.decisions.decision import ClusterDefaults, Decision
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


def elect_leaders(image: Image, body: Any, topic_id: bytes, defaults: ClusterDefaults) -> Decision:
    """Elect preferred leaders, or with UNCLEAN any available replica, which may lose records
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
    if body.partitions:
        seen: set[tuple[bytes, int]] = set()
        for target in body.partitions:
            _answer(image, target, reply.elect_leaders, commands, seen, unclean=unclean)
        return Decision(reply, tuple(commands))
    found = electable(image) if unclean else unbalanced(image)
    for topic, partition in islice(found, ELECTIONS_MAX):
        leader_id = _best(image, partition) if unclean else partition.preferred_leader_id
        commands.append(_election(topic, partition, leader_id, unclean=unclean))
        reply.elect_leaders.results.add(
            topic_id=topic.topic_id, partition=partition.number, leader_id=leader_id
        )
    reply.elect_leaders.remaining = sum(1 for _ in found)
    return Decision(reply, tuple(commands))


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
            if partition.leader_id is None and _best(image, partition):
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
        if partition.preferred_leader_id not in refusing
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
    target: Any,
    answer: Any,
    commands: list[command_pb.MetadataCommand],
    seen: set[tuple[bytes, int]],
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
        chosen = target.replica_id if target.HasField("replica_id") else None
        if unclean:
            leader_id = _unclean_leader(image, partition, chosen)
        else:
            leader_id = _preferred_leader(image, partition, chosen)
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
        raise ServiceError(
            Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE,
            f"replica {preferred} is not in the ISR or is unavailable",
        )
    return preferred


def _unclean_leader(image: Image, partition: PartitionState, chosen: int | None) -> int:
    if partition.leader_id is not None:
        raise ServiceError(
            Reason.ELECTION_NOT_NEEDED, f"replica {partition.leader_id} is already the leader"
        )
    if chosen is None:
        best = _best(image, partition)
        if not best:
            raise ServiceError(
                Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE,
                "no replica with an intact log is available; to elect a replica with a corrupt "
                "log, specify its id",
            )
        return best
    if chosen not in partition.replicas:
        raise ServiceError(Reason.INVALID_REPLICA_ASSIGNMENT, f"node {chosen} holds no replica")
    node = image.nodes.get(chosen)
    if node is None or not node.may_lead:
        raise ServiceError(
            Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE, f"replica {chosen} is not available"
        )
    return chosen


def _best(image: Image, partition: PartitionState) -> int:
    """The available replica that probably lacks the fewest records; 0 if there is none. A replica
    with a corrupt log is never chosen: leading would truncate its log, and only an operator may
    order that, by naming the replica (invariant 34, recovery)."""
    available = [
        replica_id
        for replica_id in partition.replicas
        if replica_id not in partition.damaged
        and (node := image.nodes.get(replica_id)) is not None
        and node.may_lead
    ]
    if not available:
        return 0
    ends = {log.node_id: log.end for log in partition.recovered_logs}
    return max(
        available,
        key=lambda replica_id: (
            replica_id in ends,
            ends.get(replica_id, (0, 0)),
            replica_id in partition.last_known_elr,
            -partition.replicas.index(replica_id),
        ),
    )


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
