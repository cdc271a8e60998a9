"""Serves the topics whose settings name a queue, so that retention keeps its unfinished records.

The coordinator *adopts* such a topic: it creates the queue and its positions without a worker. It
then keeps reporting the finished offsets to the leaders, as it does for the topics with which a
queue is registered. A lost report only delays a deletion.
"""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import chain

from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics.default_protection import registered_queues
from millstream_metadata.topics.queue_retention import DEAD_LETTER_QUEUES, QUEUES, group_ids
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_server.cluster.groups.router import GROUP_MOVES
from millstream_server.queues.coordinator.logs import QueueLogs
from millstream_server.queues.coordinator.registrations import dead_letter_topic_ids
from millstream_server.queues.coordinator.runtime import QueueRuntime
from millstream_server.queues.state.group import PartitionKey, ShareGroup

# While a shard cannot store its changes, the samples of the node must continue.
_STORE_WAIT_S = 4.0

# The id of a queue, a partition, and how far the queue has finished it.
_Report = tuple[str, PartitionKey, pb.ReportFinishedRequest]


def named_queues(image: Image, setting: str) -> Iterator[tuple[str, TopicState]]:
    """Yield each queue that a topic names in a setting, with that topic. During a restore, the
    queues may not have their states yet."""
    if not image.backups.is_importing:
        for topic in image.topics.values():
            if setting in topic.configs:
                yield from ((group_id, topic) for group_id in group_ids(topic.configs, setting))


def has_topics_to_adopt(image: Image) -> bool:
    """Return True if the cluster needs queues, even if no client has used one."""
    return any(named_queues(image, QUEUES))


def adopt_topics(runtime: QueueRuntime, image: Image) -> None:
    """Let the queues of a shard read the topics that name them. Raises ServiceError unless the
    shard is being served, and while it is unknown whether a consumer group has a new queue's id."""
    runtime.groups()
    for group_id, topic in named_queues(image, QUEUES):
        if image.shard_of_group(group_id) != runtime.lease.shard:
            continue
        try:
            group = runtime.core.ensure_group(group_id)
        except ServiceError as error:
            if error.reason in GROUP_MOVES:
                raise
            continue  # The health check reports a queue that is missing.
        if not group.was_joined:
            group.use_safe_defaults()
        # Every partition then counts as added later, and is read from its start.
        group.subscribe(topic.topic_id, partition_count=0)
        for partition in topic.partitions:
            runtime.dispatcher(group).feed(topic, partition.number)


async def report_finished(runtime: QueueRuntime, image: Image, logs: QueueLogs) -> None:
    """Send the finished offsets of a shard's queues to the leaders. Raises ServiceError unless the
    shard is being served."""
    groups = runtime.groups()
    reports: dict[tuple[str, PartitionKey], pb.ReportFinishedRequest] = {}
    for group_id, key, report in chain(_named(groups, image), _registered(groups, image)):
        known = reports.get((group_id, key))
        if known is None or report.finished_offset < known.finished_offset:
            reports[group_id, key] = report
    if not reports:
        return
    try:
        async with asyncio.timeout(_STORE_WAIT_S):
            await runtime.stored()  # Otherwise the next coordinator could still need the records.
    except TimeoutError:
        return

    async def send(group_id: str, key: PartitionKey, report: pb.ReportFinishedRequest) -> None:
        report.group_id = group_id
        report.topic_id, report.partition = key
        with suppress(ServiceError):
            await logs.report_finished(report)

    await asyncio.gather(*(send(*subject, report) for subject, report in reports.items()))


def _named(groups: Mapping[str, ShareGroup], image: Image) -> Iterator[_Report]:
    """A queue that reads its own dead letters, as Celery's does, has two reports for them."""
    for setting in (QUEUES, DEAD_LETTER_QUEUES):
        for group_id, topic in named_queues(image, setting):
            if (group := groups.get(group_id)) is None:
                continue
            for partition in topic.partitions:
                key = topic.topic_id, partition.number
                if setting == QUEUES or topic.topic_id in group.topics:
                    yield group_id, key, _jobs_report(group, key)
                if setting == DEAD_LETTER_QUEUES:
                    yield group_id, key, _dead_letters_report(group, topic, partition.number)


def _registered(groups: Mapping[str, ShareGroup], image: Image) -> Iterator[_Report]:
    for group_id, group in groups.items():
        dead_letter_ids = dead_letter_topic_ids(group, image)
        for topic_id in sorted(dead_letter_ids.union(group.topics)):
            topic = image.topics.get(topic_id)
            if topic is None or group_id not in registered_queues(topic.configs):
                continue
            for partition in topic.partitions:
                key = topic_id, partition.number
                if topic_id in group.topics:
                    yield group_id, key, _jobs_report(group, key)
                if topic_id in dead_letter_ids:
                    yield group_id, key, _dead_letters_report(group, topic, partition.number)


def _jobs_report(group: ShareGroup, key: PartitionKey) -> pb.ReportFinishedRequest:
    state = group.partitions.get(key)
    if state is None:
        return pb.ReportFinishedRequest()
    return pb.ReportFinishedRequest(
        finished_offset=state.needed_offset(),
        offset=state.position.next_offset,
        last_epoch=state.last_epoch,
    )


def _dead_letters_report(
    group: ShareGroup, topic: TopicState, number: int
) -> pb.ReportFinishedRequest:
    offset = group.backlogs.of(topic.name, topic.topic_id).next_offsets.get(number, 0)
    return pb.ReportFinishedRequest(finished_offset=offset, offset=offset)
