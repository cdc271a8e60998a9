"""Drives the restore of each replica: seeding, copying the history, and reporting the progress.

A replica that joins later, or has lost its disk, is seeded like the first ones. Its log is then a
prefix of its leader's, from which it replicates the rest. If the original has meanwhile deleted the
manifest, it starts empty instead.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import structlog

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import backup_metadata_pb2 as pb
from millstream_server.archive.store.errors import StoreError
from millstream_server.backup.broker.restoring.history_copier import HistoryCopier
from millstream_server.backup.broker.restoring.seeder import LogSeeder
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.resources.jobs import run_job
from millstream_server.cluster.backup_calls import report_restores
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.errors import LogChangedError, LogGoneError, StorageError
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_SEEDED_AT_ONCE = 4
_COPIED_AT_ONCE = 2
_CHECK_S = 0.25
_FIRST_RETRY_MS = 500
_RETRY_MS_MAX = 16_000
# Each report is a metadata write, so mere progress is reported less often than an outcome.
_PROGRESS_MS = 3_000
_EXPECTED = (ServiceError, StorageError, StoreError, OSError)


class ReplicaRestorer:
    """Runs a task for each replica that has a restore source, and one that reports for all."""

    def __init__(
        self, replicas: Replicas, thread: Executor, *, on_seeded: Callable[[LogKey], None]
    ) -> None:
        """``thread`` is the one that creates and deletes logs."""
        self._replicas = replicas
        self._context = replicas.context
        self._offload = partial(run_job, thread)
        self._on_seeded = on_seeded
        self._errors: dict[LogKey, str] = {}
        self._unseeded: dict[LogKey, LogConfig] = {}
        self._remaining_bytes: dict[LogKey, int] = {}
        self._tasks: dict[LogKey, asyncio.Task[None]] = {}
        self._reporter = BackgroundTasks()
        self._reporting = asyncio.Lock()
        # Internal topics have their own limit, because the others may wait for ``__erasures``.
        self._seeding = {internal: asyncio.Semaphore(_SEEDED_AT_ONCE) for internal in (False, True)}
        self._copying = asyncio.Semaphore(_COPIED_AT_ONCE)

    def awaits_seed(self, partition: tuple[bytes, int], config: LogConfig) -> bool:
        """Restore a replica if it has a source. Return True until its log can be opened."""
        key = LogKey(*partition)
        if self._source(key) is not None:
            if self._context.directory.is_new(key):
                self._unseeded[key] = config
            if key not in self._tasks:
                self._tasks[key] = asyncio.create_task(self._restore(key), name="broker-restores")
            if not self._reporter:
                self._reporter.start("broker-reports-restores", self._report)
        return key in self._unseeded

    async def close(self) -> None:
        """Stop all work. The next start continues it."""
        await self._reporter.stop()
        tasks = list(self._tasks.values())
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._tasks.clear()

    def _source(self, key: LogKey) -> pb.RestoreSource | None:
        image = self._context.cluster.image
        state = image.partition(*key)
        is_own = state is not None and self._context.node_id in state.replicas
        return image.backups.source(*key) if is_own else None

    async def _restore(self, key: LogKey) -> None:
        backoff = Backoff(_FIRST_RETRY_MS, _RETRY_MS_MAX)
        delay_s = _CHECK_S
        while self._source(key) is not None:
            try:
                while await self._step(key):
                    self._errors.pop(key, None)
                    backoff.reset()
                    delay_s = _CHECK_S
                self._errors.pop(key, None)
            except LogChangedError, LogGoneError:
                pass
            except Exception as error:  # noqa: BLE001 - reported, and must not stop the retries
                self._failed(key, error)
                delay_s = backoff.next_s()
            await asyncio.sleep(delay_s)
        del self._tasks[key]
        self._errors.pop(key, None)
        self._remaining_bytes.pop(key, None)
        if self._unseeded.pop(key, None) is not None:
            self._on_seeded(key)

    def _failed(self, key: LogKey, error: Exception) -> None:
        topic = self._context.cluster.image.topics.get(key.topic_id)
        reason = str(error) or type(error).__name__
        if topic is not None and self._errors.get(key) != reason:
            self._errors[key] = reason
            log = _log.warning if isinstance(error, _EXPECTED) else _log.exception
            log(
                "restoring a replica failed, retrying",
                topic=topic.name,
                partition=key.partition,
                reason=reason,
            )

    async def _step(self, key: LogKey) -> bool:
        """Seed the log or copy a segment. Return False if there is nothing to do."""
        source = self._source(key)
        if source is None:
            return False
        if key in self._unseeded:
            await self._seed(key)
            return True
        replica = self._replicas.by_key.get(key)
        if replica is None or replica.log.failure or replica.settings.tiering:
            return False
        if not replica.log.has_evicted or self._is_done(key, source):
            return False
        if key not in self._errors and any(other not in self._errors for other in self._unseeded):
            return False  # Partitions that are still offline come first.
        history = HistoryCopier(self._replicas, replica, source, self._offload)
        async with self._copying:
            await history.copy_segment()
            self._remaining_bytes[key] = await history.remaining_bytes()
        return True

    async def _seed(self, key: LogKey) -> None:
        context = self._context
        async with self._reporting:
            # After a repair, the source must stay although the former log no longer needed it.
            source = self._source(key)
            if source and self._reported(source).is_done:
                await report_restores(context.cluster, [self._progress(key, source)])
        source = self._source(key)
        if source is None:
            return
        topic = context.cluster.image.topics[key.topic_id]
        config = self._unseeded[key]
        try:
            async with self._seeding[topic.internal]:
                await LogSeeder(self._replicas, topic, source, config, self._offload).seed()
        except _EXPECTED as error:
            if not self._may_start_empty(key):
                raise
            self._failed(key, error)
            await self._offload(partial(context.directory.create_log, *key, config))
        if key.topic_id not in context.cluster.image.topics:
            await self._offload(partial(context.directory.set_aside_log, *key))
        del self._unseeded[key]
        self._on_seeded(key)

    def _may_start_empty(self, key: LogKey) -> bool:
        """Return True if this replica cannot be elected before it has caught up with a leader."""
        state = self._context.cluster.image.partition(*key)
        if state is None or state.leader_id is None:
            return False
        return self._context.node_id not in (*state.isr, *state.elr, *state.last_known_elr)

    # Reporting

    async def _report(self) -> None:
        clock = self._context.clock
        due_ms = 0
        while self._tasks:
            await asyncio.sleep(_CHECK_S)
            is_due = clock.monotonic_ms() >= due_ms
            if is_due:
                due_ms = clock.monotonic_ms() + _PROGRESS_MS
            async with self._reporting:
                with suppress(ServiceError):  # The image still lacks them, so they are sent again.
                    await report_restores(self._context.cluster, self._news(with_progress=is_due))

    def _news(self, *, with_progress: bool) -> list[pb.RestoreReport]:
        news = []
        for key in self._tasks:
            source = self._source(key)
            if source is not None:
                old = self._reported(source)
                new = self._progress(key, source)
                has_changed = (old.remaining_bytes, old.error) != (new.remaining_bytes, new.error)
                if old.is_done != new.is_done or (with_progress and has_changed):
                    news.append(new)
        return news

    def _reported(self, source: pb.RestoreSource) -> pb.RestoreReport:
        own = self._context.node_id, self._context.cluster.node_epoch
        found = (each for each in source.reports if (each.node_id, each.node_epoch) == own)
        return next(found, pb.RestoreReport())

    def _is_done(self, key: LogKey, source: pb.RestoreSource) -> bool:
        replica = self._replicas.by_key.get(key)
        if replica is None or replica.log.failure is not None:
            return False
        log = replica.log
        pointer = self._context.cluster.image.archive.pointer(*key)
        if log.end_offset < source.end_offset and self._may_start_empty(key):
            return False  # It may still skip the records that its leader has not copied.
        return not log.has_evicted or (
            pointer is not None and pointer.end_offset >= log.evicted_end
        )

    def _progress(self, key: LogKey, source: pb.RestoreSource) -> pb.RestoreReport:
        context = self._context
        report = pb.RestoreReport(
            topic_id=key.topic_id,
            partition=key.partition,
            node_id=context.node_id,
            node_epoch=context.cluster.node_epoch,
            is_done=self._is_done(key, source),
        )
        if not report.is_done:
            pointer = context.cluster.image.archive.pointer(*key)
            remaining_bytes = self._remaining_bytes.get(key, source.size_bytes)
            report.remaining_bytes = max(
                1, remaining_bytes - (pointer.size_bytes if pointer else 0)
            )
            status = context.archiving.partitions.get(key)
            report.error = self._errors.get(
                key, (status.conflict or status.error) if status else ""
            )
        return report
