"""Describes how much a lower retention deletes."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from millstream_server.runtime.text.quantities import counted, format_size

if TYPE_CHECKING:
    from millstream import Admin, TopicDeletion

#: The amount if a lower retention deletes no record at once.
NOTHING = "nothing (all records are still within the new limit)"
_RETENTION_KEYS = frozenset({"cleanup.policy", "retention.bytes", "retention.ms"})


def amount_to_delete(admin: "Admin", topic: str, changes: Mapping[str, str | None]) -> str:
    """Describe what retention deletes after a change of a topic's settings. The result is empty if
    the change does not lower the retention. A failed estimate must not prevent the change, which
    may be needed to free a full disk."""
    from millstream import MillstreamError

    if _RETENTION_KEYS.isdisjoint(changes):
        return ""
    try:
        lowered = admin.preview_retention(topic, changes).topics
    except MillstreamError as error:
        return f"any records that exceed the new limits (there is no estimate: {error})"
    return format_deletion(lowered[0]) if lowered else ""


def format_deletion(deletion: "TopicDeletion") -> str:
    """Return an amount such as ``about 1,000 records (1.2 MB)``."""
    count, missing = deletion.record_count, deletion.missing_partition_count
    known = f"about {counted(count, 'record')} ({format_size(deletion.size_bytes)})"
    if not missing:
        return known if count else NOTHING
    unknown = f"an unknown amount in {counted(missing, 'partition')} that no leader reported"
    return f"{known}, and {unknown}" if count else unknown
