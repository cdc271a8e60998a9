"""Describes the effects of new settings: deleted records, unsealed records and keys that move."""

from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from millstream.shared.wording import counted, format_size
from millstream_metadata.topics import key_hash

if TYPE_CHECKING:
    from millstream import Admin, TopicDeletion

#: The amount if a lower retention deletes no record at once.
NOTHING = "nothing (all records are still within the new limit)"
# In binary data, a mask writes asterisks. The console has the same query.
_MASKED_KEYS = 'key~"MASKED-|[*]{3}"'
_COUNT_S = 10.0
_RETENTION_KEYS = frozenset(
    {
        "cleanup.policy",
        "dead.letter.sources",
        "remote.storage.enable",
        "retention.bytes",
        "retention.ms",
    }
)
# For each limit: a bare number below this probably lacks its unit, the unit that it has, and the
# unit that was probably meant.
_SMALL_LIMITS = {
    "retention.ms": (3_600_000, "milliseconds", "d"),
    "retention.bytes": (1_000_000, "bytes", "GB"),
}


class Effects(NamedTuple):
    """The effects of new settings on a topic's records. A text is empty if it does not apply."""

    deleted_amount: str = ""
    unsealing: str = ""
    missing_units: str = ""
    moved_keys: str = ""
    merged_keys: str = ""


def effects_of(admin: "Admin", topic: str, changes: Mapping[str, str | None]) -> Effects:
    """Estimate the effects of a valid change of a topic's settings."""
    amount = _amount_to_delete(admin, topic, changes)
    compacts = _starts_compaction(admin, topic, changes)
    return Effects(
        amount,
        _unsealing(admin, topic, changes) if compacts else "",
        _missing_units(changes) if amount else "",
        _moved_keys(admin, topic, changes),
        _merged_keys(admin, topic) if compacts else "",
    )


def effects_of_creation(settings: Mapping[str, str]) -> Effects:
    """Return the effects of a new topic's valid settings on the records that it will receive."""
    return Effects(missing_units=_missing_units(settings))


def _moved_keys(admin: "Admin", topic: str, changes: Mapping[str, str | None]) -> str:
    if not (wanted := (changes.get(key_hash.KEY_PARTITIONER_KEY.name) or "").strip()):
        return ""
    (info,) = admin.describe_topics([topic])
    current = key_hash.NAMES.get(info.key_partitioner)
    if wanted == current or len(info.partitions) == 1:
        return ""
    return (
        f"the SDKs and brokers send most keys to other partitions with {wanted} than with "
        f"{current}, and stored records stay where they are"
    )


def _missing_units(changes: Mapping[str, str | None]) -> str:
    """Describe the limits that are so small that their unit was probably forgotten."""
    doubts = []
    for key, (plausible_min, unit, likely_unit) in _SMALL_LIMITS.items():
        value = (changes.get(key) or "").strip()
        if value.isdecimal() and 0 < (number := int(value)) < plausible_min:
            example = f"{number if number < 1000 else 30}{likely_unit}"
            doubts.append(
                f"{key}={value} means {number:,} {unit}, so the topic keeps few records; "
                f"if you meant more, add a unit, as in {key}={example}"
            )
    return "; ".join(doubts)


def _starts_compaction(admin: "Admin", topic: str, changes: Mapping[str, str | None]) -> bool:
    if "compact" not in (changes.get("cleanup.policy") or ""):
        return False
    (info,) = admin.describe_topics([topic])
    return "compact" not in info.configs.get("cleanup.policy", "")


def _merged_keys(admin: "Admin", topic: str) -> str:
    """Describe the records whose different keys a mask may have replaced with the same text."""
    from millstream import MillstreamError, Policy

    loss = "and compaction keeps only the last record of those that now have the same key"
    # The preview of a drop counts the stored records that match its condition.
    counting = Policy("", topic, where=_MASKED_KEYS, drop=True)
    with suppress(MillstreamError):
        trial = admin.test_policy(counting, timeout=_COUNT_S)
        if trial.affected_lines:
            records = counted(trial.affected_lines, "record")
            return f"a mask has rewritten the keys of {records}, {loss}"
        if trial.is_complete:
            return ""
    with suppress(MillstreamError):
        if not any(info.policy.masks for info in admin.list_policies()):
            return ""
    return f"a mask may have rewritten keys (they could not be counted), {loss}"


def _unsealing(admin: "Admin", topic: str, changes: Mapping[str, str | None]) -> str:
    from millstream import MillstreamError

    policy = changes.get("cleanup.policy") or ""
    unknown = "any sealed records, which grow to their uncompressed size"
    try:
        (usage,) = admin.describe_topic_usage([topic]).topics
    except MillstreamError as error:
        growth = f"{unknown} (there is no estimate: {error})"
    else:
        if usage.sealed_disk_bytes:
            size_bytes = usage.disk_bytes - usage.sealed_disk_bytes + usage.sealed_record_bytes
            growth = (
                f"the topic, so its replicas grow from {format_size(usage.disk_bytes)} to about "
                f"{format_size(size_bytes)}"
            )
        elif usage.offline_partition_count:
            growth = unknown
        else:
            return ""
    losses = "a broker's disk limit may delete records of other log topics"
    if "delete" in policy:
        losses = f"any retention.bytes deletes the oldest records that no longer fit, and {losses}"
    return f"compaction unseals {growth}; after up to 30 minutes, {losses}"


def _amount_to_delete(admin: "Admin", topic: str, changes: Mapping[str, str | None]) -> str:
    """Describe what retention deletes after a change of a topic's settings. The result is empty if
    the change does not lower the retention. A failed estimate needs a confirmation, but is no
    error, because the change may be needed to free a full disk."""
    from millstream import MillstreamError

    if _RETENTION_KEYS.isdisjoint(changes):
        return ""
    try:
        lowered = admin.preview_retention(topic, changes).topics
    except MillstreamError as error:
        return f"any records that exceed the new limits (there is no estimate: {error})"
    if not lowered:
        return ""
    return format_deletion(lowered[0]) + (
        _queues_behind(admin, topic) if lowered[0].record_count else ""
    )


def _queues_behind(admin: "Admin", topic: str) -> str:
    """Name the queues that have unfinished records in a topic, as the end of a sentence."""
    from millstream import MillstreamError

    try:
        queues = admin.list_queues().queues
    except MillstreamError:  # The user may not see the queues.
        return ""
    behind = [
        queue.group_id
        for queue in queues
        if any(partition.depth for partition in queue.partitions if partition.topic == topic)
    ]
    return f", possibly including unfinished jobs of {', '.join(behind)}" if behind else ""


def format_deletion(deletion: "TopicDeletion") -> str:
    """Return an amount such as ``about 1,000 records (1.2 MB)``."""
    count, missing = deletion.record_count, deletion.missing_partition_count
    known = f"about {counted(count, 'record')} ({format_size(deletion.size_bytes)})"
    if not missing:
        return known if count else NOTHING
    unknown = f"an unknown amount in {counted(missing, 'partition')} that no leader reported"
    return f"{known}, and {unknown}" if count else unknown
