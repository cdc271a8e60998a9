"""Runs the steps of one roll or rewrite on the threads and in the worker process."""

import asyncio
from collections.abc import Callable
from functools import partial
from weakref import WeakSet

from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.maintenance.sealing.rules import free_bytes_min
from millstream_server.broker.maintenance.writer_jobs import run_on_writer
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.jobs import run_job
from millstream_server.runtime.system.interfaces import Executor, T
from millstream_server.runtime.system.worker_pool import CANCELLED_S
from millstream_server.runtime.text.quantities import format_size
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.log_sealer import SealPlan
from millstream_server.storage.model.seal_plan import RewriteKind
from millstream_server.storage.sealed.jobs import Job, Result

# Appends wait for a step on the writer thread. So while the broker receives records, each step is
# followed by a pause of this many times its duration, up to a limit.
_PAUSES = 4
_PAUSE_S_MAX = 0.05
# Sealing is expected to divide the size by this number, until the disk has run short during a job.
_SAVING = 4
# The size of a job's output is only an estimate, and appends need space too.
_SPACE_CHECK_S = 0.1


class Rewriting:
    """Its methods raise StorageError and OSError. They raise ServiceError if the worker has exited,
    or the disk has too little space."""

    def __init__(self, context: BrokerContext, thread: Executor) -> None:
        self._context = context
        self._thread = thread
        # The logs whose latest job was stopped for lack of space.
        self._underestimated: WeakSet[Log] = WeakSet()

    async def roll(self, log: Log) -> None:
        """Roll the active segment."""
        await self._write(log, log.sealer.roll)

    async def rewrite(self, log: Log, plan: SealPlan) -> bool:
        """Write the planned segment, and swap it in. Return False if the log has changed meanwhile.
        If this is cancelled, the next start of the broker removes the unfinished files."""
        shrinks = plan.kind is RewriteKind.SEAL and log not in self._underestimated
        await self._check_space(plan, plan.needed_bytes // (_SAVING if shrinks else 1))
        rewrite = await run_job(self._thread, partial(log.sealer.begin, plan))
        discard = partial(log.sealer.discard, rewrite)
        try:
            result = await self._run_within_space(log, plan, rewrite.job)
            replacement = await run_job(self._thread, partial(log.sealer.finish, rewrite, result))
            is_replaced = await self._write(log, partial(log.replace_segments, replacement))
        except Exception:  # After a cancellation, the worker or the swap may still use the files.
            await run_job(self._thread, discard)
            raise
        await run_job(self._thread, discard)
        return bool(is_replaced)

    async def _run_within_space(self, log: Log, plan: SealPlan, job: Job) -> Result:
        running = asyncio.ensure_future(self._context.rewrites.run(job))
        try:
            while not (await asyncio.wait((running,), timeout=_SPACE_CHECK_S))[0]:
                await self._check_space(plan, 0)
        except (ServiceError, OSError):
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
            raise ServiceError(
                Reason.DISK_FULL,
                f"it needs {format_size(needed_bytes)} of free disk space, but only "
                f"{format_size(free_bytes)} are free",
            )

    async def _write(self, log: Log, job: Callable[[], T]) -> T | None:
        context = self._context
        began_s = context.loop_time()
        result = await run_on_writer(context.writer, log, job)
        now_s = context.loop_time()
        if context.cold_reads.new_bytes_per_s(now_s):
            await asyncio.sleep(min(_PAUSES * (now_s - began_s), _PAUSE_S_MAX))
        return result
