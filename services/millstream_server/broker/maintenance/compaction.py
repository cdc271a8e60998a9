"""Compacts the logs of a broker one at a time, starting with the highest dirty ratio.

Reading, decoding and writing run on a dedicated thread, in steps of a few milliseconds. While the
broker receives records, compaction pauses after each step so that it does not delay them.
"""

import asyncio
from functools import partial
from typing import NamedTuple

import structlog

from millstream_metadata.clock.timeline import Timeline
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.writer_jobs import run_on_writer
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.storage.compaction.compaction import CompactionPlan, Replacement
from millstream_server.storage.model.errors import LogChangedError, LogGoneError, StorageError

_log = structlog.get_logger()
# While the broker receives records, a pause lasts up to this many times as long as its step.
_PAUSES = 9
# Pauses are shortened so that they do not limit compaction to less than this rate, or to less than
# twice the rate of incoming records. Otherwise it would never catch up on a busy broker.
_BYTES_PER_S_MIN = 4 * 1024 * 1024
_TIMES_NEW = 2
_CAPTURE_POLL_S = 0.05


class _CompactionCandidate(NamedTuple):
    """A log that may be compacted."""

    replica: Replica
    high_watermark: int
    all_in_sync: bool

    @classmethod
    def of(cls, replica: Replica) -> "_CompactionCandidate":
        """Capture the replica's current state."""
        state = replica.state
        everybody = state.in_sync.committed >= frozenset(state.replicas)
        return cls(replica, state.high_watermark, everybody)


class CompactionScheduler:
    """Schedules the compaction steps. It runs on the event loop."""

    def __init__(self, replicas: Replicas, thread: Executor) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._thread = thread

    async def run(self) -> None:
        """Compact the logs periodically until the task is cancelled."""
        interval_s = self._context.config.compaction_interval_ms / 1000
        while True:
            await asyncio.sleep(interval_s)
            await self.compact_all()

    async def compact_all(self) -> None:
        """Compact every log that needs it, once."""
        # A tombstone must stay while any replica may still copy its key from a restore source.
        restoring = self._context.cluster.image.backups.sources
        candidates = [
            replica
            for key, replica in self._replicas.by_key.items()
            if replica.log.config.compacted
            and replica.log.segment_count > 1
            and key not in restoring
        ]
        # Compaction needs free disk space before it can release any.
        # It also stores the time, which only a session verifies.
        while candidates and not self._context.disk.refuses and self._context.cluster.in_session():
            now = self._context.clock.timeline()
            logs = [
                _CompactionCandidate.of(replica)
                for replica in candidates
                if not replica.log.failure
            ]
            found = await run_job(self._thread, partial(_dirtiest, logs, now))
            if found is None:
                return
            replica, plan = found
            candidates.remove(replica)
            try:
                await self._compact(replica, plan, now)
            except LogGoneError, LogChangedError:
                continue  # retry in the next pass
            except StorageError as error:
                _log.warning(
                    "a log cannot be compacted",
                    topic=replica.state.topic,
                    partition=replica.state.number,
                    reason=str(error),
                )
                replica.note_failure(error)

    async def _compact(self, replica: Replica, plan: CompactionPlan, now: Timeline) -> None:
        context = self._context
        log = replica.log
        write = partial(run_on_writer, context.writer)
        compaction = log.compaction(plan, now, context.config.compaction_keys_max)
        while not compaction.is_done:
            began_s = context.loop_time()
            read_before = compaction.read_bytes
            step = partial(log.compact_some, compaction)
            replacement: Replacement | None = await run_job(self._thread, step)
            read_bytes = compaction.read_bytes - read_before
            context.counters.compacted_bytes += read_bytes
            if replacement is None:
                await self._pause(context.loop_time() - began_s, read_bytes)
                continue
            # A backup needs the values at its cut, even if newer ones have replaced them.
            while replica.captures:  # noqa: ASYNC110 - an event for each replica costs memory
                await asyncio.sleep(_CAPTURE_POLL_S)
            replica.is_swapping_compacted = True
            is_replaced = await write(log, partial(log.replace_segments, replacement))
            replica.is_swapping_compacted = False
            if not is_replaced:
                return
        await write(log, partial(log.note_compacted, compaction))

    async def _pause(self, took_s: float, read_bytes: int) -> None:
        new_per_s = self._context.cold_reads.new_bytes_per_s(self._context.loop_time())
        if new_per_s:
            longest_s = read_bytes / max(_BYTES_PER_S_MIN, _TIMES_NEW * new_per_s)
            await asyncio.sleep(min(_PAUSES * took_s, longest_s))


def _dirtiest(
    candidates: list[_CompactionCandidate], now: Timeline
) -> tuple[Replica, CompactionPlan] | None:
    """Return the replica with the highest dirty ratio and its compaction plan, or None. This may
    read segment timestamps from the disk."""
    best: tuple[Replica, CompactionPlan] | None = None
    for replica, high_watermark, all_in_sync in candidates:
        try:
            plan = replica.log.plan_compaction(now, high_watermark, all_in_sync=all_in_sync)
        except StorageError:
            continue  # the next read or write of this log reports the error
        if plan is not None and (best is None or plan.dirty_ratio > best[1].dirty_ratio):
            best = replica, plan
    return best
