"""Seals the logs of a broker: one rewrite at a time, or several while it falls behind.

One task watches the logs without I/O, so the backlog is measured even while a rewrite hangs.
Another task plans and runs the work that the first has found. The append path knows nothing of
either, so producers never wait for a backlog.
"""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.unsealed import has_sealable_backlog, is_in_isr
from millstream_server.broker.resources.jobs import run_job
from millstream_server.logs.fields.version import PARSER_VERSION
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.sealing.broker.backlog import LogBacklog, SealBacklog
from millstream_server.sealing.broker.copies.downloads import Leaders
from millstream_server.sealing.broker.copies.mirror import SegmentMirror
from millstream_server.sealing.broker.copies.rules import CopyWaits
from millstream_server.sealing.broker.lasting_backlog import LastingBacklog
from millstream_server.sealing.broker.rewriter import SegmentRewriter
from millstream_server.sealing.broker.rules import (
    QUIET_MS_PARTS,
    RewriteBackoffs,
    RewriteQueue,
    TailWatcher,
    WorkerLimit,
    ample_bytes,
    free_bytes_min,
    worker_limit,
)
from millstream_server.storage.log.log_sealer import SealPlan, UnsealedBacklog
from millstream_server.storage.model.errors import (
    DiskFullError,
    LogChangedError,
    LogGoneError,
    StorageError,
)
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.seal_plan import RewriteKind, SealPolicy

_log = structlog.get_logger()
_INTERVAL_MS_MAX = 1_000
# One pass checks this many idle logs for changes, so its cost does not grow with their number. It
# also inspects some unchanged ones, in which a merge or a refresh may have become due.
_CHECKED_PER_PASS = 1_000
_UNCHANGED_PER_PASS = 100
# The number of logs after which a pass lets other tasks run.
_LOGS_PER_STEP = 250
_NOT_TRIMMED = "deleted records are still on disk"


class _WatchedReplica:
    """The scheduler's state of one replica."""

    __slots__ = (
        "failures",
        "idle_at",
        "planned_start",
        "replica",
        "retry_free_bytes",
        "seen_offset",
        "settled_offset",
        "tail",
        "waits",
    )

    def __init__(self, replica: Replica) -> None:
        self.replica = replica
        self.tail = TailWatcher()
        self.failures = RewriteBackoffs()
        self.waits = CopyWaits()
        # After a lack of disk space, the free space from which the failures are outdated.
        self.retry_free_bytes: int | None = None
        # The last stable offset in the latest pass, and in the one before. Only records below the
        # latter are sealed, so that consumers that keep up never need a worker.
        self.seen_offset = self.settled_offset = 0
        # The log start offset at the last plan.
        self.planned_start = 0
        # The log start and end offsets, if the log had no work at its last inspection.
        self.idle_at: tuple[int, int] | None = None


class SealingScheduler:
    """Schedules the rolls and rewrites. It runs on the event loop."""

    def __init__(
        self,
        replicas: Replicas,
        thread: Executor,
        rewriter: SegmentRewriter,
        leaders: Leaders,
        backlog: SealBacklog,
        lasting_backlog: LastingBacklog,
    ) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._thread = thread
        self._rewriter = rewriter
        self._leaders = leaders
        self._backlog = backlog
        self._lasting_backlog = lasting_backlog
        self._interval_ms = min(_INTERVAL_MS_MAX, replicas.context.config.seal_ms // 4)
        self._mirror = SegmentMirror(self._context, leaders, rewriter, self._interval_ms)
        self._watched: dict[LogKey, _WatchedReplica] = {}
        self._to_plan: dict[LogKey, None] = {}
        self._to_roll: dict[LogKey, None] = {}
        self._to_rewrite = RewriteQueue()
        # The rewrites in progress, and how many there may be.
        self._running: set[LogKey] = set()
        self._running_max = 1
        self._found_work = asyncio.Event()
        # The logs of the latest pass, and the replicas that the current round has yet to check.
        self._inspected: list[_WatchedReplica] = []
        self._round: list[Replica] = []
        self._rounds = 0

    # Finding work

    async def watch(self) -> None:
        """Inspect the logs periodically until the task is cancelled."""
        while True:
            await asyncio.sleep(self._interval_ms / 1000)
            await self._inspect_all()

    async def _inspect_all(self) -> None:
        clock = self._context.clock
        failure = ""
        backlogs: dict[LogKey, LogBacklog] = {}
        # The backlog of a replica that catches up says nothing about the speed of sealing.
        in_sync: dict[LogKey, int] = {}
        now = clock.timeline().as_known()
        for count, watched in enumerate(self._due_for_inspection(), start=1):
            replica = watched.replica
            unsealed_bytes, appended_ms = self._inspect(watched)
            if unsealed_bytes:
                backlogs[replica.log.key] = LogBacklog(
                    unsealed_bytes,
                    age_ms=0 if appended_ms is None else max(0, now.age_ms(appended_ms)),
                    is_due=has_sealable_backlog(self._context, replica),
                    # The next question to the leader follows an inspection, so it is a little late.
                    awaits_leader=self._waits_for_leader(
                        watched, RewriteKind.SEAL, grace_ms=2 * self._interval_ms
                    ),
                )
                if is_in_isr(self._context, replica):
                    in_sync[replica.log.key] = unsealed_bytes
            reason = watched.failures.persistent_reason
            if not failure or reason.startswith(_NOT_TRIMMED):
                failure = reason
            if not count % _LOGS_PER_STEP:
                await asyncio.sleep(0)
        self._lasting_backlog.update(in_sync, clock.monotonic_ms())
        limit = self._worker_limit()
        self._backlog.update(backlogs, failure, limit, clock.monotonic_ms())
        # Each worker takes memory, so there is only one unless sealing is behind.
        self._running_max = limit.workers if self._backlog.is_behind else 1
        self._context.sealing.rewrites.resize(self._running_max)
        if self._to_plan or self._to_roll or self._to_rewrite:
            self._found_work.set()

    def _worker_limit(self) -> WorkerLimit:
        context = self._context
        return worker_limit(
            context.config,
            receives_records=context.cold_reads.new_bytes_per_s(context.loop_time()) > 0,
            has_ample_space=context.disk.free_bytes >= ample_bytes(0, context.disk.total_bytes),
        )

    def _waits_for_leader(
        self, watched: _WatchedReplica, kind: RewriteKind, grace_ms: int = 0
    ) -> bool:
        return (
            watched.waits.delays(kind, self._context.clock.monotonic_ms() - grace_ms)
            and self._leaders.files_of(watched.replica.log) is not None
        )

    def _due_for_inspection(self) -> list[_WatchedReplica]:
        """Return the busy logs, and some of the others, which take turns."""
        by_key = self._replicas.by_key
        if not self._round:
            self._round = list(by_key.values())
            self._rounds += 1
            self._watched = {key: known for key, known in self._watched.items() if key in by_key}
        some = self._round[:_CHECKED_PER_PASS]
        self._round = self._round[_CHECKED_PER_PASS:]
        turns = 1 + len(some) // _UNCHANGED_PER_PASS
        due = {watched: None for watched in self._inspected if watched.idle_at is None}
        for number, replica in enumerate(some, start=self._rounds):
            log = replica.log
            if replica.settings.sealing or log.sealer.has_sealed:
                watched = self._watched.get(log.key)
                if watched is None or watched.replica is not replica:
                    watched = self._watched[log.key] = _WatchedReplica(replica)
                has_changed = watched.idle_at != (log.start_offset, log.written_end_offset)
                if has_changed or not number % turns:
                    due[watched] = None
        self._inspected = list(filter(self._is_current, due))
        return self._inspected

    def _is_current(self, watched: _WatchedReplica) -> bool:
        log = watched.replica.log
        return log.failure is None and self._replicas.by_key.get(log.key) is watched.replica

    def _inspect(self, watched: _WatchedReplica) -> tuple[int, int | None]:
        """Queue a log's work. Return its unsealed bytes, and the append time of the oldest."""
        replica = watched.replica
        log = watched.replica.log
        if watched.retry_free_bytes and self._context.disk.free_bytes >= watched.retry_free_bytes:
            watched.failures = RewriteBackoffs()
            watched.retry_free_bytes = None
        # The writer thread may advance these during the inspection.
        offsets = log.start_offset, log.written_end_offset
        watched.settled_offset = watched.seen_offset
        watched.seen_offset = replica.last_stable_offset
        may_have_work = log.sealer.may_have_work(
            self._policy(watched), self._context.clock.wall_ms(), watched.settled_offset
        )
        if (may_have_work or watched.failures) and self._could_be_more_urgent(watched):
            self._to_plan[log.key] = None
        unsealed_bytes = 0
        appended_ms = None
        if replica.settings.sealing:
            backlog = log.sealer.backlog()
            unsealed_bytes = backlog.rolled_bytes + backlog.active_bytes
            appended_ms = backlog.oldest_append_ms
            if self._should_roll(watched, backlog):
                self._to_roll[log.key] = None
        is_busy = may_have_work or unsealed_bytes or watched.settled_offset != watched.seen_offset
        is_busy = is_busy or self._waits_for_leader(watched, RewriteKind.MERGE)
        watched.idle_at = None if is_busy or watched.failures else offsets
        return unsealed_bytes, appended_ms

    def _could_be_more_urgent(self, watched: _WatchedReplica) -> bool:
        """Return False if a new plan would not advance the log in the queue."""
        log = watched.replica.log
        queued = self._to_rewrite.kind_of(log.key)
        if queued is None or log.start_offset != watched.planned_start:
            return True
        return queued > RewriteKind.SEAL and log.sealer.backlog().rolled_bytes > 0

    def _should_roll(self, watched: _WatchedReplica, backlog: UnsealedBacklog) -> bool:
        """While rolled segments wait, the active one grows, so a backlog yields large files. But a
        roll also advances the recovery point, which may be all that they wait for."""
        config = self._context.config
        now_ms = self._context.clock.monotonic_ms()
        log = watched.replica.log
        base_offset = log.segments.active.base_offset
        watched.tail.observe(base_offset, backlog.active_bytes, now_ms)
        return (
            (not backlog.rolled_bytes or log.recovery_point < base_offset)
            and watched.tail.is_due(config.seal_bytes, config.seal_ms, now_ms)
            and not watched.failures.delays(RewriteKind.SEAL, now_ms)
        )

    def _policy(self, watched: _WatchedReplica) -> SealPolicy:
        """Leave out the rewrites that cannot run now, so that they do not hide the others."""
        config = self._context.config
        disk = self._context.disk
        now_ms = self._context.clock.monotonic_ms()
        spare_bytes = disk.free_bytes - free_bytes_min(RewriteKind.MERGE, disk.reserve_bytes)
        has_space = spare_bytes >= 2 * disk.reserve_bytes
        # A larger file could not be trimmed on a full disk. A disk of unknown size has no reserve.
        merged_bytes_max = disk.reserve_bytes or config.disk_reserve_bytes
        merges = (
            has_space
            and not watched.failures.delays(RewriteKind.MERGE, now_ms)
            and not self._waits_for_leader(watched, RewriteKind.MERGE)
        )
        return SealPolicy(
            seals=watched.replica.settings.sealing,
            small_bytes=config.seal_bytes,
            file_bytes=config.seal_file_bytes if has_space else config.seal_bytes,
            disk_bytes=merged_bytes_max if merges else 0,
            quiet_ms=config.seal_ms // QUIET_MS_PARTS,
            parser_version=PARSER_VERSION,
        )

    # Doing the work

    async def work(self) -> None:
        """Roll and rewrite segments until the task is cancelled."""
        async with asyncio.TaskGroup() as rewrites:
            while True:
                await self._found_work.wait()
                self._found_work.clear()
                while len(self._running) < self._running_max and await self._prepare():
                    if self._to_rewrite:
                        key = self._to_rewrite.take()
                        self._running.add(key)
                        rewrites.create_task(self._rewrite(key))

    async def _prepare(self) -> bool:
        """Plan the logs that may have work, and roll one. Return False if there was no work."""
        had_work = bool(self._to_plan or self._to_roll or self._to_rewrite)
        keys = self._to_plan
        self._to_plan = {}
        for key in keys:
            if key not in self._running:  # Its next inspection finds any further work.
                await self._enqueue(key)
        if self._to_roll:
            key = next(iter(self._to_roll))
            await self._roll(key)
            del self._to_roll[key]
        return had_work

    def _find(self, key: LogKey) -> _WatchedReplica | None:
        watched = self._watched.get(key)
        return watched if watched and self._is_current(watched) and watched.replica.online else None

    async def _enqueue(self, key: LogKey) -> None:
        watched = self._find(key)
        if watched and (plan := await self._plan(watched)):
            # A log completes a large merge before it seals more, so such a merge is urgent too.
            has_backlog = watched.replica.log.sealer.backlog().rolled_bytes > 0
            self._to_rewrite.put(
                key, min(plan.kind, RewriteKind.SEAL) if has_backlog else plan.kind
            )

    async def _plan(self, watched: _WatchedReplica) -> SealPlan | None:
        """Return the rewrite of a log that may run now."""
        replica = watched.replica
        clock = self._context.clock
        now_ms = clock.monotonic_ms()
        watched.planned_start = replica.log.start_offset
        # Sealing applies markers, but a backup must not see those that follow its cut.
        end_offset = min(
            watched.settled_offset, replica.last_stable_offset, *replica.captures.values()
        )
        job = partial(replica.log.sealer.plan, self._policy(watched), clock.wall_ms(), end_offset)
        with self._reporting_failure(watched, RewriteKind.SEAL):
            if plan := await run_job(self._thread, job):
                is_delayed = watched.failures.delays(plan.kind, now_ms)
                return None if is_delayed or self._waits_for_leader(watched, plan.kind) else plan
            if replica.log.key not in self._to_roll:
                watched.failures.clear_due(now_ms)
        return None

    async def _roll(self, key: LogKey) -> None:
        if watched := self._find(key):
            with self._reporting_failure(watched, RewriteKind.SEAL):
                await self._rewriter.roll(watched.replica.log)

    async def _rewrite(self, key: LogKey) -> None:
        try:
            # The log may have changed while it waited, so it needs a new plan.
            watched = self._find(key)
            # An erasure may keep the log's turn for long. Waiting for it would block the other
            # logs, and the next inspection finds the work again.
            if watched is None or self._rewriter.turn(watched.replica.log).locked():
                return
            if plan := await self._plan(watched):
                await self._run_plan(watched, plan)
        finally:
            self._running.remove(key)
            self._found_work.set()

    async def _run_plan(self, watched: _WatchedReplica, plan: SealPlan) -> None:
        log = watched.replica.log
        if plan.kind is RewriteKind.UNSEAL and not watched.failures.persistent_reason:
            self._lasting_backlog.note_unsealing(log.key, self._context.clock.monotonic_ms())
        with self._reporting_failure(watched, plan.kind):
            if await self._mirror.rewrite(watched.replica, plan, watched.waits):
                watched.failures.clear(plan.kind)
                self._to_plan[log.key] = None
                if log.config.retention_bytes is not None:
                    self._context.directory.retention_due.add(log.key)

    @contextmanager
    def _reporting_failure(self, watched: _WatchedReplica, kind: RewriteKind) -> Iterator[None]:
        try:
            yield
        except LogGoneError, LogChangedError:
            pass  # The next pass plans again.
        except Exception as error:  # noqa: BLE001 - one log must not stop the sealing of the others
            if not watched.failures.delays(kind, self._context.clock.monotonic_ms()):
                self._note_failure(watched, kind, error)
            # A rewrite that did not fit on the disk is no reason to reject appends.
            if isinstance(error, StorageError) and not isinstance(error, DiskFullError):
                watched.replica.note_failure(error)

    def _note_failure(self, watched: _WatchedReplica, kind: RewriteKind, error: Exception) -> None:
        context = self._context
        state = watched.replica.state
        context.counters.seal_failures += 1
        cause = error.message if isinstance(error, ServiceError) else "see the broker's log"
        if isinstance(error, ServiceError | StorageError) and error.reason is Reason.DISK_FULL:
            watched.retry_free_bytes = context.disk.free_bytes + context.disk.reserve_bytes // 4
        effect = _NOT_TRIMMED if kind is RewriteKind.TRIM else "sealing is stuck"
        reason = f"{effect}, because a job to {kind.name.lower()} segments keeps failing: {cause}"
        delay_ms = watched.failures.add(
            kind, reason, self._interval_ms, context.clock.monotonic_ms()
        )
        is_expected = isinstance(error, ServiceError | StorageError | OSError)
        (_log.warning if is_expected else _log.exception)(
            "a sealing job failed and will be retried",
            topic=state.topic,
            partition=state.number,
            kind=kind.name.lower(),
            reason=str(error),
            delay_ms=delay_ms,
        )
