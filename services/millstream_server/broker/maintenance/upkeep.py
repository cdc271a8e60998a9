"""A broker's periodic tasks: retention, eviction, recovery points and emptying the trash."""

import asyncio
from functools import partial

import structlog

from millstream_metadata.clock.timeline import Timeline
from millstream_server.broker.disk_space.eviction import Eviction
from millstream_server.broker.lifecycle.reconciler import Reconciler
from millstream_server.broker.maintenance.overdue_records import has_overdue_records
from millstream_server.broker.monitoring.metrics import BrokerMetrics
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.unsealed import lasting_bytes
from millstream_server.broker.replication.followed_partitions import FollowedPartitions
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.storage.model.errors import StorageError
from millstream_server.storage.model.producers import IDLE_PRODUCERS_KEPT, ProducerState

_log = structlog.get_logger()
_ANSWERED_POLL_S = 0.02


class Upkeep:
    """Maintains the logs of one broker. It runs on the event loop, and disk work runs on
    threads."""

    def __init__(
        self,
        replicas: Replicas,
        reconciler: Reconciler,
        followed: FollowedPartitions,
        metrics: BrokerMetrics,
        thread: Executor,
    ) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._reconciler = reconciler
        self._followed = followed
        self._metrics = metrics
        self._thread = thread
        self._eviction = Eviction(replicas)
        self._retained_ms = replicas.context.clock.monotonic_ms()
        self._started_ms = replicas.context.clock.wall_ms()
        if not self._context.directory.logs:
            self._context.cluster.retention.note_inspection(has_overdue_records=False)

    async def run(self) -> None:
        """Run the periodic tasks until the task is cancelled."""
        interval_s = self._context.config.upkeep_interval_ms / 1000
        while True:
            try:
                await self.turn()
            except (StorageError, OSError) as error:
                _log.error("retention or removal of deleted logs failed", reason=str(error))
            await asyncio.sleep(interval_s)

    async def turn(self) -> None:
        """Run the tasks that are due."""
        context = self._context
        context.counters.sort_observations()
        offline = context.directory.offline_reason
        if offline is not None:
            context.disk.go_offline(offline)
            return
        now_ms = context.clock.monotonic_ms()
        context.writer.maintain(now_ms)
        self._reconciler.try_again()
        is_freeing = self._eviction.is_freeing()
        self._metrics.disk_usage = await context.disk.read_usage(self._thread)
        due = now_ms - self._retained_ms >= context.config.retention_interval_ms
        soon = context.directory.retention_due
        keys: list[tuple[bytes, int]] = [soon.pop() for _ in range(len(soon))]
        if due:
            self._retained_ms = now_ms
            keys = list(self._replicas.by_key)
        if context.cluster.retention.needs_inspection:
            keys = await self._inspected(keys)
        for key in keys:
            replica = self._replicas.by_key.get(key)
            if replica is not None:
                self._retain(replica, expires_producers=due)
        if context.archiving.is_configured:
            await self._eviction.turn(is_freeing=is_freeing)

    async def _inspected(self, keys: list[tuple[bytes, int]]) -> list[tuple[bytes, int]]:
        """Search for overdue records before retention deletes any, and return the logs to which
        retention may be applied. The first search covers all logs. Later searches find the records
        that a replaced broker has replicated since."""
        cluster = self._context.cluster
        directory = self._context.directory
        if cluster.retention.is_inspected:
            logs = [log for key in keys if (log := directory.logs.get(key)) is not None]
        elif cluster.in_session():  # The image is current.
            logs = list(directory.all_logs())
        else:
            return []
        filled = {log.key: log for log in logs if log.size_bytes}
        found = await has_overdue_records(self._replicas, filled.values(), self._started_ms)
        cluster.retention.note_inspection(has_overdue_records=found)
        self._reconciler.follow_default_retention()
        return [key for key in keys if key in filled]

    async def free_disk(self) -> None:
        """Remove deleted files until the task is cancelled. After each step, pause for as long as
        the step took, to leave disk time for other work."""
        context = self._context
        while True:
            began_ms = context.clock.monotonic_ms()
            more = False
            if context.disk.offline is None:
                new_per_s = context.cold_reads.new_bytes_per_s(context.loop_time())
                step = partial(context.directory.trash.free_some, new_per_s)
                try:
                    more = await run_job(self._thread, step)
                except StorageError as error:
                    _log.error("removing deleted files failed", reason=str(error))
            took_ms = context.clock.monotonic_ms() - began_ms
            await asyncio.sleep((took_ms + 1 if more else context.config.upkeep_interval_ms) / 1000)

    def _retain(self, replica: Replica, *, expires_producers: bool = False) -> None:
        """Apply retention to a log, and notify its readers."""
        context = self._context
        log = replica.log
        if log.failure is not None:
            return

        def done(removed: int | None, error: StorageError | None) -> None:
            if error is not None:
                replica.note_failure(error)
            elif removed or log.is_trimming:
                replica.deliver([])
                self._followed.start_may_have_moved(log.key)
                self._retain(replica)

        # A follower that has sealed less than its leader is larger, and would delete too much.
        by_size = replica.state.leading or not (replica.settings.sealing or log.sealer.has_sealed)
        now = context.clock.timeline()
        job = partial(
            log.retain,
            now,
            replica.retention_end(),
            expiry_end=replica.expiry_end(),
            by_size=by_size,
            lasting_bytes=lasting_bytes(context, replica),
        )
        context.writer.run(log, job, done)
        if expires_producers:
            self._expire_producers(replica, now)

    def _expire_producers(self, replica: Replica, now: Timeline) -> None:
        log = replica.log
        if len(log.producers) <= IDLE_PRODUCERS_KEPT:
            return

        def done(expired: dict[int, ProducerState] | None, error: StorageError | None) -> None:
            if error is not None:
                replica.note_failure(error)
            elif expired:
                log.forget_producers(expired)

        job = partial(log.expire_producers, now, replica.last_stable_offset)
        self._context.writer.run(log, job, done)

    async def answered(self) -> None:
        """Wait until every append has its result. This polls, since only shutdown needs it."""
        while self._anything_waits():  # noqa: ASYNC110
            await asyncio.sleep(_ANSWERED_POLL_S)

    def _anything_waits(self) -> bool:
        return any(
            replica.state.waiting or replica.checking or replica.rewriting
            for replica in self._replicas.by_key.values()
        )
