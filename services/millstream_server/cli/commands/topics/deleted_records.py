"""Reports where the bytes of deleted records are still stored."""

from collections.abc import Collection, Iterable
from typing import TYPE_CHECKING, Any

from millstream.shared.wording import plural

if TYPE_CHECKING:
    from millstream import PartitionUsage

# The fields of a partition's document. Each lists brokers.
STORED, UNKNOWN = "deletedRecordsStoredOn", "deletedRecordsUnknownOn"
# A flag that only a tiered partition has.
_IN_ARCHIVE = "deletedRecordsInArchive"


def storage_fields(partition: "PartitionUsage") -> dict[str, Any]:
    """Return the brokers that still store deleted records, the brokers that did not say, and
    whether the archive stores such records."""
    replicas = () if partition.log_start_offset == 0 else partition.replicas
    fields: dict[str, Any] = {
        field: [replica.node_id for replica in replicas if replica.stores_deleted_records is state]
        for field, state in ((STORED, True), (UNKNOWN, None))
    }
    if partition.archive is not None:
        fields[_IN_ARCHIVE] = partition.archive.stores_deleted_records
    return fields


def storage_warnings(topic: str, partitions: Collection[dict[str, Any]]) -> list[str]:
    """Describe the ``storage_fields`` of these partitions."""
    texts = {
        STORED: "deleted records of {} are still in the files of {}; removing them needs free "
        "disk space, and can take minutes",
        UNKNOWN: "deleted records of {} may still be in the files of {} (no response, or a "
        "version that does not report this)",
    }
    warnings = []
    for field, text in texts.items():
        if found := {row["partition"]: row[field] for row in partitions if row.get(field)}:
            brokers = numbered("broker", set().union(*found.values()))
            warnings.append(f"{topic}: {text.format(numbered('partition', found), brokers)}")
    if archived := [row["partition"] for row in partitions if row.get(_IN_ARCHIVE)]:
        warnings.append(
            f"{topic}: deleted records of {numbered('partition', archived)} may still be in the "
            "archive, which keeps replaced objects for archive.delete.delay.ms (1 hour by default)"
        )
    return warnings


def numbered(noun: str, numbers: Iterable[int]) -> str:
    """Return a text such as ``broker 1`` or ``partitions 0, 2``."""
    ordered = sorted(numbers)
    return f"{plural(len(ordered), noun)} {', '.join(map(str, ordered))}"
