"""Describes the two tiers of a topic: the brokers' disks and the archive."""

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

from millstream.shared.units.formats import format_duration
from millstream.shared.wording import counted, format_size
from millstream_metadata.topics.tiering import REMOTE_STORAGE_ENABLE
from millstream_server.cli.admin import gateway
from millstream_server.cli.admin.documents import document
from millstream_server.cli.commands.topics.deleted_records import numbered

if TYPE_CHECKING:
    from millstream import Admin, ArchiveUsage, PartitionUsage, TopicUsage


def is_enabled(topic: Mapping[str, Any]) -> bool:
    """Return True if the document of a topic has the setting that enables tiering."""
    return bool(topic["configs"].get(REMOTE_STORAGE_ENABLE, "").strip().lower() == "true")


def topic_fields(usage: "TopicUsage") -> dict[str, Any]:
    """Return the fields that the document of a tiered topic gains."""
    if usage.archive is None:
        return {}
    return {
        "sizeBytes": usage.size_bytes,
        "diskBytes": usage.disk_bytes,
        "archive": document(usage.archive),
    }


def partition_fields(usage: "PartitionUsage") -> dict[str, Any]:
    """Return the fields that the document of a tiered partition gains."""
    if usage.archive is None:
        return {}
    return {
        "localStartOffset": usage.local_start_offset,
        "archiveEndOffset": usage.archive_end_offset,
        "archive": document(usage.archive),
    }


def cells(usage: "TopicUsage") -> dict[str, str]:
    """Return the sizes and the upload lag for a row of the list of topics."""
    row = {"onDisk": format_size(usage.size_bytes)}
    if usage.archive is not None:
        row |= {"archived": format_size(usage.archive.size_bytes), "lag": _lag(usage.archive)}
    return row


def summary(admin: "Admin", usage: "TopicUsage", archive_url: str) -> list[str]:
    """Return the lines about the tiers, and about each problem of the uploads."""
    if (archive := usage.archive) is None:
        command = f"millstream topic alter-config {usage.name} -s {REMOTE_STORAGE_ENABLE}=true"
        could_be_tiered = archive_url and usage.sealed_disk_bytes
        return [f"not archived: `{command}` enables it"] if could_be_tiered else []
    lag = _lag(archive)
    if archive.backlog_bytes:
        lag += f", {format_size(archive.backlog_bytes)} not archived yet"
    numbers_by_problem: dict[str, list[int]] = {}
    for partition in usage.partitions:
        if partition.archive is not None and partition.archive.problem:
            numbers_by_problem.setdefault(partition.archive.problem, []).append(partition.partition)
    return [
        f"on disk: {format_size(usage.size_bytes)} "
        f"({format_size(usage.disk_bytes)} with all replicas)",
        f"in the archive: {archived_amount([archive])}",
        f"archive folder: {archive_url or 'unknown'}",
        *retention(admin, usage.name),
        f"upload lag: {lag}",
        *(
            f"{numbered('partition', numbers)}: {problem}"
            for problem, numbers in numbers_by_problem.items()
        ),
    ]


def retention(admin: "Admin", topic: str) -> list[str]:
    """Return the line that says when records leave the archive, if the user may see settings."""
    from millstream import PermissionDeniedError

    try:
        configs = {row["key"]: row["value"] for row in gateway.describe_configs(admin, topic)}
    except PermissionDeniedError:
        return []
    limits = []
    if (age_ms := int(configs["retention.ms"])) >= 0:
        limits.append(f"after {format_duration(age_ms)} (retention.ms)")
    if (size_bytes := int(configs["retention.bytes"])) >= 0:
        limits.append(f"above {format_size(size_bytes)} per partition (retention.bytes)")
    return [f"deleted from the archive: {', or '.join(limits) or 'never'}"]


def archived_amount(archives: Iterable["ArchiveUsage"]) -> str:
    """Return a total such as ``1,000 records (1.2 MB)``."""
    record_count = size_bytes = 0
    for archive in archives:
        record_count += archive.record_count
        size_bytes += archive.size_bytes
    return f"{counted(record_count, 'record')} ({format_size(size_bytes)})"


def _lag(archive: "ArchiveUsage") -> str:
    lag_ms = archive.lag_ms
    lag = "unknown" if lag_ms is None else format_duration(lag_ms) if lag_ms else "none"
    return lag if archive.state in ("ACTIVE", "UNKNOWN") else f"{lag} ({archive.state.lower()})"
