"""Finds the queues that are blocked, or whose unfinished records are in danger, without I/O."""

import shlex
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted, format_size
from millstream.v1 import monitoring_service_pb2 as monitoring_pb
from millstream.v1 import queue_service_pb2 as pb
from millstream_metadata.image import TopicState
from millstream_metadata.topics.default_protection import FULL_DISK_SHARE, is_disk_full
from millstream_metadata.topics.queue_retention import QUEUES
from millstream_metadata.topics.topic_config import TopicSettings
from millstream_protocol.v1.usage_service_pb2 import GetBrokerUsageResponse
from millstream_server.cluster.health_rules import WARNING_SHARE, Finding, FindingCode, Severity
from millstream_server.runtime.text.code_spans import as_code

# How long a deletion is reported.
_DELETION_MS = 24 * 3_600_000
# The disk limit deletes from the largest topics, so much smaller ones are safe.
_LARGE_TOPIC_SHARE = 0.5
_FINDINGS_PER_CODE_MAX = 5
_SUBJECTS_MAX = 10
_MINUTE_MS = 60_000
_HIDDEN_PROBLEM = "cannot read records or write dead letters, or a limit holds its workers back"

#: Takes a group id and a topic.
MayName = Callable[[str, str], bool]


class TopicFacts(NamedTuple):
    """The facts about a topic that decide how long its records stay."""

    settings: TopicSettings
    #: With its partitions. Empty if no limit depends on the topic's size.
    usage: monitoring_pb.TopicUsage
    #: The brokers whose disk limit deletes from this topic, or soon will.
    limiting_broker_ids: Collection[int] = ()
    #: The queues in the topic's retention.queues.
    group_ids: Sequence[str] = ()
    #: The brokers of the topic whose disks will soon be too full for the default protection.
    filling_broker_ids: Collection[int] = ()


def brokers_near_limit(usage: Mapping[int, GetBrokerUsageResponse]) -> set[int]:
    """Return the brokers whose disk limit deletes records, or soon will."""
    return {
        node_id
        for node_id, response in usage.items()
        if 0 < response.disk.limit_bytes * WARNING_SHARE <= response.usage.log_bytes
    }


def filling_brokers(usage: Mapping[int, GetBrokerUsageResponse], topic: TopicState) -> set[int]:
    """Return the brokers of a topic on which its default protection has ended, or soon will."""
    hosts = {node_id for partition in topic.partitions for node_id in partition.replicas}
    disks = {node_id: usage[node_id].usage for node_id in hosts & usage.keys()}
    return {
        node_id
        for node_id, disk in disks.items()
        if is_disk_full(disk.disk_total_bytes, disk.disk_free_bytes, WARNING_SHARE)
    }


def limiting_brokers(
    log_topics: Iterable[monitoring_pb.TopicUsage],
    broker_ids: Collection[int],
    has_only_spans: Callable[[str], bool],
) -> dict[str, list[int]]:
    """Return, for each topic, the brokers on which it is among the first to be deleted from."""
    sizes: dict[int, Counter[str]] = {node_id: Counter() for node_id in sorted(broker_ids)}
    for topic in log_topics:
        for partition in topic.partitions:
            for replica in partition.replicas:
                if replica.node_id in sizes and replica.size_bytes:
                    sizes[replica.node_id][topic.name] += replica.size_bytes
    found: dict[str, list[int]] = {}
    for node_id, by_topic in sizes.items():
        large_bytes = _LARGE_TOPIC_SHARE * max(by_topic.values(), default=0)
        for name, size_bytes in by_topic.items():
            if size_bytes >= large_bytes or has_only_spans(name):
                found.setdefault(name, []).append(node_id)
    return found


def queue_findings(
    listing: pb.ListQueuesResponse,
    topics: Mapping[str, TopicFacts],
    may_name: MayName,
) -> list[Finding]:
    """Return advisory findings."""
    texts: dict[FindingCode, list[str]] = {}
    subjects: dict[FindingCode, list[str]] = {}
    for queue in listing.queues:
        for topic, grouped in groupby(queue.partitions, attrgetter("topic")):
            if topic in topics:
                names = QueueNames.of(queue.group_id, topic, may_name)
                for code, text in _check(list(grouped), topics[topic], queue.group_id, names):
                    texts.setdefault(code, []).append(f"{names.subject} {text}")
                    subjects.setdefault(code, []).append(names.subject)
    findings = [
        finding
        for code, found in texts.items()
        for finding in capped(code, Severity.WARNING, found, subjects[code])
    ]
    if listing.problems:
        text = f"some queues were not checked: {listing.problems[0]}"
        findings.append(Finding(FindingCode.QUEUES_NOT_CHECKED, Severity.OK, text, advisory=True))
    return findings


def capped(
    code: FindingCode, severity: Severity, texts: Sequence[str], subjects: Sequence[str] = ()
) -> list[Finding]:
    """Return advisory findings for the first texts. The last finding counts the other texts, and
    names their ``subjects``, which are in the order of the texts."""
    shown = list(texts[:_FINDINGS_PER_CODE_MAX])
    if more := len(texts) - len(shown):
        others = list(dict.fromkeys(subjects[len(shown) :]))
        if len(others) > _SUBJECTS_MAX:
            others[_SUBJECTS_MAX:] = ["..."]
        names = f": {', '.join(others)}" if others else ""
        shown[-1] += f" (and {counted(more, 'similar case')}{names})"
    return [Finding(code, severity, text, advisory=True) for text in shown]


class QueueNames(NamedTuple):
    """A queue and one of its topics, or placeholders if the caller may not see them."""

    group_id: str = "QUEUE"
    topic: str = "TOPIC"
    is_named: bool = False

    @classmethod
    def of(cls, group_id: str, topic: str, may_name: MayName) -> "QueueNames":
        """Return the names that the caller may see."""
        return cls(group_id, topic, is_named=True) if may_name(group_id, topic) else cls()

    @property
    def subject(self) -> str:
        """The subject of a finding."""
        if not self.is_named:
            return "a queue"
        return f"queue {as_code(self.group_id)} on {as_code(self.topic)}"

    @property
    def describe(self) -> str:
        """The command that describes the queue."""
        return f"`millstream queue describe {shlex.quote(self.group_id)}`"

    def alter(self, assignment: str) -> str:
        """Return the command that changes a setting of the topic."""
        return f"`millstream topic alter-config {self.topic} --set {shlex.quote(assignment)}`"

    def protect(self, setting: str, group_ids: Sequence[str]) -> str:
        """Return the command that adds the queue to the ones that a setting names."""
        others = group_ids if self.is_named else ()
        return self.alter(f"{setting}={','.join([*others, self.group_id])}")


def _check(
    partitions: Sequence[pb.QueuePartition], topic: TopicFacts, group_id: str, names: QueueNames
) -> Iterator[tuple[FindingCode, str]]:
    if problem := next((one.problem for one in partitions if one.problem), ""):
        failure = problem if names.is_named else _HIDDEN_PROBLEM
        yield FindingCode.QUEUE_BLOCKED, f"{failure}; {names.describe} shows the partition"
    if lost := [one for one in partitions if one.expired and one.expired_age_ms < _DELETION_MS]:
        records = counted(sum(one.expired for one in lost), "unfinished record")
        age_ms = min(one.expired_age_ms for one in lost)
        ago = format_duration(age_ms) if age_ms >= _MINUTE_MS else "less than a minute"
        yield (
            FindingCode.QUEUE_RECORDS_DELETED,
            f"has lost {records} to retention or a trim, most recently {ago} ago: send them "
            "again, and add workers or raise the retention; this warning lasts for a day",
        )
    is_named = group_id in topic.settings.protecting_queues
    if not is_named and (danger := next(_dangers(partitions, topic, group_id, names), "")):
        yield FindingCode.QUEUE_NEAR_RETENTION, danger
    limit_ms = topic.settings.age_limit_ms(group_id)
    delay_ms = max(one.last_delay_ms for one in partitions)
    if limit_ms is not None and delay_ms > limit_ms:
        yield (
            FindingCode.QUEUE_DELAY_EXCEEDS_RETENTION,
            f"has a record that is delayed for {format_duration(delay_ms)}, but retention deletes "
            f"it after {format_duration(limit_ms)}: run "
            f"{names.protect(QUEUES, topic.group_ids)}",
        )
    if topic.settings.cleanup_compact:
        yield (
            FindingCode.QUEUE_TOPIC_COMPACTED,
            "can lose an unfinished record to compaction, if a newer one has the same key: "
            f"if every record is a job, run {names.alter('cleanup.policy=delete')}",
        )


def _dangers(
    partitions: Sequence[pb.QueuePartition], topic: TopicFacts, group_id: str, names: QueueNames
) -> Iterator[str]:
    """Describe each limit that is about to delete unfinished records."""
    limit_ms, limit_bytes = topic.settings.retention_limits
    workers = f"check its workers with {names.describe}"
    age_ms = max(one.oldest_age_ms for one in partitions)
    if limit_ms is not None and age_ms > limit_ms * WARNING_SHARE:
        subject = f"has an unfinished record that is {format_duration(age_ms)} old"
        remedy = f"{workers}, or run {names.protect(QUEUES, topic.group_ids)}"
        if group_id not in topic.settings.default_protecting_queues:
            limit = format_duration(limit_ms)
            yield f"{subject}, and retention deletes records after {limit}: {remedy}"
        elif topic.filling_broker_ids:
            end = protection_end(limit_ms, topic.filling_broker_ids)
            yield f"{subject}, and {end}: free up disk space, {remedy}"
    for one, log in with_logs(partitions, topic.usage):
        # The oldest unfinished record is deleted once the newer records fill the limit.
        offsets = _offsets_from(log, one.start_offset)
        size_bytes = bytes_from(log, one.start_offset)
        if limit_bytes is not None and size_bytes > limit_bytes * WARNING_SHARE:
            yield (
                f"is about {format_size(size_bytes)} behind in partition {one.partition}, and "
                f"retention keeps {format_size(limit_bytes)}: {workers}, or run "
                f"{names.alter('retention.bytes=LARGER')}"
            )
        hosts = {replica.node_id for replica in log.replicas} & set(topic.limiting_broker_ids)
        if hosts and offsets > (log.high_watermark - log.log_start_offset) * WARNING_SHARE:
            yield (
                f"has not finished the oldest records of partition {one.partition}, which the disk "
                f"limit of broker {min(hosts)} deletes next: {workers}, or raise the limit"
            )


def protection_end(limit_ms: int, broker_ids: Collection[int]) -> str:
    """Describe when the default protection ends on these brokers."""
    return (
        f"the default retention of {format_duration(limit_ms)} applies once the disk of "
        f"broker {min(broker_ids)} is {FULL_DISK_SHARE:.0%} full"
    )


def with_logs(
    partitions: Iterable[pb.QueuePartition], usage: monitoring_pb.TopicUsage
) -> Iterator[tuple[pb.QueuePartition, monitoring_pb.PartitionUsage]]:
    """Yield the partitions with unfinished records whose leaders have reported their logs."""
    logs = {log.partition: log for log in usage.partitions if log.HasField("high_watermark")}
    return ((one, logs[one.partition]) for one in partitions if one.depth and one.partition in logs)


def bytes_from(log: monitoring_pb.PartitionUsage, offset: int) -> int:
    """Estimate the size of the records from an offset on."""
    return round(_offsets_from(log, offset) * _bytes_per_offset(log))


def _offsets_from(log: monitoring_pb.PartitionUsage, offset: int) -> int:
    return max(0, log.high_watermark - max(offset, log.log_start_offset))


def _bytes_per_offset(log: monitoring_pb.PartitionUsage) -> float:
    local_bytes = max(replica.size_bytes for replica in log.replicas)
    local_offsets = log.high_watermark - max(log.log_start_offset, log.local_start_offset)
    return (local_bytes + log.archive.size_bytes) / max(1, local_offsets + log.archive.record_count)
