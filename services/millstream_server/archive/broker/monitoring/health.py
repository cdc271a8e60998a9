"""The health rules for the archive, without I/O.

The warnings are advisory, so that the rolling restart that corrects a setting can finish.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from operator import attrgetter
from typing import NamedTuple

from millstream.shared.units.formats import format_duration, format_timestamp
from millstream.shared.wording import counted, format_size
from millstream_metadata.image import Image
from millstream_metadata.topics.tiering import REMOTE_STORAGE_ENABLE, lacks_default_tiering
from millstream_protocol.v1.usage_service_pb2 import ArchiveFault, ArchiveReport
from millstream_server.archive.broker.monitoring.progress import COPY_ADVICE, SHARED_DISK_ADVICE
from millstream_server.archive.broker.monitoring.usage import has_tiered_topics, resume_advice
from millstream_server.cluster.health_rules import (
    Finding,
    FindingCode,
    Severity,
    examples,
    nodes_are,
)


class _AffectedPartitions(NamedTuple):
    """The partitions that have one kind of fault."""

    #: A text such as ``2 partitions (logs:0, logs:1)``.
    text: str
    faults: list[ArchiveFault]
    #: The topic and the fault of the first partition that the caller may see.
    topic: str = "TOPIC"
    first: ArchiveFault = ArchiveFault(reason="the brokers' logs have the cause")


def archive_findings(
    image: Image,
    reports: Mapping[int, ArchiveReport],
    may_name: Callable[[str], bool],
    is_log_topic: Callable[[str], bool],
) -> list[Finding]:
    """Return the problems of brokers, and then those of partitions. ``reports`` has an entry for
    each broker that responded, which is empty if the broker has no archive."""
    findings = [
        *_check_settings(image, reports),
        *_check_access(reports),
        *_check_partitions(image, list(reports.values()), may_name),
        *_check_log_topics(image, may_name, is_log_topic),
    ]
    return [finding._replace(advisory=finding.severity is Severity.WARNING) for finding in findings]


def _check_settings(image: Image, reports: Mapping[int, ArchiveReport]) -> Iterator[Finding]:
    ids_by_url = _ids_by(reports, lambda report: report.url.rstrip("/"))
    lacking_ids = ids_by_url.pop("", ())
    if lacking_ids and (ids_by_url or has_tiered_topics(image)):
        text = (
            f"{nodes_are(lacking_ids, 'broker')} running without archive.url, and can neither "
            "upload nor read archived records: set it to "
            f"{next(iter(ids_by_url), 'its former value')}, and restart"
        )
        yield Finding(FindingCode.ARCHIVE_NOT_CONFIGURED, Severity.WARNING, text, lacking_ids)
    if len(ids_by_url) > 1:
        # A copy of the archive has the same marker, so the brokers' own checks would accept it.
        uses = (f"{nodes_are(ids, 'broker')} using {url}" for url, ids in ids_by_url.items())
        text = f"{', and '.join(uses)}: give all brokers the same archive.url"
        yield Finding(FindingCode.ARCHIVE_MISMATCH, Severity.WARNING, text)
    node_ids = tuple(node_id for node_id in sorted(reports) if reports[node_id].escapes_disk_limit)
    if node_ids:
        text = (
            f"{nodes_are(node_ids, 'broker')} keeping the data and the archive on the same disk, "
            f"which can fill up, because the disk limit excludes the archive: {SHARED_DISK_ADVICE}"
        )
        yield Finding(FindingCode.ARCHIVE_ON_DATA_DISK, Severity.WARNING, text, node_ids)


def _check_access(reports: Mapping[int, ArchiveReport]) -> Iterator[Finding]:
    for problem, node_ids in _ids_by(reports, lambda report: report.problem).items():
        if problem:
            text = f"{nodes_are(node_ids, 'broker')} unable to use the archive: {problem}"
            yield Finding(FindingCode.ARCHIVE_UNUSABLE, Severity.WARNING, text, node_ids)
    if address := max((report.copy_address for report in reports.values()), default=""):
        text = (
            "deletions from the archive are suspended, because a cluster with a broker at "
            f"{address} also uses it, and one cluster is a copy of the other: {COPY_ADVICE}"
        )
        yield Finding(FindingCode.ARCHIVE_SHARED, Severity.WARNING, text)
    cold_urls = [report.url for report in reports.values() if report.has_cold_objects]
    if cold_urls:
        text = (
            f"objects in {cold_urls[0]} are in a cold storage class, so their records can be "
            "neither read nor restored: move them back to a class that needs no restore before "
            "reading, and correct the lifecycle rule that moved them"
        )
        yield Finding(FindingCode.ARCHIVE_OBJECT_COLD, Severity.WARNING, text)
    failing = (node_id for node_id, report in sorted(reports.items()) if report.cleanup_fails)
    if node_ids := tuple(node_id for node_id in failing if not reports[node_id].problem):
        text = (
            f"{nodes_are(node_ids, 'broker')} unable to remove deleted topics from the archive: "
            "check the broker's log, and its permission to list and delete objects"
        )
        yield Finding(FindingCode.ARCHIVE_CLEANUP_FAILING, Severity.WARNING, text, node_ids)


def _check_partitions(
    image: Image, reports: list[ArchiveReport], may_name: Callable[[str], bool]
) -> Iterator[Finding]:
    if found := _affected(image, (report.unreadable for report in reports), may_name):
        lost = found.first
        text = (
            f"archived records of {found.text} are lost: {lost.reason}; restore the object, or "
            "delete its records and all older ones with `millstream topic trim "
            f"{found.topic} -p {lost.partition} -o {lost.end_offset or 'OFFSET'}`"
            f"{_backup_advice(image, found.topic)}"
        )
        yield Finding(FindingCode.ARCHIVE_OBJECT_LOST, Severity.CRITICAL, text)
    if found := _affected(image, (report.stopped for report in reports), may_name):
        advice = resume_advice(found.topic)
        text = f"uploads of {found.text} have stopped: {found.first.reason}; {advice}"
        yield Finding(FindingCode.ARCHIVE_STOPPED, Severity.WARNING, text)
    failed_checks = (report.failed_checks for report in reports if not report.problem)
    if found := _affected(image, failed_checks, may_name):
        text = f"old segments of {found.text} stay on the brokers' disks: {found.first.reason}"
        yield Finding(FindingCode.ARCHIVE_CHECK_FAILING, Severity.WARNING, text)
    yield from _check_backlog(image, reports, may_name)


def _backup_advice(image: Image, topic: str) -> str:
    """Name the backups to try before a trim. The continuous one keeps its own copy of the records
    if the object was already lost when the backup first saw it."""
    restore = f"millstream restore --topic {topic} --as NAME"
    finished = [known for known in image.backups.destinations.values() if known.cut_ms]
    advice = []
    if finished:
        newest = max(finished, key=attrgetter("cut_ms"))
        advice.append(
            f"the separate backup of {format_timestamp(newest.cut_ms)} may have the records "
            f"(`{restore} --from {newest.url}`)"
        )
    if image.backups.commit:
        advice.append(f"the continuous backup may have its own copy (`{restore}`)")
    return f"; before you trim, note that {', and that '.join(advice)}" if advice else ""


def _check_log_topics(
    image: Image, may_name: Callable[[str], bool], is_log_topic: Callable[[str], bool]
) -> Iterator[Finding]:
    """Only the log topics that are created after the archive use it by default."""
    if not image.archive.archive_id:
        return
    skipped = sorted(
        topic.name
        for topic in image.topics.values()
        if not topic.internal and lacks_default_tiering(topic.configs) and is_log_topic(topic.name)
    )
    if not skipped:
        return
    visible = list(filter(may_name, skipped))
    command = f"millstream topic alter-config {next(iter(visible), 'TOPIC')}"
    text = (
        f"the archive is not used by {counted(len(skipped), 'log topic')}"
        f"{examples(visible, len(skipped))}: run `{command} -s {REMOTE_STORAGE_ENABLE}=true`"
        f"{' and likewise for the others' if len(skipped) > 1 else ''}, or set it to false for a "
        "topic that should not be archived"
    )
    yield Finding(FindingCode.ARCHIVE_SKIPS_TOPICS, Severity.WARNING, text)


def _check_backlog(
    image: Image, reports: list[ArchiveReport], may_name: Callable[[str], bool]
) -> Iterator[Finding]:
    """An unusable archive has its own finding, which gives the cause."""
    pending = [fault for report in reports for fault in report.behind if fault.backlog_bytes]
    unexplained = [fault for report in reports if not report.problem for fault in report.behind]
    texts = []
    if found := _affected(image, [pending], may_name):
        size = format_size(sum(fault.backlog_bytes for fault in found.faults))
        age = format_duration(max(fault.lag_ms for fault in found.faults))
        reason = "uploads continue once the archive is usable"
        if any(fault.backlog_bytes for fault in unexplained):
            reason = found.first.reason
        texts.append(f"the archive's backlog for {found.text} is {size}, and {age} old: {reason}")
    idle = [fault for fault in unexplained if not fault.backlog_bytes]
    if found := _affected(image, [idle], may_name):
        texts.append(f"the archive cannot be updated for {found.text}: {found.first.reason}")
    if texts:
        yield Finding(FindingCode.ARCHIVE_BACKLOG, Severity.WARNING, "; ".join(texts))


def _affected(
    image: Image, by_broker: Iterable[Iterable[ArchiveFault]], may_name: Callable[[str], bool]
) -> _AffectedPartitions | None:
    """Several brokers may report the same partition."""
    faults = {
        (image.topics[fault.topic_id].name, fault.partition): fault
        for reported in by_broker
        for fault in reported
        if fault.topic_id in image.topics
    }
    if not faults:
        return None
    visible = sorted((topic, number) for topic, number in faults if may_name(topic))
    names = examples((f"{topic}:{number}" for topic, number in visible), len(faults))
    found = _AffectedPartitions(counted(len(faults), "partition") + names, list(faults.values()))
    if not visible:
        return found
    topic, number = visible[0]
    return found._replace(topic=topic, first=faults[topic, number])


def _ids_by(
    reports: Mapping[int, ArchiveReport], key: Callable[[ArchiveReport], str]
) -> dict[str, tuple[int, ...]]:
    groups: dict[str, tuple[int, ...]] = {}
    for node_id, report in sorted(reports.items()):
        groups[key(report)] = (*groups.get(key(report), ()), node_id)
    return groups
