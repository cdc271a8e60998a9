"""Decides which backups a plan scans for deleted records, and explains the others. No I/O."""

from collections.abc import Collection, Mapping, Sequence

from millstream_metadata.image import Image
from millstream_server.archive.backup_objects.point import BackupPoint, backups_by_key
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.offset_ranges import OffsetRange

#: By partition, the ascending offsets that have left the log, and that no scan has seen.
_Unscanned = Mapping[LogKey, Sequence[OffsetRange]]

UNFINISHED_ROUND = (
    "the continuous backup has not finished its round, which may have copied deleted records that "
    "are not scanned; erase again after `millstream backup` has succeeded"
)


def may_gain(point: BackupPoint | None, unscanned: _Unscanned) -> bool:
    """Return True if the successor of a point may have unscanned offsets."""
    ends = {key: backup.end_offset for key, backup in backups_by_key(point).items()}
    final = {each.topic_id for each in (point.topics if point else ()) if each.deleted_ms}
    return any(
        offsets[-1].stop > ends.get(key, 0) and key.topic_id.hex() not in final
        for key, offsets in unscanned.items()
    )


def partitions_with(point: BackupPoint, unscanned: _Unscanned) -> list[LogKey]:
    """Return the partitions of which a point may have unscanned offsets."""
    return [
        key
        for key, backup in backups_by_key(point).items()
        if any(
            each.start < backup.end_offset and backup.start_offset < each.stop
            for each in unscanned.get(key, ())
        )
    ]


def scan_obstacle(image: Image, url: str, point: BackupPoint, topic_ids: Collection[bytes]) -> str:
    """Return why the newest point of a separate backup must not be scanned, or an empty string.

    An unrecorded point may be a clone's, whose offsets name other records in the other backups.
    Scanning a point with erased records would bring these back into the broker's cache.
    """
    known = image.backups.destinations.get(url)
    erasures = (each for each in image.backups.erasures.values() if each.record_count)
    last = max((each.number for each in erasures if set(each.topic_ids) & {*topic_ids}), default=0)
    if known is None or known.cut_ms != point.cut_ms:
        cause = "it is not the last complete backup that the cluster has recorded"
    elif not point.has_applied(last):
        cause = f"it has not applied erasure {last}"
    else:
        return ""
    return (
        f"the separate backup {url} is not scanned, because {cause}; run `millstream backup {url}`,"
        " and erase again"
    )


def unfinished_run(url: str) -> str:
    """Explain a separate backup whose latest run has not published its point."""
    return (
        f"the separate backup {url} has not finished its last run, which may have copied deleted "
        f"records that are not scanned; erase again after `millstream backup {url}` has succeeded"
    )


def unreadable_backup(url: str, cause: str) -> str:
    """Explain a separate backup that the broker cannot scan."""
    return (
        f"the separate backup {url} is not scanned, and may have matches that the cluster no "
        f"longer has: {cause}; give the brokers access to it and erase again, or delete it and run "
        f"`millstream backup forget {url}`"
    )
