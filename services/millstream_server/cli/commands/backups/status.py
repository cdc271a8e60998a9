"""``millstream backup status``: how much the loss of all disks would lose."""

from typing import TYPE_CHECKING

from millstream.shared.units.formats import format_duration, format_timestamp
from millstream.shared.wording import format_size
from millstream_server.cli.admin.documents import document
from millstream_server.cli.invocation.failures import Finished
from millstream_server.cli.invocation.invocation import Invocation
from millstream_server.cli.invocation.output import Column, Table

if TYPE_CHECKING:
    from millstream import BackupStatus

_SIZE = Column("Size", "size", right=True)
_BACKUPS = (Column("Backup", "url"), Column("Kind", "kind"), Column("Taken", "time"), _SIZE)
_DELETED = (Column("Deleted topic", "name"), _SIZE, Column("Restorable until", "time"))


def status(invocation: Invocation) -> None:
    """Show the backups, and how much is at risk.

    The command also lists the deleted topics that the continuous backup still has. The exit code is
    1 if the cluster has no complete backup, or if the continuous backup is overdue or has a
    problem.
    """
    with invocation.admin() as admin:
        found = admin.describe_backups()
    output = invocation.output
    if output.prints_tables:
        output.line("\n".join(_summary(found)) + ("\n" if found.backups else ""))
    output.show(document(found), *_tables(found))
    if found.at_risk_ms is None or found.is_overdue or found.problem:
        raise Finished(1)


def _summary(found: "BackupStatus") -> list[str]:
    if found.at_risk_ms is None:
        lines = ["At risk: all records, because the cluster has no complete backup."]
    else:
        lines = [f"At risk: the records of the last {format_duration(found.at_risk_ms)}."]
    if found.interval_ms:
        overdue = ", but is overdue" if found.is_overdue else ""
        interval = format_duration(found.interval_ms)
        lines.append(f"The continuous backup runs every {interval}{overdue}.")
    else:
        lines.append(
            "The continuous backup is off: it needs archive.url, and backup.interval.ms above 0. "
            "`millstream backup URL` takes a backup now."
        )
    if found.problem:
        lines.append(f"Problem: {found.problem}")
    return lines


def _tables(found: "BackupStatus") -> list[Table]:
    backups = [
        {
            "url": backup.url,
            "kind": "continuous" if backup.is_continuous else "separate",
            "time": format_timestamp(backup.time_ms) if backup.time_ms else "unfinished",
            "size": None if backup.size_bytes is None else format_size(backup.size_bytes),
        }
        for backup in found.backups
    ]
    advice = [
        f"{backup.url} may still have erased records: run `millstream backup {backup.url}`."
        for backup in found.backups
        if backup.has_erased_records and not backup.is_continuous
    ]
    deleted = [
        {
            "name": topic.name,
            "size": format_size(topic.size_bytes),
            "time": format_timestamp(topic.expiry_ms),
        }
        for topic in found.deleted_topics
    ]
    tables = Table(_BACKUPS, backups, footer=advice), Table(_DELETED, deleted)
    return [table for table in tables if table.rows]
