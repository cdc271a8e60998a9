"""Describes this broker's use of the archive, for the broker that collects the reports."""

from typing import TYPE_CHECKING

from millstream.shared.units.formats import format_duration
from millstream.v1 import monitoring_service_pb2 as public
from millstream_protocol.v1.usage_service_pb2 import ArchiveReport
from millstream_server.archive.broker.monitoring.progress import ArchiveProgress
from millstream_server.archive.broker.monitoring.usage import resume_advice
from millstream_server.broker.features.archive import ArchiveStatus

if TYPE_CHECKING:
    from millstream_server.archive.broker.reading.lost_objects import LostObject
    from millstream_server.archive.broker.reading.reads import ArchivedReads
    from millstream_server.archive.marker.binding import ArchiveBinding

# A burst may delay uploads for this long without a warning.
_OVERDUE_MS_MAX = 300_000


def upload_state(status: ArchiveStatus) -> tuple["public.ArchiveState.ValueType", str]:
    """Return the state of a led partition's uploads, and the cause of any problem."""
    if status.conflict:
        return public.ARCHIVE_STATE_STOPPED, status.conflict
    if status.error:
        return public.ARCHIVE_STATE_BEHIND, status.error
    if status.is_paused:
        return public.ARCHIVE_STATE_PAUSED, ""
    if status.overdue_ms > _OVERDUE_MS_MAX:
        return public.ARCHIVE_STATE_BEHIND, (
            f"an upload has been due for over {format_duration(_OVERDUE_MS_MAX)}, so check the "
            "bandwidth to the archive"
        )
    return public.ARCHIVE_STATE_ACTIVE, ""


def describe_uploads(topic: str, status: ArchiveStatus) -> public.ArchiveUsage:
    """Return the part of a partition's usage that only its leader knows."""
    state, problem = upload_state(status)
    if status.conflict:
        problem = f"uploads have stopped: {problem}; {resume_advice(topic)}"
    elif status.error and not status.backlog_bytes:
        # No upload is pending, but the error may still delay deletions.
        state = public.ARCHIVE_STATE_PAUSED if status.is_paused else public.ARCHIVE_STATE_ACTIVE
        problem = f"the archive cannot be updated: {problem}"
    elif problem:
        problem = f"uploads are behind: {problem}"
    return public.ArchiveUsage(
        backlog_bytes=status.backlog_bytes,
        lag_ms=status.backlog_ms,
        state=state,
        problem=problem,
        stores_deleted_records=status.stores_deleted_records,
    )


def archive_report(
    archive: "ArchiveBinding", progress: ArchiveProgress, reads: "ArchivedReads"
) -> ArchiveReport:
    """Return the facts for the health check."""
    problem = archive.problem
    report = ArchiveReport(
        url=archive.store.url,
        problem=f"{problem}; {problem.action}" if problem else "",
        cleanup_fails=bool(progress.cleanup_error),
        copy_address=progress.copy_address,
        has_cold_objects=bool(archive.store.cold_keys),
        escapes_disk_limit=progress.escapes_disk_limit,
    )
    faults_by_state = {
        public.ARCHIVE_STATE_PAUSED: report.paused,
        public.ARCHIVE_STATE_BEHIND: report.behind,
        public.ARCHIVE_STATE_STOPPED: report.stopped,
    }
    for (topic_id, number), status in progress.partitions.items():
        state, reason = upload_state(status)
        if state in faults_by_state:
            faults_by_state[state].add(
                topic_id=topic_id,
                partition=number,
                reason=reason,
                backlog_bytes=status.backlog_bytes,
                lag_ms=status.backlog_ms,
            )
    for (topic_id, number), reason in progress.failed_checks.items():
        report.failed_checks.add(topic_id=topic_id, partition=number, reason=reason)
    for lost in lost_objects(reads):
        topic_id, number = lost.key
        report.unreadable.add(
            topic_id=topic_id, partition=number, reason=lost.message, end_offset=lost.end_offset
        )
    return report


def lost_objects(reads: "ArchivedReads") -> list["LostObject"]:
    """Return the missing or corrupt objects. A trim clears one before its next check."""
    is_deleted = reads.access.is_deleted
    return [lost for lost in reads.problems.found if not is_deleted(lost.key, lost.offset)]
