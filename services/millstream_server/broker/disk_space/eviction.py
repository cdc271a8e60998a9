"""Evicts archived segments: for local retention, the disk limit and a nearly full disk.

Each replica decides by itself, and evicts only what it has just read back from the archive.
"""

import asyncio
from functools import partial

import structlog

from millstream_metadata.clock.timeline import Timeline
from millstream_server.broker.disk_space import limit_plan
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.tiers import deleted_end, evictable_end
from millstream_server.broker.replicas.unsealed import lasting_bytes
from millstream_server.broker.replicas.writer_jobs import try_on_writer
from millstream_server.broker.resources.disk_shares import tight_below_bytes
from millstream_server.storage.model.evicted import EvictedTimes
from millstream_server.storage.model.periods import up_to
from millstream_server.storage.model.retention import LogPart

_log = structlog.get_logger()
# Eviction begins a little before space is tight, which would slow down catch-ups.
_FREE_FACTOR = 10 / 9


class Eviction:
    """Maintains the local part of a broker's tiered logs. It runs on the event loop."""

    def __init__(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self._context = replicas.context
        #: Returns True until the files that were last evicted for space have left the trash.
        self.is_freeing = self._context.directory.trash.watch_due()

    async def turn(self, *, is_freeing: bool) -> None:
        """Evict the segments that are due. ``is_freeing`` is the result of that function before
        the free space was read, so that the same shortage is not resolved twice."""
        context = self._context
        pointers = context.cluster.image.archive.pointers
        archived = [replica for key, replica in self._replicas.by_key.items() if key in pointers]
        for replica in archived:
            await self._follow_start(replica)
        may_be_due = partial(self._may_be_due, context.clock.timeline())
        await asyncio.gather(*map(self._retain, filter(may_be_due, archived)))
        excess_bytes = self._bytes_above_limit()
        if not is_freeing:
            wanted_bytes = round(_FREE_FACTOR * tight_below_bytes(context.disk.total_bytes))
            excess_bytes = max(excess_bytes, wanted_bytes - context.disk.free_bytes)
        if excess_bytes > 0:
            await self._free(archived, excess_bytes)

    async def _follow_start(self, replica: Replica) -> None:
        log = replica.log
        if (
            replica.state.leading
            and (start := deleted_end(self._context, replica)) > log.start_offset
        ):
            await try_on_writer(self._replicas, log, partial(log.delete_before, start))
            replica.deliver([])

    def _may_be_due(self, now: Timeline, replica: Replica) -> bool:
        return self._can_evict(replica) and replica.log.retention.may_exceed_locally(now)

    def _can_evict(self, replica: Replica) -> bool:
        segments = replica.log.segments.all
        end = evictable_end(self._context, replica)
        return len(segments) > 1 and segments[1].base_offset <= end

    async def _retain(self, replica: Replica) -> None:
        now = self._context.clock.timeline()
        lasting = lasting_bytes(self._context, replica)
        end = evictable_end(self._context, replica)
        job = partial(replica.log.retention.local_retention_end, now, end, lasting)
        await self._evict(replica, await try_on_writer(self._replicas, replica.log, job) or 0)

    def _bytes_above_limit(self) -> int:
        context = self._context
        config = self._context.config
        limit = limit_plan.limit_bytes(
            config.disk_bytes_max, config.disk_percent_max, context.disk.total_bytes
        )
        if limit is None:
            return 0
        return context.directory.used_bytes() - limit

    async def _free(self, replicas: list[Replica], excess_bytes: int) -> None:
        context = self._context
        now = self._context.clock.timeline()
        by_key = {replica.log.key: replica for replica in filter(self._can_evict, replicas)}
        if not by_key:
            return

        async def describe(replica: Replica) -> list[LogPart]:
            end = evictable_end(context, replica)
            job = partial(replica.log.retention.evictable_parts, end, now)
            return await try_on_writer(self._replicas, replica.log, job) or []

        parts = await asyncio.gather(*map(describe, by_key.values()))
        starts = limit_plan.plan_evictions(dict(zip(by_key, parts, strict=True)), excess_bytes)
        evictions = (self._evict(by_key[key], offset) for key, offset in starts.items())
        evicted_bytes = sum(await asyncio.gather(*evictions))
        if evicted_bytes and not self.is_freeing():
            self.is_freeing = context.directory.trash.watch_due()

    async def _evict(self, replica: Replica, wanted_end: int) -> int:
        """Evict the segments below an offset, as far as the archive has passed their check. Return
        their size."""
        log = replica.log
        generation = replica.log.generation
        end = min(wanted_end, evictable_end(self._context, replica))
        pointer = self._context.cluster.image.archive.pointer(*log.key)
        if pointer is None or end <= log.local_start_offset:
            return 0
        end = self._context.archiving.checked_end(log.key, end)
        if end <= log.local_start_offset:
            return 0

        def job() -> int:
            if log.generation != generation:  # A truncation has invalidated the comparison.
                return 0
            if log.has_evicted and log.evicted_newest_ms is None:  # A repair has lost the bound.
                log.evicted_newest_ms = max(pointer.max_timestamp_ms, pointer.append_timestamp_ms)
            if log.evicted_times is None and log.evicted_newest_ms is not None:
                periods_ms = up_to(log.evicted_newest_ms)
                log.evicted_times = EvictedTimes(periods_ms, pointer.append_timestamp_ms)
            return log.retention.evict_before(end)

        size_bytes = await try_on_writer(self._replicas, log, job) or 0
        if size_bytes:
            _log.debug(
                "archived segments evicted from the disk",
                topic=replica.state.topic,
                partition=replica.state.number,
                end_offset=log.local_start_offset,
                size_bytes=size_bytes,
            )
        return size_bytes
