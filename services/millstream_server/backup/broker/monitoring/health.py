"""The status and the health rules of backups, restores and erasures, without I/O."""

from collections.abc import Callable, Collection, Iterator
from operator import attrgetter
from typing import NamedTuple

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted
from millstream.v1 import monitoring_service_pb2 as pb
from millstream_metadata.backups import unreported_brokers
from millstream_metadata.clock.timeline import Timeline
from millstream_metadata.image import Image
from millstream_protocol.v1.usage_service_pb2 import BackupReport
from millstream_server.backup.blockages import is_lost_point_problem, needs_operator
from millstream_server.cluster.health_rules import (
    Finding,
    FindingCode,
    Severity,
    examples,
    nodes_are,
)

# One round may fail without a warning. With the default interval, this is five minutes.
_OVERDUE_INTERVALS = 2.5
_OVERDUE_MS_MIN = 60_000
_SLOW_ERASURE_MS = 600_000
_HIDDEN_CAUSE = "the brokers' logs have the cause"


class BackupFacts(NamedTuple):
    """What one broker knows about the backups. Times are by the wall clock."""

    image: Image
    now: Timeline
    archive_url: str = ""
    interval_ms: int = 0
    #: None unless the continuous backup is on.
    expected_since_ms: int | None = None
    reports: Collection[BackupReport] = ()
    #: True if the archive's bucket has old versions from an otherwise finished erasure.
    keeps_old_versions: bool = False
    #: The setting backup.overdue.ms.
    overdue_ms: int = 0

    @property
    def at_risk_ms(self) -> int | None:
        """The age of the newest complete backup of either kind, or None if there is none."""
        return max(0, self.now.age_ms(self.newest_ms)) if self.newest_ms else None

    @property
    def newest_ms(self) -> int:
        """The time of the newest complete backup of either kind, or 0."""
        separate = (known.cut_ms for known in self.image.backups.destinations.values())
        is_lost = any(is_lost_point_problem(report.error) for report in self.reports)
        return max((0 if is_lost else self._complete_ms, *separate), key=self.now.corrected)

    @property
    def is_overdue(self) -> bool:
        """True if the continuous backup has missed more than one round."""
        if self.expected_since_ms is None:
            return False
        age_ms = self.now.age_ms(self._complete_ms or self.expected_since_ms)
        return age_ms > max(_OVERDUE_MS_MIN, _OVERDUE_INTERVALS * self.interval_ms)

    @property
    def _complete_ms(self) -> int:
        return commit.complete_ms if (commit := self.image.backups.commit) else 0

    def problem(self, may_name: Callable[[str], bool]) -> str:
        """Return why the last round failed or was incomplete, or an empty string."""
        error = max((report.error for report in self.reports), default="")
        is_hidden = any(name in error and not may_name(name) for name in self.image.topic_ids)
        return _HIDDEN_CAUSE if is_hidden else error


def backups_response(
    facts: BackupFacts, may_name: Callable[[str], bool]
) -> pb.DescribeBackupsResponse:
    """Describe the backups, naming only the topics that the caller may see."""
    state = facts.image.backups
    deleted = (topic for report in facts.reports for topic in report.deleted_topics)
    response = pb.DescribeBackupsResponse(
        at_risk_ms=facts.at_risk_ms,
        interval_ms=0 if facts.expected_since_ms is None else facts.interval_ms,
        is_overdue=facts.is_overdue,
        problem=facts.problem(may_name),
        deleted_topics=[topic for topic in deleted if may_name(topic.name)],
    )
    if state.commit:
        response.backups.add(
            url=facts.archive_url,
            is_continuous=True,
            time_ms=state.commit.cut_ms,
            size_bytes=state.commit.size_bytes,
            has_erased_records=not all(each.is_backup_clean for each in state.erasures.values()),
        )
    for known in sorted(state.destinations.values(), key=attrgetter("cut_ms"), reverse=True):
        is_behind = known.erasure < state.last_erasure
        response.backups.add(url=known.url, time_ms=known.cut_ms, has_erased_records=is_behind)
    return response


def backup_findings(facts: BackupFacts, may_name: Callable[[str], bool]) -> list[Finding]:
    """Return the findings. Only a critical one makes scripts wait."""
    findings = [
        *_check_backup(facts, may_name),
        *_check_import(facts),
        *_check_restores(facts.image, may_name),
        *_check_destinations(facts.image),
        *_check_erasures(facts),
    ]
    return [found._replace(advisory=found.severity < Severity.CRITICAL) for found in findings]


def restore_errors(image: Image) -> dict[tuple[str, int], str]:
    """Return why restores make no progress, by topic and partition."""
    return {
        (topic.name, number): report.error
        for (topic_id, number), source in image.backups.sources.items()
        if (topic := image.topics.get(topic_id))
        for report in source.reports
        if report.error and report.node_id in topic.partitions[number].replicas
    }


def _check_backup(facts: BackupFacts, may_name: Callable[[str], bool]) -> Iterator[Finding]:
    records = "all records"
    if facts.at_risk_ms is not None:
        records = f"the records of the last {format_duration(facts.at_risk_ms)}"
    if facts.is_overdue:
        cause = facts.problem(may_name) or "a round is still copying records to the archive"
        text = f"the continuous backup is overdue, and {records} are at risk: {cause}"
        yield Finding(FindingCode.BACKUP_OVERDUE, Severity.WARNING, text)
    elif any(needs_operator(report.error) for report in facts.reports):
        cause = facts.problem(may_name)
        text = f"the continuous backup is blocked, and {records} are at risk: {cause}"
        yield Finding(FindingCode.BACKUP_BLOCKED, Severity.WARNING, text)
    elif facts.overdue_ms and (facts.at_risk_ms is None or facts.at_risk_ms > facts.overdue_ms):
        text = (
            f"the backup is overdue, and {records} are at risk: check the job that runs "
            "`millstream backup`, such as the unit millstream-backup.service"
        )
        yield Finding(FindingCode.BACKUP_OVERDUE, Severity.WARNING, text)
    if any(report.cleanup_fails for report in facts.reports):
        text = (
            "unused objects of the continuous backup cannot be deleted: check the brokers' logs, "
            "and their permission to list and delete objects"
        )
        yield Finding(FindingCode.BACKUP_CLEANUP_FAILING, Severity.WARNING, text)


def _check_import(facts: BackupFacts) -> Iterator[Finding]:
    state = facts.image.backups
    problem = max((report.import_problem for report in facts.reports), default="")
    if problem and (state.origin is None or state.is_importing):  # Reports may be out of date.
        yield Finding(FindingCode.NOT_RESTORED, Severity.CRITICAL, problem)


def _check_restores(image: Image, may_name: Callable[[str], bool]) -> Iterator[Finding]:
    if errors := restore_errors(image):
        visible = sorted(key for key in errors if may_name(key[0]))
        names = examples((f"{topic}:{number}" for topic, number in visible), len(errors))
        cause = errors[visible[0]] if visible else _HIDDEN_CAUSE
        text = f"the restore of {counted(len(errors), 'partition')}{names} is blocked: {cause}"
        yield Finding(FindingCode.RESTORE_FAILING, Severity.CRITICAL, text)
    elif count := len(image.backups.sources):
        text = (
            f"the history of {counted(count, 'partition')} is still being copied from a backup: "
            "keep that backup, and see `millstream restore status`"
        )
        yield Finding(FindingCode.RESTORE_IN_PROGRESS, Severity.OK, text)


def _check_destinations(image: Image) -> Iterator[Finding]:
    if names := sorted(name for name, known in image.catalog.destinations.items() if not known.url):
        text = (
            f"alerts cannot notify {', '.join(names)}, because backups omit the URLs of "
            "destinations: enter each again with `millstream alert destination create NAME "
            "--replace`"
        )
        yield Finding(FindingCode.DESTINATION_URL_MISSING, Severity.WARNING, text)


def _check_erasures(facts: BackupFacts) -> Iterator[Finding]:
    if facts.keeps_old_versions:
        text = (
            "an erasure is incomplete, because the archive's bucket keeps old versions of objects: "
            "`millstream erase status` explains how to delete them"
        )
        yield Finding(FindingCode.ERASURE_PENDING, Severity.WARNING, text)
    pending = facts.image.backups.pending_erasures()
    if not pending:
        return
    oldest = pending[0]
    age_ms = max(0, facts.now.age_ms(oldest.created_ms))
    node_ids = tuple(unreported_brokers(oldest, facts.image.nodes))
    unfinished = nodes_are(node_ids, "broker") if node_ids else "the continuous backup is"
    text = (
        f"erasure {oldest.number} has been pending for {format_duration(age_ms)}, and "
        f"{unfinished} not finished: see `millstream erase status`"
    )
    severity = Severity.WARNING if age_ms > _SLOW_ERASURE_MS else Severity.OK
    yield Finding(FindingCode.ERASURE_PENDING, severity, text, node_ids)
