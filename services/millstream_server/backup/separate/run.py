"""One run of ``millstream backup URL``."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import NamedTuple

import structlog

from millstream.record import CorruptBatchError
from millstream.v1 import backup_service_pb2 as pb
from millstream_protocol.errors import ServiceError
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.backup.copying.copier import Copier, Rewrite
from millstream_server.backup.copying.plan import CopyPlan
from millstream_server.backup.format.point import PartitionBackup, Point
from millstream_server.backup.garbage import delete_all, find_garbage
from millstream_server.backup.loader import BackupLoader
from millstream_server.backup.points import publish_point, write_point
from millstream_server.backup.rounds.checkpoints import Checkpoints
from millstream_server.backup.rounds.cut import Cut
from millstream_server.backup.rounds.round import CopyTask, Round
from millstream_server.backup.separate.client import BackupClient
from millstream_server.backup.separate.remote_log import RemoteLog
from millstream_server.backup.separate.rollbacks import has_diverged
from millstream_server.backup.separate.tickets import Ticket
from millstream_server.backup.verification import Problem, verify
from millstream_server.erasure.offsets import Erasure
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_CONCURRENT_PARTITIONS = 6


class Outcome(NamedTuple):
    """A published point, and why it lacks the newest records of some partitions."""

    point: Point
    problems: Mapping[tuple[str, int], str]
    # The missing and corrupt objects of the previous point.
    lost: Sequence[Problem]


class SeparateBackup:
    """Brings a separate backup up to date. If this is interrupted, the last point stays valid."""

    def __init__(
        self,
        client: BackupClient,
        destination: pb.BeginBackupResponse,
        store: ObjectStore,
        random: Random,
        rewrite: Rewrite,
    ) -> None:
        self._client = client
        self._destination = destination
        self._root = destination.root
        self._store = store
        self._random = random
        self._loader = BackupLoader(store)
        self._copier = Copier(self._loader, asyncio.to_thread, random, rewrite)
        self._ticket = Ticket(store, destination.root, random)
        self._erasures: Sequence[Erasure] = ()
        # True if the cluster has a record of the previous point, so that it was not rolled back.
        self._is_known = False
        self._copied: set[LogKey] = set()

    async def run(self, corrupt: Sequence[Problem] = ()) -> Outcome:
        """Publish a new point without missing or ``corrupt`` objects, and delete the garbage.
        Raises ServiceError and StoreError."""
        store, ticket = self._store, self._ticket
        previous = await ticket.take()
        lost = {problem.key: problem for problem in corrupt}
        if previous:
            self._is_known = previous.cut_ms == self._destination.cut_ms
            listed = await verify(self._loader, self._root, previous, None)
            lost |= {problem.key: problem for problem in listed.problems}
        work = Round(
            self._client,
            self._copy,
            previous,
            sequence=ticket.sequence,
            retention_ms=self._destination.retention_ms,
            checkpoints=Checkpoints(
                self._loader, self._root, previous, ticket.sequence, self._random
            ),
        )
        try:
            point, cut, problems = await work.run(lost)
        except StoreError:
            if (later := await ticket.later_point()) is None:
                raise
            return await self._yield_to(later, corrupt)
        if later := await ticket.later_point():
            return await self._yield_to(later, corrupt)
        ref = await write_point(store, self._root, point, self._random)
        await publish_point(store, self._root, ref, point)
        # A restore may still be reading the previous point. But erased records must go at once.
        if previous and any(old.erasure < cut.erasure for _, old in previous.partitions("")):
            previous = None
        is_clean = await self._collect(previous) == point
        # The reported age of a backup keeps growing while it misses a partition.
        complete_ms = 0 if problems else cut.cut_ms
        await self._client.finish(
            self._destination.url, complete_ms, cut.erasure if is_clean else 0
        )
        return Outcome(point, problems, list(lost.values()))

    async def _yield_to(self, later: Point, corrupt: Sequence[Problem]) -> Outcome:
        await self._collect(None)
        return Outcome(later, {}, corrupt)

    async def _collect(self, kept: Point | None) -> Point | None:
        """Delete what neither the newest point nor ``kept`` needs, and return the newest point.
        Returns None if this is left to a concurrent run."""
        if (newest := await self._ticket.release()) is None:
            return None
        garbage = None
        if kept is not None:
            with suppress(StoreError):  # A point that has lost a manifest is not worth keeping.
                garbage = await find_garbage(self._loader, self._root, [newest, kept])
        try:
            if garbage is None:
                garbage = await find_garbage(self._loader, self._root, [newest])
        except StoreError:
            if await self._ticket.later_point() is None:
                raise
            return None
        await delete_all(self._store, garbage)
        return newest

    async def _copy(
        self, cut: Cut, tasks: Sequence[CopyTask]
    ) -> dict[LogKey, PartitionBackup | str]:
        if len(self._erasures) < cut.erasure:
            self._erasures = await self._client.erasures(cut.erasure)
        plan = CopyPlan(
            sequence=self._ticket.sequence,
            now_ms=cut.cut_ms,
            retention_ms=self._destination.retention_ms,
            erasures=self._erasures,
        )
        results, waiting = {}, iter(tasks)

        async def work() -> None:
            for task in waiting:
                results[task.key] = await self._copy_partition(cut, task, plan)

        try:
            async with asyncio.TaskGroup() as workers:
                for _ in range(_CONCURRENT_PARTITIONS):
                    workers.create_task(work())
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None
        return results

    async def _copy_partition(
        self, cut: Cut, task: CopyTask, plan: CopyPlan
    ) -> PartitionBackup | str:
        folder, source = PartitionFolder(self._root, task.topic, *task.key), None
        try:
            if task.leader_id is not None:
                source = await RemoteLog.open(self._client, task.leader_id, cut.cut_id, task.key)
            previous = await self._previous_of(task, source) if source else task.previous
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
        self._copied.add(task.key)
        return backup

    async def _previous_of(self, task: CopyTask, source: RemoteLog) -> PartitionBackup | None:
        is_trusted = self._is_known or task.key in self._copied
        if is_trusted or not task.previous or not await has_diverged(task.previous, source):
            return task.previous
        _log.warning(
            "the log may have been rolled back, so it is copied again",
            topic=task.topic,
            partition=task.key.partition,
        )
        return None
