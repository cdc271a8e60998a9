"""Decides when the continuous backup takes a point, finishes an erasure and collects garbage.

A *round* takes one point. The driver publishes the committed point if its predecessor failed to,
takes a cut, has every leader copy its new records, and commits and publishes the result. Rounds
begin at every ``backup.interval.ms``, and on request: for example, `millstream backup` calls
``run_now`` on any broker, which passes the request to the driving one.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import structlog

from millstream.shared.backoff import Backoff
from millstream.shared.wording import counted
from millstream.v1.monitoring_service_pb2 import RestorableTopic
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.backup_metadata_pb2 import BackupCommit
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.state.presences import DeletionsSuspendedError
from millstream_server.backup.broker.continuous.failures import reason_of
from millstream_server.backup.broker.continuous.garbage_collector import (
    BackupGarbageCollector,
    purge,
)
from millstream_server.backup.broker.continuous.leader_calls import LeaderCalls
from millstream_server.backup.broker.continuous.next_point import NextPoint
from millstream_server.backup.broker.continuous.published import (
    check_new_start,
    ensure_published,
    explain_lost_point,
)
from millstream_server.backup.broker.continuous.store_retries import StoreRetries
from millstream_server.backup.broker.monitoring.progress import BackupProgress
from millstream_server.backup.broker.rules.commits import PublishedPoint
from millstream_server.backup.broker.rules.purging import erasures_to_purge
from millstream_server.backup.broker.rules.schedule import RoundSchedule
from millstream_server.backup.integrity.defects import defect_problem, first_defect
from millstream_server.backup.rounds.round import CutSource
from millstream_server.cluster.backup_calls import report_backup_erased

_log = structlog.get_logger()
# The delay before the first retry, which then doubles up to 16 s.
_RETRY_MS = 250


class BackupDriver:
    """Runs on every broker with an archive, but acts only on the one that maintains the archive.
    If two brokers act at once, the commit of one fails."""

    def __init__(
        self,
        context: ArchiverContext,
        cuts: CutSource,
        leaders: LeaderCalls,
        progress: BackupProgress,
    ) -> None:
        self._context = context
        self._cluster = context.broker.cluster
        self._clock = context.clock
        self._cuts = cuts
        self._leaders = leaders
        self._progress = progress
        self._interval_ms = context.config.backup_interval_ms
        # The callers that wait for the next round, each for its failure or None.
        self._requests: list[asyncio.Future[ServiceError | None]] = []
        # The objects that the next round replaces. A failed repair must not fail later rounds.
        self._lost_keys: list[str] = []
        # The requests that allow their round to discard the records that logs have lost.
        self._forcing: list[asyncio.Future[ServiceError | None]] = []
        self._is_requested = asyncio.Event()
        self._schedule = RoundSchedule(self._interval_ms, self._clock.monotonic_ms())
        self._resign()

    def _resign(self) -> None:
        self._next: NextPoint | None = None
        self._is_new_driver = True
        self._published: BackupCommit | None = None
        self._round_backoff = Backoff(_RETRY_MS)
        self._erasure_backoff = Backoff(_RETRY_MS)
        self._cleanup_backoff = Backoff(_RETRY_MS)
        self._skipped = ""
        self._defect = ""
        self._lost_point = ""
        # Why the last attempt of the round in progress has failed.
        self._retried = ""
        self._progress.deleted_topics = ()

    async def run_now(self, lost_keys: Sequence[str] = (), *, force: bool = False) -> None:
        """Return once a point that was cut after this call is published. Raises ServiceError."""
        driver_id = self._context.maintainer_id
        if driver_id is None or driver_id == self._context.broker.node_id:
            await self.request_round(lost_keys, force=force)
        else:
            await self._leaders.request_round(driver_id, lost_keys, force=force)

    async def request_round(self, lost_keys: Sequence[str], *, force: bool) -> None:
        """Like ``run_now``, but fail unless this broker drives the rounds."""
        self._lost_keys += lost_keys
        request = asyncio.get_running_loop().create_future()
        self._requests.append(request)
        if force:
            self._forcing.append(request)
        self._is_requested.set()
        if error := await request:
            raise ServiceError(error.reason, f"the backup failed: {error.message}")

    async def run(self) -> None:
        """Work until the task is cancelled. A long scan for garbage does not delay the rounds."""
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._collect(), name="backup-collects-garbage")
                while True:
                    await self._pause()
                    await self._step()
        finally:
            stopping = ServiceError(Reason.NODE_SHUTTING_DOWN, "the broker is stopping")
            self._respond(len(self._requests), stopping)

    async def _pause(self) -> None:
        pause_ms = min(self._context.interval_ms, self._interval_ms or self._context.interval_ms)
        timer = self._context.broker.call_later(pause_ms / 1000, self._is_requested.set)
        await self._is_requested.wait()
        self._is_requested.clear()
        timer.cancel()

    @property
    def _has_archive(self) -> bool:
        return bool(self._cluster.image.archive.archive_id)

    @property
    def _is_driving(self) -> bool:
        is_chosen = self._context.maintainer_id == self._context.broker.node_id
        return is_chosen and self._has_archive and self._cluster.in_session()

    async def _step(self) -> None:
        self._observe()
        count = len(self._requests)
        now_ms = self._clock.monotonic_ms()
        if not self._is_driving:
            self._resign()
            self._respond(count, ServiceError(Reason.UNAVAILABLE, "no broker can drive it yet"))
        elif count or now_ms >= self._round_backoff.retry_at_ms:
            if count or self._is_round_due(now_ms):
                self._respond(count, await self._attempt(self._round_backoff, self._take_point))
            elif self._published != self._schedule.commit:
                await self._attempt(self._round_backoff, self._publish)
        if self._is_driving and now_ms >= self._erasure_backoff.retry_at_ms:
            await self._attempt(self._erasure_backoff, self._finish_erasures)
        self._report()

    def _observe(self) -> None:
        wall_ms = self._clock.wall_ms()
        commit = self._cluster.image.backups.commit
        if self._interval_ms and self._has_archive and self._progress.expected_since_ms is None:
            self._progress.expected_since_ms = wall_ms
        self._schedule.observe(commit, wall_ms=wall_ms, now_ms=self._clock.monotonic_ms())

    def _is_round_due(self, now_ms: int) -> bool:
        image = self._cluster.image
        return self._schedule.is_due(
            image.backups,
            awaits_import=bool(self._progress.import_problem) and image.awaits_import,
            wall_ms=self._clock.wall_ms(),
            now_ms=now_ms,
        )

    def _respond(self, count: int, error: ServiceError | None) -> None:
        for request in self._requests[:count]:
            if not request.done():
                request.set_result(error)
        del self._requests[:count]
        self._forcing = [request for request in self._forcing if not request.done()]

    async def _attempt(
        self, retry: Backoff, work: Callable[[], Awaitable[object]]
    ) -> ServiceError | None:
        """Return the failure, if any, after recording it."""
        failure = None
        try:
            await work()
        except DeletionsSuspendedError:  # ``PresenceMonitor`` reports a copy of the cluster.
            retry.fail("", self._clock.monotonic_ms())
        except Exception as error:  # noqa: BLE001 - no failure may stop the backups for good
            reason = reason_of(error)
            if not retry.reason:
                _log.warning("the continuous backup cannot be updated", reason=reason)
            self._progress.failures += 1
            retry.fail(reason, self._clock.monotonic_ms())
            kind = error.reason if isinstance(error, ServiceError) else Reason.UNAVAILABLE
            failure = ServiceError(kind, reason)
        else:
            retry.reset()
        self._report()
        return failure

    def _note_retry(self, reason: str) -> None:
        """Report the failure at once, because all attempts of a round can take minutes."""
        if reason != self._retried:
            _log.info("a round of the continuous backup is retried", reason=reason)
        self._retried = reason
        self._report()

    def _report(self) -> None:
        failure = self._round_backoff.reason or self._erasure_backoff.reason
        self._progress.error = (
            failure or self._lost_point or self._skipped or self._defect or self._retried
        )
        self._progress.cleanup_error = self._cleanup_backoff.reason

    async def _take_point(self) -> None:
        lost_keys = self._lost_keys
        self._lost_keys = []
        self._context.suspects.backup_keys.update(lost_keys)
        force = any(not request.done() for request in self._forcing)
        previous = await self._publish()
        if self._next is None or not self._next.follows(previous):
            if previous.is_lost:
                if not force:
                    await check_new_start(self._context, previous)
                _log.warning("the continuous backup is lost, so all records are copied again")
            self._next = NextPoint(
                self._context,
                self._cuts,
                self._leaders,
                previous,
                self._note_retry,
                # Without an interval, no later round would free the additional objects.
                follows_failover=self._is_new_driver and self._interval_ms > 0,
            )
        try:
            problems = (await self._next.take(lost_keys, force=force)).problems
        finally:
            self._retried = ""
        self._next = None
        self._is_new_driver = False
        self._skipped = ""
        if problems:
            (topic, number), problem = min(problems.items())
            count = counted(len(problems), "partition")
            self._skipped = f"the last round skipped {count}, such as {topic}:{number}: {problem}"
        self._defect = await self._describe_defect(await self._publish())

    async def _describe_defect(self, published: PublishedPoint) -> str:
        """A round does not read the objects that it keeps, so its success does not clear them."""
        context = self._context
        suspected = context.suspects.backup_keys
        if not suspected or published.point is None:
            return ""
        defect = await first_defect(context.pins.loader, published.root, published.point, suspected)
        return defect_problem(defect, context.archive.store.url) if defect else ""

    async def _publish(self) -> PublishedPoint:
        published = await StoreRetries(self._clock).run(partial(ensure_published, self._context))
        self._published = published.image.backups.commit
        self._lost_point = explain_lost_point(self._context, published) if published.is_lost else ""
        self._progress.deleted_topics = [
            RestorableTopic(
                name=topic.name,
                size_bytes=sum(backup.size_bytes for backup in topic.partitions),
                expiry_ms=self._clock.timeline().as_known().corrected(topic.deleted_ms)
                + self._context.config.backup_retention_ms,
            )
            for topic in (published.point.topics if published.point else ())
            if topic.deleted_ms is not None
        ]
        return published

    async def _finish_erasures(self) -> None:
        applied = erasures_to_purge(self._cluster.image.backups)
        if applied:
            self._next = None  # The purge may delete the objects of its failed attempts.
            topic_ids = {topic_id for erasure in applied for topic_id in erasure.topic_ids}
            await purge(self._context, sorted(topic_ids))
            await report_backup_erased(self._cluster, applied[-1].number)

    async def _collect(self) -> None:
        collector = BackupGarbageCollector(self._context)
        while True:
            await asyncio.sleep(self._context.interval_ms / 1000)
            # A failing round reports the cause that would also fail the scan.
            if self._is_driving and not self._round_backoff.reason and collector.is_due():
                await self._attempt(self._cleanup_backoff, collector.run)
