"""Shows the plan and the progress of an erasure."""

from typing import Any

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted
from millstream.v1 import erasure_service_pb2 as pb
from millstream_server.cli.invocation.output import Column, Output, Table
from millstream_server.runtime.text.control_characters import visible

_COLUMNS = (
    Column("erasure", "number", right=True),
    Column("confirmed", "confirmed"),
    Column("topics", "topics"),
    Column("records", "recordCount", right=True),
    Column("state", "state"),
)
_REPLICAS_MAX = 6
MISSED_ALERTS = (
    "the records are erased, but a broker restarted before it had erased their values from the "
    "alerts; repeat the `millstream erase` command, which begins a new erasure"
)


def effects(plan: pb.ErasurePlan) -> str:
    """Name the things that a plan erases, or return an empty string if there are none."""
    counts = {
        "record": sum(plan.record_counts.values()),
        "alert record": plan.alert_count,
        "unused archive object": len(plan.set_aside_folders),
    }
    if plan.unscanned_topics and not any(counts.values()):
        return f"the leftover files of {counted(len(plan.unscanned_topics), 'topic')}"
    return " and ".join(counted(count, noun) for noun, count in counts.items() if count)


def show_plan(output: Output, plan: pb.ErasurePlan, *, shows_samples: bool) -> None:
    """Print the matches and the warnings on stderr."""
    for topic, count in sorted(plan.record_counts.items()):
        if count:
            output.note(f"{topic}: {counted(count, 'matching record')}")
    for hit in plan.samples if shows_samples else ():
        record = hit.record
        place = f"{hit.topic}-{record.partition} offset {record.offset}"
        output.note(f"  {place}: {visible(record.value_text)}")
        if record.key_text:
            output.note(f"    key: {visible(record.key_text)}")
        if record.headers:
            pairs = (
                f"{each.name}={each.value.decode(errors='replace')}" for each in record.headers
            )
            output.note(f"    headers: {visible(' '.join(pairs))}")
    if urls := [each.path for each in plan.set_aside_folders]:
        output.warn(
            f"the archive has {counted(len(urls), 'unused object')}, such as {urls[0]}; the "
            "erasure deletes such objects before the archive's next sweep would"
        )
    for warning in plan.warnings:
        output.warn(warning)


def further_document(plan: pb.ErasurePlan) -> dict[str, Any]:
    """Return where the text may remain, for scripts."""
    return {
        "furtherRecordCount": plan.further_record_count,
        "omittedDeadLetterTopics": list(plan.omitted_dead_letter_topics),
        "remainingPlaces": list(plan.remaining_places),
    }


def plan_document(plan: pb.ErasurePlan) -> dict[str, Any]:
    """Return a plan for scripts, without the text of any record."""
    return {
        "recordCount": sum(plan.record_counts.values()),
        "recordCounts": dict(sorted(plan.record_counts.items())),
        **further_document(plan),
        "alertRecordCount": plan.alert_count,
        "unscannedTopics": list(plan.unscanned_topics),
        "setAsideFolders": [
            {"nodeId": folder.node_id, "path": folder.path} for folder in plan.set_aside_folders
        ],
    }


def status_document(status: pb.ErasureStatus) -> dict[str, Any]:
    """Return the progress of an erasure for scripts."""
    return {
        "number": status.number,
        "confirmed": format_timestamp(status.created_ms),
        "topics": list(status.topics),
        "recordCount": status.record_count,
        "state": _state(status),
        "unfinishedBrokers": [
            {"nodeId": broker.node_id, "replicas": list(broker.replicas), "problem": broker.problem}
            for broker in status.unfinished_brokers
        ],
        "waitsForBackup": status.waits_for_backup,
        "separateBackups": list(status.separate_backups),
    }


def _state(status: pb.ErasureStatus) -> str:
    if status.is_complete:
        return "complete"
    if status.old_versions_url:
        return "old versions remain"
    return "alerts not erased" if status.missed_alerts else "in progress"


def obstacles(status: pb.ErasureStatus) -> list[str]:
    """Name each thing that an erasure waits for, with the reason if one is known."""
    found = []
    for broker in status.unfinished_brokers:
        replicas = ", ".join(broker.replicas[:_REPLICAS_MAX]) or "no replicas"
        if len(broker.replicas) > _REPLICAS_MAX:
            replicas += f" and {len(broker.replicas) - _REPLICAS_MAX} more"
        found.append((f"broker {broker.node_id} ({replicas})", broker.problem))
    if status.old_versions_url:
        found.append(("the archive", status.backup_problem))
    elif status.waits_for_backup:
        found.append(("the continuous backup", status.backup_problem))
    return [f"{name}: {problem}" if problem else name for name, problem in found]


def remaining_work(status: pb.ErasureStatus) -> list[str]:
    """Return a sentence about each place that may still have the records of an erasure."""
    lines = [f"erasure {status.number} waits for {text}" for text in obstacles(status)]
    lines += [f"erasure {status.number}: {text}" for text in _backup_advice(status)]
    if status.missed_alerts:
        lines.append(f"erasure {status.number}: {MISSED_ALERTS}")
    return lines


def show_erasures(output: Output, listing: pb.ListErasuresResponse) -> None:
    """Print a table of erasures, followed by their remaining work."""
    footer = [line for status in listing.erasures for line in remaining_work(status)]
    rows = list(map(status_document, listing.erasures))
    cells = [{**row, "topics": ", ".join(row["topics"])} for row in rows]  # Wraps between names.
    output.show(rows, Table(_COLUMNS, cells, empty="No erasures.", footer=footer))


def show_other_copies(output: Output, status: pb.ErasureStatus, *, has_archive: bool) -> None:
    """Name the copies that the cluster cannot reach."""
    for text in _backup_advice(status):
        output.warn(text)
    copies = (
        "copies of the archive or of a backup, " if has_archive or status.separate_backups else ""
    )
    output.note(
        f"an erasure cannot reach {copies}disk snapshots, the senders' files, or the copies "
        "that consumers and alert destinations have received"
    )


def waiting_backups(status: pb.ErasureStatus) -> list[str]:
    """Return a sentence about each known backup that the cluster cannot change by itself."""
    advice = [
        f"a separate backup may still have the records; `millstream backup {url}` erases them, and "
        f"if you have deleted that backup, run `millstream backup forget {url}`"
        for url in status.separate_backups
    ]
    if url := status.restored_backup:
        advice.append(
            f"this cluster was restored from {url}, which it never changes; delete that backup, or "
            "erase the records in the original cluster too, and then run "
            f"`millstream backup forget {url}`"
        )
    return advice


def _backup_advice(status: pb.ErasureStatus) -> list[str]:
    advice = waiting_backups(status)
    if status.restored_backup or status.is_inherited:
        advice.append(
            "this cluster cannot erase from other backups of the original cluster; delete those "
            "that are older than the erasure"
        )
    return advice
