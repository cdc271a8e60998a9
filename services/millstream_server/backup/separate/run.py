"""One run of ``millstream backup URL``.

A run takes a ticket with the next sequence number, say 8, and checks that point 7 is an earlier
state of this cluster. It then runs a round, in which it reads the logs over gRPC, and publishes
point 8. It deletes all that neither of the two points needs, and records the backup in the cluster.
If another run publishes a point meanwhile, this one begins again.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import NamedTuple

import structlog

from millstream.record import CorruptBatchError
from millstream.shared.backoff import Backoff
from millstream.v1 import backup_service_pb2 as pb
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.backup_objects.garbage import (
    delete_all,
    delete_unless_locked,
    find_garbage,
    remove_unfinished,
)
from millstream_server.archive.backup_objects.loader import BackupLoader
from millstream_server.archive.backup_objects.names import published_folder
from millstream_server.archive.backup_objects.orphans import explain_orphans, orphaned_sequences
from millstream_server.archive.backup_objects.point import BackupPoint, PartitionBackup
from millstream_server.archive.backup_objects.points import (
    publish_point,
    write_point,
)
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.archive.store.old_versions import old_versions_remain, witness_key
from millstream_server.backup.comparison import LogComparison
from millstream_server.backup.copying.copier import LogCopier, RewriteSegment
from millstream_server.backup.copying.plan import CopyPlan
from millstream_server.backup.integrity.verification import BackupProblem, verify
from millstream_server.backup.rounds.checkpoints import CheckpointStore
from millstream_server.backup.rounds.cut import Cut
from millstream_server.backup.rounds.round import BackupRound, CopyTask
from millstream_server.backup.rounds.schemas import SchemaCopier
from millstream_server.backup.separate.client import BackupClient
from millstream_server.backup.separate.concurrency import for_each
from millstream_server.backup.separate.guard import (
    DivergedBackupError,
    DivergenceGuard,
    OrphanedObjectsError,
    lacked_records,
)
from millstream_server.backup.separate.inspection import (
    check_cluster,
    find_discards,
    readable_points,
)
from millstream_server.backup.separate.locked_garbage import collect_beside_locked
from millstream_server.backup.separate.remote_log import RemoteLog
from millstream_server.backup.separate.tickets import RunTicket
from millstream_server.storage.model.erased_offsets import ConfirmedErasure
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
# A run begins again whenever another one has published a point meanwhile.
_ATTEMPTS = 8
_FIRST_PAUSE_MS = 50
_PAUSE_MS_MAX = 6_400


class SeparateBackupResult(NamedTuple):
    """A published point, and why it lacks the newest records of some partitions."""

    point: BackupPoint
    problems: Mapping[tuple[str, int], str]
    # The missing and corrupt objects of the previous point.
    lost: Sequence[BackupProblem]
    # The topics and partitions that had records which the cluster lacks.
    discarded: Sequence[str]
    # True if the objects of a missing point have become garbage.
    had_orphans: bool
    # True if older objects may still have the records of an erasure.
    has_erased_records: bool
    # True if those objects are deleted, but the bucket keeps their old versions.
    has_old_versions: bool


class SeparateBackup:
    """Brings a separate backup up to date. If this is interrupted, the last point stays valid."""

    def __init__(
        self,
        client: BackupClient,
        destination: pb.BeginBackupResponse,
        store: ObjectStore,
        random: Random,
        rewrite: RewriteSegment,
        *,
        force: bool = False,
    ) -> None:
        """With ``force``, the backup discards the records that the cluster lacks, and orphans."""
        self._force = force
        self._client = client
        self._destination = destination
        self._root = destination.root
        self._store = store
        self._random = random
        self._loader = BackupLoader(store)
        self._copier = LogCopier(self._loader, asyncio.to_thread, random, rewrite)
        self._comparison = LogComparison(self._loader, asyncio.to_thread)
        self._ticket = RunTicket(store, destination.root, random)
        self._guard = self._guard_of([])
        self._erasures: Sequence[ConfirmedErasure] = ()
        self._orphaned: set[int] = set()

    async def run(self, corrupt: Sequence[BackupProblem] = ()) -> SeparateBackupResult:
        """Publish a new point without missing or ``corrupt`` objects, and delete the garbage.
        Raises DivergedBackupError, OrphanedObjectsError, ServiceError and StoreError."""
        self._orphaned = await orphaned_sequences(self._store, self._root)
        if self._orphaned and not self._force:
            raise OrphanedObjectsError(explain_orphans(self._store.url, self._root))
        backoff = Backoff(_FIRST_PAUSE_MS, _PAUSE_MS_MAX)
        for _ in range(_ATTEMPTS):
            try:
                outcome = await self._attempt(corrupt)
            except DivergedBackupError as error:
                raise await self._with_all_differences(error) from None
            if outcome is not None:
                return outcome
            # Two runs that see each other's points both begin again, and must not meet again.
            await asyncio.sleep(self._random.uniform(0, backoff.next_s()))
        raise ServiceError(Reason.UNAVAILABLE, "other runs keep replacing the backup at this URL")

    async def _with_all_differences(self, first: DivergedBackupError) -> DivergedBackupError:
        """The guard stops at the first difference, but ``force`` would discard all of them."""
        names = []
        if first.can_force:
            with suppress(ServiceError, StoreError):
                names = (await find_discards(self._client, self._destination, self._store)).names
        return DivergedBackupError(lacked_records(names)) if names else first

    async def _attempt(self, corrupt: Sequence[BackupProblem]) -> SeparateBackupResult | None:
        """Return None if a rival has appeared. The ticket then stays, like that of a killed run."""
        previous = await self._ticket.take(above=max(self._orphaned, default=0))
        try:
            await self._check_published(previous)
        except DivergedBackupError:
            await self._ticket.withdraw()
            raise
        lost = {problem.key: problem for problem in corrupt}
        if previous:
            listed = await verify(self._loader, self._root, previous, None)
            lost |= {problem.key: problem for problem in listed.problems}
        try:
            point, cut, problems = await self._round_after(previous).run(lost)
        except StoreError:
            if await self._ticket.has_rival():
                return None
            raise
        if not await self._publish(point):
            return None
        # A restore may still be reading the previous point. But erased records must go at once.
        if previous and not previous.has_applied(cut.erasure):
            previous = None
        is_clean = await self._collect(point, previous, cut)
        has_old_versions = False
        if is_clean and cut.erasure:
            key = witness_key(self._root, cut.erasure, cut.last_erasure_id)
            had_objects = self._ticket.sequence > 1
            has_old_versions = await old_versions_remain(self._store, key, had_objects=had_objects)
            is_clean = not has_old_versions
        # The reported age of a backup keeps growing while it misses a partition.
        complete_ms = 0 if problems else cut.cut_ms
        await self._client.finish(
            self._destination.url, complete_ms, cut.erasure if is_clean else 0
        )
        return SeparateBackupResult(
            point,
            problems,
            lost=list(lost.values()),
            discarded=sorted(self._guard.discarded),
            had_orphans=bool(self._orphaned),
            has_erased_records=bool(cut.erasure) and not is_clean,
            has_old_versions=has_old_versions,
        )

    def _round_after(self, previous: BackupPoint | None) -> BackupRound:
        sequence = self._ticket.sequence
        return BackupRound(
            self._client,
            self._copy,
            previous,
            sequence=sequence,
            retention_ms=self._destination.retention_ms,
            schemas=SchemaCopier(self._store, self._root, sequence, self._random),
            checkpoints=CheckpointStore(self._loader, self._root, previous, sequence, self._random),
        )

    def _guard_of(self, published: Sequence[BackupPoint]) -> DivergenceGuard:
        recorded_ms = self._destination.cut_ms
        return DivergenceGuard(self._comparison, published, recorded_ms, force=self._force)

    async def _check_published(self, previous: BackupPoint | None) -> None:
        """Reject another cluster's points before the first upload. The copies check the logs that
        cannot be read yet."""
        earlier = await readable_points(self._store, self._root, self._ticket.earlier_names[:-1])
        self._guard = self._guard_of([*earlier, previous] if previous else [])
        if self._guard.has_unrecorded_points:
            with suppress(ServiceError):
                await check_cluster(self._client, self._guard, self._root)

    async def _publish(self, point: BackupPoint) -> bool:
        """Return False, and leave the point unpublished, if it has a rival."""
        if await self._ticket.has_rival():
            return False
        ref = await write_point(self._store, self._root, point, self._random)
        await publish_point(self._store, self._root, ref, point)
        if await self._ticket.has_rival(ref.name):
            await delete_all(self._store, [f"{published_folder(self._root)}/{ref.name}"])
            return False
        return True

    async def _collect(self, point: BackupPoint, kept: BackupPoint | None, cut: Cut) -> bool:
        """Delete what neither point needs. Return False if objects that may have erased records are
        left to a later run."""
        if await self._ticket.release() != point:
            return False
        try:
            live = [point, kept] if kept else [point]
            garbage = await find_garbage(self._loader, self._root, live)
        except StoreError as error:
            if error.cause not in LOST:
                raise
            # The objects of a lost manifest stay for one more run, so that an operator who has
            # another copy of the manifest can still use them.
            return False
        await remove_unfinished(self._store, self._root, point.sequence)
        if await delete_unless_locked(self._store, garbage):
            return True
        return await collect_beside_locked(self._loader, self._root, point, cut)

    async def _copy(
        self, cut: Cut, tasks: Sequence[CopyTask]
    ) -> dict[LogKey, PartitionBackup | str]:
        self._guard.check_cut(cut)
        if len(self._erasures) < cut.erasure:
            self._erasures = await self._client.erasures(cut.erasure)
        plan = CopyPlan(
            sequence=self._ticket.sequence,
            now=cut.timeline,
            retention_ms=self._destination.retention_ms,
            erasures=self._erasures,
        )
        results = {}

        async def copy(task: CopyTask) -> None:
            results[task.key] = await self._copy_partition(cut, task, plan)

        await for_each(tasks, copy)
        return results

    async def _copy_partition(
        self, cut: Cut, task: CopyTask, plan: CopyPlan
    ) -> PartitionBackup | str:
        folder = PartitionFolder(self._root, task.topic, *task.key)
        previous = task.previous
        source = None
        try:
            if task.leader_id is not None:
                source = await RemoteLog.open(self._client, task.leader_id, cut.cut_id, task.key)
                await self._guard.check_log(folder, source)
                resumed = await self._comparison.resumable(folder, task.checkpointed, source)
                previous = resumed or self._guard.starting_point(task.key, task.previous)
            backup = await self._copier.copy(folder, previous, source, task.plan(plan))
        except ServiceError as error:
            return error.message
        except CorruptBatchError as error:
            return f"a batch is corrupt: {error}"
        if previous and plan.erased(folder, previous.erasure).has_unscanned(
            previous.start_offset, previous.end_offset
        ):
            _log.warning(
                "the backup drops deleted records that an erasure could not scan",
                topic=task.topic,
                partition=task.key.partition,
            )
        return backup
