"""Compares the backups at one URL, where a restored cluster adds its own to the original's.

Suppose that cluster B was restored from the backup A, and has since taken a complete point of its
own. B's backup then *supersedes* A, and a restore from the URL uses it. If A has a later cut than
the one that B came from, the original has kept running, so the user must choose.
"""

from collections.abc import Sequence
from typing import NamedTuple

from millstream.shared.units.formats import format_timestamp
from millstream.shared.wording import counted, format_size
from millstream_metadata.image import INTERNAL_TOPICS
from millstream_metadata.image_codec import CorruptImageError, decode_image
from millstream_metadata.metadata_version import NewerMetadataError
from millstream_server.archive.backup_objects.point import BackupPoint, PointPosition


class BackupCandidate(NamedTuple):
    """The facts about a backup that a choice depends on."""

    root: str
    cut_ms: int
    size_bytes: int
    topic_count: int
    is_incomplete: bool = False
    sequence: int = 0
    # The backup from which its cluster was restored, and that backup's point at the time.
    parent_root: str = ""
    parent_cut_ms: int = 0
    parent_sequence: int = 0

    def continues(self, other: "BackupCandidate") -> bool:
        """Return True if the other backup has no later point than this cluster's origin."""
        origin = PointPosition(self.parent_sequence, self.parent_cut_ms)
        last = PointPosition(other.sequence, other.cut_ms)
        return self.parent_root == other.root and last.is_covered_by(origin)

    def supersedes(self, other: "BackupCandidate") -> bool:
        """Return True if this backup is complete, and continues the other one's last point."""
        return self.continues(other) and not self.is_incomplete

    def __str__(self) -> str:
        facts = [
            f"taken {format_timestamp(self.cut_ms)}",
            f"{format_size(self.size_bytes)} in {counted(self.topic_count, 'topic')}",
        ]
        if self.is_incomplete:
            facts.append("incomplete")
        if self.parent_root:
            facts.append(f"of a cluster restored from {self.parent_root}")
        return f"{self.root} ({', '.join(facts)})"


def summarize(root: str, point: BackupPoint) -> BackupCandidate:
    """Summarize a point. If this release cannot read its metadata, it has no parent."""
    live = [topic for topic in point.topics if topic.deleted_ms is None]
    size_bytes = sum(backup.size_bytes for topic in live for backup in topic.partitions)
    count = sum(topic.name not in INTERNAL_TOPICS for topic in live)
    try:
        origin = decode_image(point.metadata).backups.origin
        is_incomplete = bool(stale_partitions(point))
    except CorruptImageError, NewerMetadataError:
        origin = None
        is_incomplete = False
    return BackupCandidate(
        root=root,
        cut_ms=point.cut_ms,
        size_bytes=size_bytes,
        topic_count=count,
        is_incomplete=is_incomplete,
        sequence=point.sequence,
        parent_root=origin.root if origin else "",
        parent_cut_ms=origin.cut_ms if origin else 0,
        parent_sequence=origin.sequence if origin else 0,
    )


def default_choice(backups: Sequence[BackupCandidate]) -> BackupCandidate | None:
    """Return the only backup that no other one supersedes, or None if there are several."""
    current = [old for old in backups if not any(new.supersedes(old) for new in backups)]
    return current[0] if len(current) == 1 else None


def newer_descendant(
    chosen: BackupCandidate, backups: Sequence[BackupCandidate]
) -> BackupCandidate | None:
    """Return the newest backup that descends from ``chosen`` and was taken after it. The times
    decide only between clusters that ran side by side."""
    family = {chosen.root}
    while True:
        children = {each.root for each in backups if each.parent_root in family}
        if children <= family:
            break
        family |= children
    newer = [each for each in backups if each.root in family - {chosen.root}]
    if not any(each.continues(chosen) for each in newer):
        newer = [each for each in newer if each.cut_ms > chosen.cut_ms]
    last = [old for old in newer if not any(new.continues(old) for new in newer)]
    return max(last, key=lambda each: each.cut_ms, default=None)


def stale_partitions(point: BackupPoint) -> list[str]:
    """Describe the partitions that were unavailable when a point was taken."""
    found = []
    for topic in point.topics:
        if topic.deleted_ms is not None:
            continue
        count = sum(len(each.partitions) for each in decode_image(topic.settings).topics.values())
        since_ms = {backup.partition: backup.stale_since_ms for backup in topic.partitions}
        for number in range(count):
            time_ms = since_ms.get(number)
            if number not in since_ms:
                found.append(f"{topic.name}:{number} has never been copied")
            elif time_ms:
                found.append(
                    f"{topic.name}:{number} was last copied at {format_timestamp(time_ms)}"
                )
    return found
