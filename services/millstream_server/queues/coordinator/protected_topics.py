"""Serves the topics whose settings name a queue, so that retention keeps its unfinished records.

The coordinator *adopts* such a topic: it creates the queue and its positions without a worker. It
then keeps reporting the finished offsets to the leaders. A lost report only delays a deletion.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress

from millstream_metadata.image import Image, TopicState
from millstream_metadata.topics.queue_retention import DEAD_LETTER_QUEUES, QUEUES, group_ids
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import queue_log_service_pb2 as pb
from millstream_server.queues.coordinator.logs import QueueLogs
from millstream_server.queues.coordinator.runtime import QueueRuntime
from millstream_server.queues.state.group import PartitionKey, ShareGroup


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
    shard is being served."""
    runtime.groups()
    for group_id, topic in named_queues(image, QUEUES):
        if image.shard_of_group(group_id) != runtime.lease.shard:
            continue
        try:
            group = runtime.core.ensure_group(group_id)
        except ServiceError:  # The health check reports a queue that is missing.
            continue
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
    for setting, report_of in ((QUEUES, _jobs_report), (DEAD_LETTER_QUEUES, _dead_letters_report)):
        for group_id, topic in named_queues(image, setting):
            for partition in topic.partitions if group_id in groups else ():
                report = report_of(groups[group_id], topic, partition.number)
                # A queue that reads its own dead letters needs the lower of its two offsets.
                key = group_id, (topic.topic_id, partition.number)
                if key not in reports or report.finished_offset < reports[key].finished_offset:
                    reports[key] = report
    if not reports:
        return
    await runtime.stored()  # Otherwise the next coordinator could still need the records.

    async def send(group_id: str, key: PartitionKey, report: pb.ReportFinishedRequest) -> None:
        report.group_id = group_id
        report.topic_id, report.partition = key
        with suppress(ServiceError):
            await logs.report_finished(report)

    await asyncio.gather(*(send(*subject, report) for subject, report in reports.items()))


def _jobs_report(group: ShareGroup, topic: TopicState, number: int) -> pb.ReportFinishedRequest:
    state = group.partitions.get((topic.topic_id, number))
    if state is None:
        return pb.ReportFinishedRequest()
    position = state.position
    return pb.ReportFinishedRequest(
        finished_offset=state.start_offset(),
        offset=position.next_offset,
        last_epoch=position.last_epoch if position.HasField("last_epoch") else None,
    )


def _dead_letters_report(
    group: ShareGroup, topic: TopicState, number: int
) -> pb.ReportFinishedRequest:
    offset = group.backlogs.of(topic.name, topic.topic_id).next_offsets.get(number, 0)
    return pb.ReportFinishedRequest(finished_offset=offset, offset=offset)
