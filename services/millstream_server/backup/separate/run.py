"""One run of ``millstream backup URL``."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import NamedTuple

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
from millstream_server.backup.rounds.cut import Cut
from millstream_server.backup.rounds.round import CopyTask, Round
from millstream_server.backup.separate.client import BackupClient
from millstream_server.backup.separate.remote_log import RemoteLog
from millstream_server.backup.separate.tickets import Ticket
from millstream_server.erasure.offsets import Erasure
from millstream_server.storage.model.log_key import LogKey

_CONCURRENT_PARTITIONS = 6


class Outcome(NamedTuple):
    """A published point, and why it lacks the newest records of some partitions."""

    point: Point
    problems: Mapping[tuple[str, int], str]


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

    async def run(self) -> Outcome:
        """Publish a new point, and delete the garbage. Raises ServiceError and StoreError."""
        store, ticket = self._store, self._ticket
        previous = await ticket.take()
        retention_ms = self._destination.retention_ms
        work = Round(
            self._client, self._copy, previous, sequence=ticket.sequence, retention_ms=retention_ms
        )
        try:
            point, cut, problems = await work.run()
        except StoreError:
            if (later := await ticket.later_point()) is None:
                raise
            return await self._yield_to(later)
        if later := await ticket.later_point():
            return await self._yield_to(later)
        ref = await write_point(store, self._root, point, self._random)
        await publish_point(store, self._root, ref, point)
        # A restore may still be reading the previous point. But erased records must go at once.
        if previous and any(old.erasure < cut.erasure for _, old in previous.partitions("")):
            previous = None
        is_clean = await self._collect(previous) == point
        await self._client.finish(self._destination.url, cut.cut_ms, cut.erasure if is_clean else 0)
        return Outcome(point, problems)

    async def _yield_to(self, later: Point) -> Outcome:
        await self._collect(None)
        return Outcome(later, {})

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
            return await self._copier.copy(folder, task.previous, source, plan)
        except ServiceError as error:
            return error.message
        except CorruptBatchError as error:
            return f"a batch is corrupt: {error}"
