"""Runs the steps of one roll or rewrite on the threads and in the worker process.

For example, to seal a rolled segment, a thread begins the rewrite, the worker writes the Parquet
file and its index, the thread opens the result, and the writer thread swaps it into the log. The
old and the new files exist together for a while, so the free space is checked before and during the
job.

While disk space is short, a sealed segment that is larger than its sources is discarded, unless the
topic stays within half of its share of the disk, and one and a half times the reserve stays free.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from weakref import WeakKeyDictionary, WeakSet

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.runtime.system.worker_pool import CANCELLED_S
from millstream_server.sealing.broker.rules import (
    ample_bytes,
    free_bytes_min,
    sealing_parsers,
)
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.log_sealer import SealPlan
from millstream_server.storage.model.seal_plan import RewriteKind
from millstream_server.storage.sealed.jobs import Job, Result
from millstream_server.storage.segment.names import SegmentName

# Appends wait for a step on the writer thread. So while the broker receives records, each step is
# followed by a pause of this many times its duration, up to a limit.
_PAUSES = 4
_PAUSE_S_MAX = 0.05
# Sealing is expected to divide the size by this number, until the disk has run short during a job.
_SAVING = 4
# The size of a job's output is only an estimate, and appends need space too.
_SPACE_CHECK_S = 0.1
# The rewrites that wait for free space if they would enlarge a log.
_OPTIONAL = (RewriteKind.SEAL, RewriteKind.MERGE, RewriteKind.REFRESH)
_NO_SPACE = "there is too little free disk space; free some, or trim more records"

RunJob = Callable[[Job], Awaitable[Result]]


class SegmentRewriter:
    """Its methods raise StorageError and OSError. They raise ServiceError if the worker has exited,
    or the disk has too little space."""

    def __init__(self, context: BrokerContext, thread: Executor) -> None:
        self._context = context
        self._thread = thread
        self._turns: WeakKeyDictionary[Log, asyncio.Lock] = WeakKeyDictionary()
        # The disk space that all rewrites in progress are expected to need.
        self._needed_bytes = 0
        # While disk space is short, only one rewrite at a time may borrow some.
        self._lending = asyncio.Lock()
        # The logs whose latest job was stopped for lack of space.
        self._underestimated: WeakSet[Log] = WeakSet()
        # The first source and the growth of a discarded result, so that its job is not repeated.
        self._growth: WeakKeyDictionary[Log, tuple[SegmentName, int]] = WeakKeyDictionary()

    async def roll(self, log: Log) -> None:
        """Roll the active segment."""
        await self._write(log, log.sealer.roll)

    def turn(self, log: Log) -> asyncio.Lock:
        """Return the lock with which the rewrites and erasures of a log take turns, because each
        removes the temporary files of the one before."""
        return self._turns.setdefault(log, asyncio.Lock())

    async def rewrite(self, log: Log, plan: SealPlan, run: RunJob | None = None) -> bool:
        """Write the planned segment, and swap it in. Return False if the log has changed meanwhile.
        If this is cancelled, the next start of the broker removes the unfinished files. ``run``
        replaces the call of the worker."""
        async with self.turn(log):
            if not set(plan.segments).issubset(log.segments.all):
                return False
            return await self.rewrite_in_turn(log, plan, run)

    async def rewrite_in_turn(self, log: Log, plan: SealPlan, run: RunJob | None = None) -> bool:
        """Like ``rewrite``, for a caller that has the log's turn."""
        run = run or self._context.sealing.rewrites.run
        total_bytes, free_bytes = await self._context.disk.read_usage(self._thread)
        needed_bytes = plan.needed_bytes
        self._needed_bytes += needed_bytes
        try:
            if not total_bytes or free_bytes >= ample_bytes(self._needed_bytes, total_bytes):
                return await self._rewrite(log, plan, run)
            async with self._lending:
                return await self._rewrite_with_little_space(log, plan, run)
        finally:
            self._needed_bytes -= needed_bytes

    async def _rewrite_with_little_space(self, log: Log, plan: SealPlan, run: RunJob) -> bool:
        disk = self._context.disk
        shrinks = plan.kind is RewriteKind.SEAL and log not in self._underestimated
        await self._check_space(plan, plan.needed_bytes // (_SAVING if shrinks else 1))
        source, growth_bytes = self._growth.get(log, (None, 0))
        if plan.kind in _OPTIONAL and source == plan.segments[0].name:
            self._check_growth(log, plan, growth_bytes)
        disk.is_lending = True
        try:
            is_replaced = await self._rewrite(log, plan, run)
            while await run_job(self._thread, self._context.directory.trash.free_some):
                pass  # The space is returned only when the sources are removed.
            await disk.read_usage(self._thread)
        finally:
            disk.is_lending = False
        return is_replaced

    def _check_growth(self, log: Log, plan: SealPlan, growth_bytes: int) -> None:
        """Records that do not compress take more space when they are sealed and indexed."""
        if not self._context.disk.allows_growth(log.key.topic_id, growth_bytes):
            self._growth[log] = plan.segments[0].name, growth_bytes
            raise ServiceError(Reason.DISK_FULL, f"the segments would grow, and {_NO_SPACE}")

    async def _rewrite(self, log: Log, plan: SealPlan, run: RunJob) -> bool:
        image = self._context.cluster.image
        parsers = sealing_parsers(image, log.key, self._context.config.log_topics)
        rewrite = await run_job(self._thread, partial(log.sealer.begin, plan, parsers))
        discard = partial(log.sealer.discard, rewrite.temporary_paths)
        try:
            result = await self._run_within_space(log, plan, run(rewrite.job))
            replacement = await run_job(self._thread, partial(log.sealer.finish, rewrite, result))
            if plan.kind in _OPTIONAL:
                old_bytes = sum(segment.disk_bytes for segment in plan.segments)
                growth_bytes = replacement.segment.disk_bytes - old_bytes
                self._check_growth(log, plan, growth_bytes)
                self._context.disk.note_growth(log.key.topic_id, growth_bytes)
            is_replaced = await self._write(log, partial(log.replace_segments, replacement))
        except Exception:  # After a cancellation, the worker or the swap may still use the files.
            await run_job(self._thread, discard)
            raise
        await run_job(self._thread, discard)
        return bool(is_replaced)

    async def _run_within_space(self, log: Log, plan: SealPlan, job: Awaitable[Result]) -> Result:
        running = asyncio.ensure_future(job)
        try:
            while not (await asyncio.wait((running,), timeout=_SPACE_CHECK_S))[0]:
                await self._check_space(plan, 0)
        except ServiceError, OSError:
            self._underestimated.add(log)
            running.cancel()
            await asyncio.sleep(2 * CANCELLED_S)  # until the pool has killed the worker
            raise
        finally:
            running.cancel()
        self._underestimated.discard(log)
        return running.result()

    async def _check_space(self, plan: SealPlan, output_bytes: int) -> None:
        context = self._context
        total_bytes, free_bytes = await run_job(self._thread, context.directory.disk_usage)
        needed_bytes = output_bytes + free_bytes_min(plan.kind, context.disk.reserve_bytes)
        if total_bytes and free_bytes < needed_bytes:  # Some file systems report no size.
            release = context.directory.health.release_for_trim
            if plan.kind is not RewriteKind.TRIM or not await run_job(self._thread, release):
                raise ServiceError(Reason.DISK_FULL, _NO_SPACE)
            await self._check_space(plan, output_bytes)

    async def _write[T](self, log: Log, job: Callable[[], T]) -> T | None:
        context = self._context
        began_s = context.loop_time()
        result = await run_on_writer(context.writer, log, job)
        now_s = context.loop_time()
        if context.cold_reads.new_bytes_per_s(now_s):
            await asyncio.sleep(min(_PAUSES * (now_s - began_s), _PAUSE_S_MAX))
        return result
