"""Takes and commits the successor of one point."""

from collections.abc import Collection, Sequence

from msgspec.structs import asdict, replace

from millstream_metadata.image import Image
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit, StoredObject
from millstream_protocol.v1.continuous_backup_service_pb2 import CopyPartitionsRequest
from millstream_server.archive.manifests.format import ObjectRef
from millstream_server.backup.format.point import PartitionBackup
from millstream_server.backup.points import write_point
from millstream_server.backup.rounds.checkpoints import Checkpoints
from millstream_server.backup.rounds.cut import Cut
from millstream_server.backup.rounds.round import CopyTask, Cuts, Round, RoundResult
from millstream_server.broker.archiving.context import ArchiverContext
from millstream_server.broker.backups.continuous.leaders import Leaders, Results
from millstream_server.broker.backups.continuous.published import Published, ensure_published
from millstream_server.cluster.backup_calls import commit_backup
from millstream_server.storage.model.log_key import LogKey

_ATTEMPTS = 3
_CHANGED = "the backup has changed during this round"


class _SupersededError(Exception):
    """Another driver has committed the point. Unlike a ServiceError, this is not retried."""


class NextPoint:
    """A retry continues from the manifests of the failed attempts.

    Until the commit, only the leader that wrote a manifest pins its objects in the archive. After
    an election, a tiered partition is therefore copied again.
    """

    def __init__(
        self, context: ArchiverContext, cuts: Cuts, leaders: Leaders, previous: Published
    ) -> None:
        self._context = context
        self._cluster = context.broker.cluster
        self._leaders = leaders
        self._previous = previous
        checkpoints = Checkpoints(
            context.pins.loader, previous.root, None, previous.sequence + 1, context.random
        )
        self._round = Round(
            cuts,
            self._copy,
            previous.point,
            sequence=previous.sequence + 1,
            retention_ms=context.config.backup_retention_ms,
            checkpoints=None if previous.sequence else checkpoints,  # Later rounds are short.
        )
        self._committed = _partitions(previous)
        # The leader epoch at the start of each partition's last successful copy.
        self._epochs: dict[LogKey, int | None] = {}

    def follows(self, published: Published) -> bool:
        """Return True if this is the successor of a point."""
        previous = self._previous
        return (previous.root, previous.sequence) == (published.root, published.sequence) and (
            previous.point is None
        ) == (published.point is None)

    async def take(self, lost_keys: Sequence[str]) -> RoundResult:
        """Run the round, and commit its point. Raises StoreError and ServiceError."""
        context, root = self._context, self._previous.root
        for _ in range(_ATTEMPTS):
            try:
                result = await self._round.run(lost_keys)
            except _SupersededError:
                raise ServiceError(Reason.UNAVAILABLE, _CHANGED) from None
            ref = await write_point(context.archive.store, root, result.point, context.random)
            backups = _partitions(self._previous._replace(point=result.point))
            changed = [
                key
                for key, (topic, _) in result.cut.partitions().items()
                if (topic, key.partition) not in result.problems
                and backups[key] != self._committed.get(key)
            ]
            published = await ensure_published(context)
            if not self.follows(published):
                raise ServiceError(Reason.UNAVAILABLE, _CHANGED)
            if not any(self._is_unpinned(published.image, key) for key in changed):
                await commit_backup(self._cluster, self._commit(result, ref, backups.values()))
                return result
        raise ServiceError(Reason.UNAVAILABLE, "the leaders of tiered partitions keep changing")

    def _commit(
        self, result: RoundResult, ref: ObjectRef, backups: Collection[PartitionBackup]
    ) -> BackupCommit:
        previous, point = self._previous, result.point
        complete_ms = (previous.image.backups.commit or BackupCommit()).complete_ms
        return BackupCommit(
            archive_id=previous.image.archive.archive_id,
            sequence=point.sequence,
            previous_sequence=previous.sequence,
            cut_ms=point.cut_ms,
            point=StoredObject(**asdict(ref)),
            erasure=min([result.cut.erasure, *(backup.erasure for backup in backups)]),
            size_bytes=sum(backup.size_bytes for backup in backups),
            stale_partition_count=len(result.problems),
            complete_ms=(complete_ms if previous.point else 0) if result.problems else point.cut_ms,
        )

    async def _copy(self, cut: Cut, tasks: Sequence[CopyTask]) -> Results:
        image = self._cluster.image
        if (commit := image.backups.commit) and commit.sequence > self._previous.sequence:
            raise _SupersededError
        common = CopyPartitionsRequest(
            archive_id=self._previous.image.archive.archive_id,
            cut_id=cut.cut_id,
            cut_ms=cut.cut_ms,
            sequence=self._previous.sequence + 1,
            retention_ms=self._context.config.backup_retention_ms,
        )
        tasks = [
            replace(task, previous=self._committed.get(task.key))
            if self._is_unpinned(image, task.key)
            else task
            for task in tasks
        ]
        results = await self._leaders.copy(common, tasks)
        for task in tasks:
            if task.leader_id is not None and not isinstance(results[task.key], str):
                state = image.partition(*task.key)
                is_led = state and state.leader_id == task.leader_id
                self._epochs[task.key] = state.leader_epoch if state and is_led else None
        return results

    def _is_unpinned(self, image: Image, key: LogKey) -> bool:
        if (state := image.partition(*key)) is None:
            was_tiered = self._previous.image.archive.pointer(*key) is not None
            return was_tiered or key.topic_id in image.archive.deleted_topics
        return bool(image.archive.pointer(*key)) and state.leader_epoch != self._epochs.get(key)


def _partitions(published: Published) -> dict[LogKey, PartitionBackup]:
    found = published.point.partitions(published.root) if published.point else ()
    return {LogKey(folder.topic_id, folder.partition): backup for folder, backup in found}
