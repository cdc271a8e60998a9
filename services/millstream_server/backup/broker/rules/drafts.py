"""Decides which uncommitted manifests of a round survive an election.

Only the leader that wrote a manifest pins its new references to the archive. One election of a
tiered partition therefore invalidates an attempt, and frequent elections would prevent every point.
Once leaders are changing, a round *avoids sharing*: it copies small backlogs into the backup's own
objects, and refers only to the segments that the committed point pins. The next round replaces
these objects with the archive's segments.
"""

from msgspec.structs import replace

from millstream_metadata.image import Image
from millstream_server.archive.backup_objects.point import backups_by_key
from millstream_server.backup.broker.rules.commits import PublishedPoint, is_unpinned
from millstream_server.backup.rounds.cut import CutPartition
from millstream_server.backup.rounds.round import CopyTask
from millstream_server.storage.model.log_key import LogKey

# Uploading a larger backlog twice would take longer than another attempt. The size is arbitrary.
_UNSHARED_BYTES_MAX = 16 * 1024 * 1024


class RoundDrafts:
    """Remembers how the newest manifest of each partition was written."""

    def __init__(self, previous: PublishedPoint, *, follows_failover: bool) -> None:
        self._before = previous.image
        self._committed = backups_by_key(previous.point)
        self._avoids_sharing = follows_failover
        # The leader epoch at the start of each partition's last successful copy.
        self._epochs: dict[LogKey, int | None] = {}
        # The partitions whose manifests have no new references to the archive.
        self._unshared: set[LogKey] = set()
        # The leader epochs in which such a copy has failed, perhaps to read an archived segment.
        self._failed_epochs: dict[LogKey, int | None] = {}

    def note_elections(self, image: Image) -> None:
        """Avoid sharing if a tiered partition has had an election during this round."""
        self._avoids_sharing |= any(
            _epoch(image, LogKey(*key)) != _epoch(self._before, LogKey(*key))
            for key in self._before.archive.pointers
        )

    def prepared(self, image: Image, task: CopyTask, captured: CutPartition) -> CopyTask:
        """Return the task for a captured log, with a manifest that is safe to continue."""
        key = task.key
        may_share = bool(task.lost) or not self._can_avoid_sharing(image, key, captured)
        if self.is_unpinned(image, key) or not (may_share or key in self._unshared):
            task = replace(task, previous=self._committed.get(key), checkpointed=None)
        return replace(task, may_share=may_share)

    def note_copy(self, image: Image, task: CopyTask, *, has_failed: bool) -> None:
        """Record the outcome of a prepared task. ``image`` is from the start of the copy."""
        state = image.partition(*task.key)
        epoch = state.leader_epoch if state and state.leader_id == task.leader_id else None
        if has_failed:
            if not task.may_share:
                self._failed_epochs[task.key] = epoch
            return
        self._epochs[task.key] = epoch
        if task.may_share:
            self._unshared.discard(task.key)
        else:
            self._unshared.add(task.key)

    def is_unpinned(self, image: Image, key: LogKey) -> bool:
        """Return True if the archive may have deleted objects of the newest manifest."""
        if key in self._unshared and key.topic_id in image.topics:
            return False
        return is_unpinned(self._before, image, key, self._epochs.get(key))

    def _can_avoid_sharing(self, image: Image, key: LogKey, captured: CutPartition) -> bool:
        if not self._avoids_sharing or not self._committed or image.archive.pointer(*key) is None:
            return False
        committed = self._committed.get(key)
        record_count = captured.end_offset - (committed.end_offset if committed else 0)
        is_small = record_count * captured.record_bytes <= _UNSHARED_BYTES_MAX
        return is_small and self._failed_epochs.get(key) != _epoch(image, key)


def _epoch(image: Image, key: LogKey) -> int | None:
    state = image.partition(*key)
    return state.leader_epoch if state else None
