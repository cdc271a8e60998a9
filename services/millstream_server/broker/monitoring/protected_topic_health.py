"""Checks the topics that keep their unfinished jobs, and those that should, without I/O."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from millstream.record.queue_headers import DEAD_LETTER_SUFFIX
from millstream.shared.units.formats import format_duration
from millstream.shared.wording import format_size
from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import Image
from millstream_metadata.metadata_version import QUEUE_REGISTRATION_VERSION
from millstream_metadata.topics import topic_config
from millstream_metadata.topics.default_protection import is_retention_chosen
from millstream_metadata.topics.queue_retention import (
    DEAD_LETTER_QUEUES,
    QUEUES,
    group_ids,
    protecting_queues,
)
from millstream_server.broker.monitoring.queue_health import (
    MayName,
    QueueNames,
    TopicFacts,
    bytes_from,
    capped,
    with_logs,
)
from millstream_server.cluster.health_rules import Finding, FindingCode, Severity
from millstream_server.runtime.text.code_spans import as_code

# A warning begins when unfinished jobs retain this part of a broker's space.
_RETAINED_SHARE = 0.1
# Every Celery application has this topic beside the topics ``NAMESPACE.QUEUE`` of its tasks.
_CELERY_SUFFIX = "-bindings"
_CELERY_TOPIC = re.compile(r"(?P<namespace>[^.]+?)(-priority\d+)?\.")


class _Protection(NamedTuple):
    """A setting of a topic, and a queue that it should name."""

    topic: str
    group_id: str
    setting: str


class _OldestJob(NamedTuple):
    """The oldest unfinished job of a partition, which keeps all later records too."""

    names: QueueNames
    partition: pb.QueuePartition
    retained_bytes: int
    broker_ids: list[int]
    is_beyond_retention: bool

    def __str__(self) -> str:
        partition = self.partition
        return (
            f"{self.names.subject} has not finished the job at offset {partition.start_offset} of "
            f"partition {partition.partition}, which is {format_duration(partition.oldest_age_ms)} "
            f"old and retains about {format_size(self.retained_bytes)}"
        )


def retained_findings(
    listing: pb.ListQueuesResponse,
    topics: Mapping[str, TopicFacts],
    space_bytes: Mapping[int, int],
    may_name: MayName,
) -> list[Finding]:
    """Name the jobs that keep records from being deleted. ``space_bytes`` has the disk limit of
    each broker, or else the size of its disk."""
    jobs = sorted(_oldest_jobs(listing, topics, may_name), key=attrgetter("retained_bytes"))[::-1]
    totals = Counter[int]()
    for job in jobs:
        totals.update(dict.fromkeys(job.broker_ids, job.retained_bytes))
    crowded = {
        node_id
        for node_id, size_bytes in totals.items()
        if 0 < _RETAINED_SHARE * space_bytes.get(node_id, 0) <= size_bytes
    }
    warnings = []
    notes = []
    for job in jobs:
        if hosts := crowded.intersection(job.broker_ids):
            node_id = min(hosts)
            warnings.append(
                f"{job}; unfinished jobs retain {totals[node_id] / space_bytes[node_id]:.0%} of "
                f"the space of broker {node_id}, which the logs cannot use: check the workers "
                f"with {job.names.describe}, or send long delays to a topic of their own"
            )
        elif job.is_beyond_retention:
            notes.append(f"{job}, although it is older than the topic's retention")
    code = FindingCode.QUEUE_RETAINS_RECORDS
    return capped(code, Severity.WARNING, warnings) + capped(code, Severity.OK, notes)


def _oldest_jobs(
    listing: pb.ListQueuesResponse, topics: Mapping[str, TopicFacts], may_name: MayName
) -> Iterator[_OldestJob]:
    for queue in listing.queues:
        for name, partitions in groupby(queue.partitions, attrgetter("topic")):
            topic = topics.get(name)
            if topic is None or not topic.settings.is_protected_by(queue.group_id):
                continue
            limit_ms, _ = topic.settings.retention_limits
            for partition, log in with_logs(partitions, topic.usage):
                yield _OldestJob(
                    QueueNames.of(queue.group_id, name, may_name),
                    partition,
                    bytes_from(log, partition.start_offset),
                    [replica.node_id for replica in log.replicas],
                    limit_ms is not None and partition.oldest_age_ms > limit_ms,
                )


def missing_queue_findings(
    image: Image, listing: pb.ListQueuesResponse, may_name: MayName
) -> list[Finding]:
    """Name the topics that wait for a queue that does not exist, and therefore only grow."""
    if listing.problems or not image.queue_shards or image.backups.is_importing:
        return []
    existing = {queue.group_id for queue in listing.queues}
    texts = []
    for name, topic_id in sorted(image.topic_ids.items()):
        for group_id in sorted(protecting_queues(image.topics[topic_id].configs) - existing):
            names = QueueNames.of(group_id, name, may_name)
            texts.append(
                f"retention deletes nothing from {as_code(names.topic)}, because its settings name "
                f"the queue {as_code(names.group_id)}, which does not exist or is a consumer "
                f"group: remove it from {QUEUES} and {DEAD_LETTER_QUEUES}"
            )
    return capped(FindingCode.QUEUE_MISSING, Severity.WARNING, texts)


def unprotected_findings(
    image: Image, listing: pb.ListQueuesResponse, defaults: Mapping[str, str], may_name: MayName
) -> list[Finding]:
    """Name the topics that need one of the settings, because no default protection applies."""
    texts = []
    wanted = {*_celery_topics(image), *_dead_letter_topics(image, listing)}
    for name, group_id, setting in sorted(wanted):
        if (topic := image.topic(name)) is None:
            continue
        named = group_ids(topic.configs, setting)
        settings = topic_config.settings(topic.configs, defaults)
        limit_ms, limit_bytes = settings.retention_limits
        if setting == QUEUES:  # Tasks may arrive long before a worker registers the queue.
            is_kept = group_id in settings.default_protecting_queues
        else:  # The first dead letter registers the queue.
            can_register = image.metadata_version >= QUEUE_REGISTRATION_VERSION
            is_kept = can_register and not is_retention_chosen(topic.configs, defaults)
        if group_id in named or ((limit_ms is None or is_kept) and limit_bytes is None):
            continue
        names = QueueNames.of(group_id, name, may_name)
        records = "unfinished tasks" if setting == QUEUES else "waiting dead letters"
        command = names.protect(setting, named)
        texts.append(f"retention can delete {records} from {as_code(names.topic)}: run {command}")
    return capped(FindingCode.QUEUE_TOPIC_UNPROTECTED, Severity.OK, texts)


def _celery_topics(image: Image) -> Iterator[_Protection]:
    """Yield the topics of Celery's tasks and dead letters, even if no worker reads them."""
    for name in image.topic_ids:
        match = _CELERY_TOPIC.match(name)
        if match and match["namespace"] + _CELERY_SUFFIX in image.topic_ids:
            setting = DEAD_LETTER_QUEUES if name.endswith(DEAD_LETTER_SUFFIX) else QUEUES
            yield _Protection(name, match["namespace"], setting)


def _dead_letter_topics(image: Image, listing: pb.ListQueuesResponse) -> Iterator[_Protection]:
    """Yield the topics with waiting dead letters, and the dead-letter topics of protected jobs,
    which may be older than that protection."""
    for queue in listing.queues:
        for backlog in queue.dead_letter_backlogs:
            if backlog.waiting:
                yield _Protection(backlog.topic, queue.group_id, DEAD_LETTER_QUEUES)
        for source, name in queue.dead_letter_topics.items():
            topic = image.topic(source)
            if topic is not None and queue.group_id in group_ids(topic.configs, QUEUES):
                yield _Protection(name, queue.group_id, DEAD_LETTER_QUEUES)
