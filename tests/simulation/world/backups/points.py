"""Reads each backup point at its commit, and guards its objects (invariant 50, backup points)."""

from typing import NamedTuple

from millstream_metadata.image import Image
from millstream_server.archive.manifests.names import root_of
from tests.checker.backups import Backup, BackupReader
from tests.simulation.world.process import WALL_MS
from tests.simulation.world.world import World

_PUBLISHED = "/backups/published/"


class Point(NamedTuple):
    """A committed point, whose cut was taken between two times."""

    backup: Backup
    begun_s: float
    committed_s: float


class Points:
    """Observes the metadata and the bucket."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._reader = BackupReader(world.archive.bucket.objects)
        # By name, oldest first.
        self.committed: dict[str, Point] = {}
        self._published = ""
        world.decisions.observers.append(self._image_changed)
        world.archive.bucket.observers.append(self._bucket_changes)

    @property
    def published(self) -> Point | None:
        """The point that a restore would use now."""
        return self.committed.get(self._published)

    def is_current(self, since_s: float) -> bool:
        """Return True if the published point includes all partitions as of a time."""
        if (point := self.published) is None or point.begun_s < since_s:
            return False
        return not self._world.decisions.newest.backups.commit.stale_partition_count and not any(
            log.is_stale for log in point.backup.logs.values()
        )

    def keeps(self, key: str) -> bool:
        """Return True if the published point refers to an object, or has its deleted topic."""
        if (point := self.published) is None:
            return False
        deleted = (topic_id for (topic_id, _), log in point.backup.logs.items() if log.is_deleted)
        return key in point.backup.keys or any(topic_id.hex() in key for topic_id in deleted)

    def _image_changed(self, before: Image, after: Image) -> None:
        world, commit = self._world, after.backups.commit
        if commit == before.backups.commit:
            return
        if commit.sequence != len(self.committed) + 1:
            world.decisions.found.append(("point-not-successor", commit.point.name))
        try:
            backup = self._reader.read(f"{root_of(after)}/backups/points/{commit.point.name}")
        except ValueError as error:
            world.decisions.found.append(("backup-broken", f"{commit.point.name}: {error}"))
            return
        begun_s = (backup.cut_ms - WALL_MS) / 1000
        if after.clock.jumps or any(machine.wall_offset_ms for machine in world.brokers):
            begun_s = max((point.committed_s for point in self.committed.values()), default=0)
        self.committed[commit.point.name] = Point(backup, begun_s, world.loop.now)
        self._count(backup)

    def _count(self, backup: Backup) -> None:
        logs = [log for log in backup.logs.values() if log.records]
        achieved = {
            "points": True,
            "points_with_stale_logs": any(log.is_stale for log in logs),
            "points_with_trims": any(min(log.records) < log.offsets.start for log in logs),
            "points_with_deleted_topics": any(log.is_deleted for log in logs),
            "points_sharing_archive": any(".backup" not in key for key in backup.keys),
        }
        for name in filter(achieved.get, achieved):
            self._world.count(name)

    def _bucket_changes(self, operation: str, key: str) -> None:
        name, found = key.rpartition("/")[2], self._world.decisions.found
        if operation == "delete":
            for needed in self.committed.keys() & {
                self._published,
                max(self.committed, default=""),
            }:
                if name == needed or key in self.committed[needed].backup.keys:
                    found.append(("backup-object-deleted", key))
        elif _PUBLISHED in key:
            if name not in self.committed:
                found.append(("uncommitted-point-published", key))
            self._published = max(name, self._published)
