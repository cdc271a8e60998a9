"""Decides whether an erasure is complete, and what it waits for.

An erasure that has found values in the alert topics needs a second erasure, its follow-up. Users
see both as one: if erasure 4 is the follow-up of erasure 3, only 3 has a status, and it is complete
once the replicas and the backup are clean of both.
"""

from collections.abc import Mapping, Sequence

from millstream.v1 import erasure_service_pb2 as pb
from millstream_metadata.backups import unreported_brokers
from millstream_metadata.image import ALERT_STATE_TOPIC, ERASURES_TOPIC, Image
from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_protocol.v1.broker_erasure_service_pb2 import DescribeErasingResponse
from millstream_server.cluster.erasures.follow_ups import follow_up_id

_Brokers = Mapping[int, DescribeErasingResponse | None]
_DOWN = "it is down, and continues when it returns"


def statuses_of(image: Image, brokers: _Brokers) -> list[pb.ErasureStatus]:
    """Return the status of each erasure together with its follow-up. ``brokers`` has None for a
    broker that is down, and must not be newer than the image."""
    statuses = []
    remaining = {erasure.erasure_id: erasure for erasure in image.backups.erasures.values()}
    while remaining:
        erasure = remaining.pop(next(iter(remaining)))
        follow_up = remaining.pop(follow_up_id(erasure.erasure_id), None)
        statuses.append(_status([erasure, follow_up] if follow_up else [erasure], image, brokers))
    return statuses


def numbers_of(image: Image, number: int) -> list[int]:
    """Return the number of an erasure, and that of its follow-up if there is one."""
    erasures = image.backups.erasures
    second_id = follow_up_id(erasures[number].erasure_id)
    return [number, *(each.number for each in erasures.values() if each.erasure_id == second_id)]


def _status(parts: Sequence[Erasure], image: Image, brokers: _Brokers) -> pb.ErasureStatus:
    """``parts`` has an erasure and its follow-up, if there is one."""
    erasure = parts[0]
    backups = image.backups
    topics = [image.topics[each] for each in erasure.topic_ids if each in image.topics]
    ids = set(erasure.topic_ids)
    deleted = {each.name for each in backups.former_topics if each.topic_id in ids}
    status = pb.ErasureStatus(
        number=erasure.number,
        created_ms=erasure.created_ms,
        topics=sorted(deleted.union(topic.name for topic in topics)),
        record_count=erasure.record_count,
        waits_for_backup=not all(part.is_backup_clean for part in parts),
    )
    # An erasure without matches only removes leftovers from the brokers.
    if erasure.record_count or erasure.has_alert_copies or len(parts) > 1:
        status.separate_backups.extend(
            url
            for url, known in sorted(backups.destinations.items())
            if known.erasure < parts[-1].number
        )
    status.is_inherited = _is_inherited(erasure, image)
    if not status.is_inherited:
        status.restored_backup = backups.restored_url
    unfinished = {node_id for part in parts for node_id in unreported_brokers(part, image.nodes)}
    awaits_alerts = erasure.has_alert_copies and len(parts) == 1
    querying = {
        node_id for node_id, each in brokers.items() if each and erasure.number in each.follow_ups
    }
    is_missed = any(each and erasure.number in each.missed_follow_ups for each in brokers.values())
    unfinished |= querying
    if awaits_alerts and not querying and not is_missed:
        unfinished.update(_evaluators(image))
    for broker in brokers.values():
        if broker and broker.backup_problem and status.waits_for_backup:
            status.backup_problem = broker.backup_problem
    for node_id in sorted(unfinished):
        broker = brokers.get(node_id)
        problems = [broker.problems.get(part.number, "") if broker else _DOWN for part in parts]
        replicas = (
            f"{topic.name}-{number}"
            for topic in topics
            for number, partition in enumerate(topic.partitions)
            if node_id in partition.replicas
        )
        status.unfinished_brokers.add(node_id=node_id, replicas=replicas, problem=max(problems))
    is_clean = all(part.are_replicas_clean and part.is_backup_clean for part in parts)
    if is_clean and not unfinished:
        status.is_complete = not awaits_alerts
        status.missed_alerts = awaits_alerts and is_missed
    return status


def _is_inherited(erasure: Erasure, image: Image) -> bool:
    """Return True if an erasure was restored from a backup. Its offset decides, because the clocks
    of the two clusters may disagree."""
    origin = image.backups.origin
    topic = image.topic(ERASURES_TOPIC)
    if origin is None or topic is None:
        return False
    return any(
        ends.topic_id == topic.topic_id and erasure.log_end_offset <= ends.end_offsets[0]
        for ends in origin.ends
    )


def _evaluators(image: Image) -> Sequence[int]:
    """Return the broker that evaluates alerts, or else the brokers that could."""
    topic = image.topic(ALERT_STATE_TOPIC)
    if topic is None:
        return ()
    partition = topic.partitions[0]
    return partition.replicas if partition.leader_id is None else [partition.leader_id]
