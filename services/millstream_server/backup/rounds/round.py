"""Takes a cut, has its partitions copied, and assembles the next backup point.

An attempt takes two cuts. Suppose that one partition is 1 GiB ahead of its backup, and the others a
few KiB. The first cut is not final, and only the large partition is copied up to it, in steps of
64 MiB. The final cut is consistent across partitions, and delays sealing and compaction. All
partitions are copied up to it, which now takes little time.

A failed attempt is retried with new cuts, and continues from the manifests that it has written.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import NamedTuple, Protocol

from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.archive.backup_objects.point import BackupPoint, PartitionBackup
from millstream_server.backup.copying.plan import CopyPlan
from millstream_server.backup.rounds.assembly import LostObjects, PointAssembly
from millstream_server.backup.rounds.checkpoints import CheckpointStore
from millstream_server.backup.rounds.cut import CUT_EXPIRY_S, Cut, CutPartition
from millstream_server.backup.rounds.progress import RoundProgress
from millstream_server.backup.rounds.schemas import SchemaCopier
from millstream_server.storage.model.log_key import LogKey

# A final cut delays sealing and compaction, so larger backlogs are copied before it.
_BACKLOG_BYTES = 16 * 1024 * 1024
# A failure costs at most one step of a partition's copy, and an interruption a few steps.
_STEP_BYTES = 64 * 1024 * 1024
_STEPS_PER_CHECKPOINT = 18
# The pauses between attempts, which together outlast a failover.
_PAUSES_S = (0.1, 0.4, 1.0, 2.0, 4.0, 4.0, 4.0)
# No retry can help with these reasons.
_FINAL = (Reason.UNSUPPORTED, Reason.PERMISSION_DENIED, Reason.UNAUTHENTICATED)


class CutSource(Protocol):
    """The cluster to back up. The methods raise ServiceError."""

    async def take(self, *, is_final: bool) -> Cut:
        """Capture the logs."""

    async def renew(self, cut_id: bytes, *, release: bool) -> None:
        """Postpone the expiry of a cut, or release it."""

    async def export_schemas(self) -> bytes:
        """Return the encoded schema registry, with every acknowledged change."""


class CopyTask(Struct, frozen=True):
    """A partition whose manifest must be brought up to date."""

    key: LogKey
    topic: str
    previous: PartitionBackup | None
    # The broker that has the captured log. None: only apply the retention and the erasures.
    leader_id: int | None
    # As in ``CopyPlan``.
    lost: tuple[str, ...] = ()
    is_deleted: bool = False
    # The progress of an interrupted round, which replaces ``previous`` if it agrees with the log.
    checkpointed: PartitionBackup | None = None
    # True if the continuous backup may discard records that the log has lost.
    force: bool = False
    # False if the continuous backup must add no references to the archive's segments.
    may_share: bool = True
    # The estimated size of the new records. None if there is no log.
    backlog_bytes: int | None = None

    def plan(self, common: CopyPlan) -> CopyPlan:
        """Return the plan for this partition."""
        lost = frozenset(self.lost)
        return replace(common, lost=lost, is_deleted=self.is_deleted, step_bytes=_STEP_BYTES)


#: Runs the copier, and returns each task's result or the reason why its log could not be copied.
#: An exception other than ServiceError fails the round at once.
RunCopyTasks = Callable[
    [Cut, Sequence[CopyTask]], Awaitable[Mapping[LogKey, PartitionBackup | str]]
]


class RoundResult(NamedTuple):
    """A point that is not stored yet."""

    point: BackupPoint
    cut: Cut
    # Why the point lacks the newest records of a partition, by topic name and partition number.
    problems: Mapping[tuple[str, int], str]


class BackupRound:
    """The work between two points."""

    def __init__(
        self,
        cuts: CutSource,
        copy: RunCopyTasks,
        previous: BackupPoint | None,
        *,
        sequence: int,
        retention_ms: int,
        schemas: SchemaCopier,
        checkpoints: CheckpointStore | None = None,
        on_retry: Callable[[str], None] = lambda _: None,
    ) -> None:
        """``on_retry`` receives the reason of each failed attempt that is not the last."""
        self._on_retry = on_retry
        self._cuts = cuts
        self._copy = copy
        self._previous = previous
        self._sequence = sequence
        self._retention_ms = retention_ms
        self._schemas = schemas
        self._checkpoints = checkpoints
        self._progress = RoundProgress(previous)
        self._lost_keys: frozenset[str] = frozenset()
        self._lost = LostObjects()

    async def run(self, lost_keys: Collection[str] = ()) -> RoundResult:
        """Return the next point, in which the objects with ``lost_keys`` are replaced. Raises
        StoreError, and ServiceError if no consistent point can be taken."""
        self._lost_keys = frozenset(lost_keys)
        self._lost = LostObjects(lost_keys)
        if self._checkpoints and self._progress.is_untouched:
            self._progress.resume(await self._checkpoints.load())
        pauses = deque(_PAUSES_S)
        while True:
            failed_offsets = self._progress.failed_offsets
            try:
                return await self._attempt(is_last=not pauses)
            except ServiceError as error:
                # A long copy may meet any number of failovers.
                if self._progress.failed_offsets > failed_offsets:
                    pauses = deque(_PAUSES_S)
                if error.reason in _FINAL or not pauses:
                    raise
                self._on_retry(error.message)
            await asyncio.sleep(pauses.popleft())

    async def _attempt(self, *, is_last: bool) -> RoundResult:
        async with self._cut(is_final=False) as cut:
            await self._copy_logs(cut)
        async with self._cut(is_final=True) as cut:
            # Copying a cut that cannot become a point would only delay the next attempt.
            self._progress.check_skippable(cut, cut.problems(), is_last=is_last)
            problems = await self._copy_logs(cut)
        self._progress.check_skippable(cut, problems, is_last=is_last)
        partitions = cut.partitions()
        named = {}
        for key, problem in problems.items():
            topic, _ = partitions[key]
            named[topic, key.partition] = problem
        copied = self._progress.copied(key for key in partitions if key not in problems)
        return RoundResult(await self._point(cut, copied), cut, named)

    async def _copy_logs(self, cut: Cut) -> dict[LogKey, str]:
        """Return the problems of the partitions that were not copied."""
        progress = self._progress
        progress.note_cut(cut)
        partitions = cut.partitions()
        problems = cut.problems()
        waiting = deque(
            key
            for key, (_, each) in partitions.items()
            if key not in problems
            and (cut.is_final or progress.backlog_bytes(key, each) >= _BACKLOG_BYTES)
        )
        # How far the copies of several steps have got.
        ends: dict[LogKey, int] = {}
        while waiting:
            tasks = []
            size_bytes = 0
            while waiting and size_bytes < _STEPS_PER_CHECKPOINT * _STEP_BYTES:
                key = waiting.popleft()
                topic, partition = partitions[key]
                size_bytes += min(progress.backlog_bytes(key, partition), _STEP_BYTES)
                tasks.append(self._task(key, topic, partition))
            for key, result in (await self._copy(cut, tasks)).items():
                if isinstance(result, str):
                    problems[key] = result
                    continue
                progress.note_copy(key, result)
                if result.is_partial and result.end_offset <= ends.get(key, 0):
                    problems[key] = "its leader changed during the copy"
                elif result.is_partial:
                    ends[key] = result.end_offset
                    waiting.append(key)
            if self._checkpoints and size_bytes >= _BACKLOG_BYTES:
                await self._checkpoints.save(progress.checkpoint())
        advanced = progress.note_failures({key: ends[key] for key in problems if key in ends})
        if advanced:
            raise ServiceError(Reason.UNAVAILABLE, problems[advanced[0]])
        return problems

    def _task(self, key: LogKey, topic: str, partition: CutPartition) -> CopyTask:
        return CopyTask(
            key,
            topic,
            self._progress.newest(key),
            partition.leader_id,
            lost=self._lost.names_in(key),
            checkpointed=self._progress.checkpointed(key),
            backlog_bytes=self._progress.backlog_bytes(key, partition),
        )

    async def _point(self, cut: Cut, copied: Mapping[LogKey, PartitionBackup]) -> BackupPoint:
        assembly = PointAssembly(self._previous, cut, copied, self._lost, self._retention_ms)
        tasks = [
            CopyTask(
                each.key,
                each.topic,
                each.backup,
                leader_id=None,
                lost=each.lost,
                is_deleted=each.is_deleted,
            )
            for each in assembly.carried
        ]
        results = await self._copy(cut, tasks) if tasks else {}
        for key, result in results.items():
            if isinstance(result, str):
                raise ServiceError(Reason.UNAVAILABLE, result)
            assembly.update(key, result)
        point = assembly.point(self._sequence)
        if not cut.schemas_digest:
            return point
        schemas = await self._schemas.copy(
            cut.schemas_digest, self._previous, self._cuts.export_schemas, self._lost_keys
        )
        return replace(point, schemas=schemas)

    @asynccontextmanager
    async def _cut(self, *, is_final: bool) -> AsyncIterator[Cut]:
        cut = await self._cuts.take(is_final=is_final)
        renewing = asyncio.create_task(self._keep_renewing(cut), name="backup-renews-cut")
        try:
            yield cut
        finally:
            renewing.cancel()
            with suppress(ServiceError):  # The cut then expires.
                await self._cuts.renew(cut.cut_id, release=True)

    async def _keep_renewing(self, cut: Cut) -> None:
        while True:
            await asyncio.sleep(CUT_EXPIRY_S / 6)
            with suppress(ServiceError):  # If the cut expires, reading its logs fails.
                await self._cuts.renew(cut.cut_id, release=False)
