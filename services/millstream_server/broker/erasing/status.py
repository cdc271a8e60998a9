"""Describes the progress of erasures."""

from collections.abc import Mapping, Sequence

from millstream.v1 import erasure_service_pb2 as pb
from millstream_metadata.backups import unreported_brokers
from millstream_metadata.image import Image
from millstream_protocol.v1.backup_metadata_pb2 import Erasure
from millstream_protocol.v1.broker_erasure_service_pb2 import DescribeErasingResponse
from millstream_server.broker.erasing.alert_copies import follow_up_id
from millstream_server.broker.erasing.context import ErasingContext
from millstream_server.runtime.rpc.access import TOPIC, Access

_Brokers = Mapping[int, DescribeErasingResponse | None]
_DOWN = "it is down, and continues when it returns"


async def list_erasures(context: ErasingContext, access: Access) -> pb.ListErasuresResponse:
    """Serve `ListErasures`. The image is read last, so that a follow-up shows either in a broker's
    response or in the image. Raises ServiceError."""
    brokers = await context.describe_brokers()
    await context.routing.refresh()
    image = context.image
    response = pb.ListErasuresResponse(has_archive=bool(image.archive.archive_id))
    remaining = {erasure.erasure_id: erasure for erasure in image.backups.erasures.values()}
    while remaining:
        erasure = remaining.pop(next(iter(remaining)))
        follow_up = remaining.pop(follow_up_id(erasure.erasure_id), None)
        status = _status([erasure, follow_up] if follow_up else [erasure], image, brokers)
        if all(access.permits(TOPIC, name) for name in status.topics):
            response.erasures.append(status)
    return response


def _status(parts: Sequence[Erasure], image: Image, brokers: _Brokers) -> pb.ErasureStatus:
    """``parts`` has an erasure and its follow-up, if there is one."""
    erasure, backups = parts[0], image.backups
    topics = [image.topics[each] for each in erasure.topic_ids if each in image.topics]
    ids = set(erasure.topic_ids)
    deleted = {each.name for each in backups.former_topics if each.topic_id in ids}
    status = pb.ErasureStatus(
        number=erasure.number,
        created_ms=erasure.created_ms,
        topics=sorted(deleted.union(topic.name for topic in topics)),
        record_count=erasure.record_count,
        waits_for_backup=not all(part.is_backup_clean for part in parts),
        separate_backups=sorted(
            url for url, known in backups.destinations.items() if known.erasure < parts[-1].number
        ),
    )
    if backups.origin is not None and backups.origin.cut_ms <= erasure.created_ms:
        status.restored_backup = f"{backups.origin.url.rstrip('/')}/{backups.origin.root}"
    status.is_inherited = backups.origin is not None and not status.restored_backup
    unfinished = {node_id for part in parts for node_id in unreported_brokers(part, image.nodes)}
    awaits_alerts = erasure.has_alert_copies and len(parts) == 1
    for node_id, broker in brokers.items():
        # An unreachable broker may still have the query.
        if (erasure.number in broker.follow_ups) if broker else awaits_alerts:
            unfinished.add(node_id)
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
        status.is_complete, status.missed_alerts = not awaits_alerts, awaits_alerts
    return status
