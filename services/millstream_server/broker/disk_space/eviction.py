"""Evicts archived segments: for local retention, the disk limit and a nearly full disk.

An eviction loses no record, so each replica decides by itself.
"""

import asyncio
import contextlib
from collections.abc import Callable
from functools import partial
from itertools import starmap

import structlog

from millstream_server.broker.disk_space import limit_plan
from millstream_server.broker.replicas.disk_shares import tight_below_bytes
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.tiers import deleted_end, evictable_end
from millstream_server.broker.replicas.unsealed import lasting_bytes
from millstream_server.broker.replicas.writer_jobs import try_on_writer
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.retention import LogPart

_log = structlog.get_logger()
# Eviction begins a little before space is tight, which would slow down catch-ups.
_FREE_FACTOR = 10 / 9
_CONFIRM_TIMEOUT_S = 1.0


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
        if due := list(filter(self._may_be_due, archived)):
            await self._confirm_marker()
            await asyncio.gather(*map(self._retain, due))
        excess_bytes = self._bytes_above_limit()
        if not is_freeing:
            wanted_bytes = round(_FREE_FACTOR * tight_below_bytes(context.disk.total_bytes))
            excess_bytes = max(excess_bytes, wanted_bytes - context.disk.free_bytes)
        if excess_bytes > 0:
            await self._free(archived, excess_bytes)

    async def _confirm_marker(self) -> None:
        """Update ``allows_local_deletion``, which only a missing archive clears, not an outage.
        An unusable archive is already being checked every few seconds."""
        from millstream_server.archive.store.errors import StoreError

        if (archive := self._context.archive) is not None and archive.usable:
            with contextlib.suppress(StoreError, TimeoutError):
                async with asyncio.timeout(_CONFIRM_TIMEOUT_S):
                    await archive.confirm()

    async def _follow_start(self, replica: Replica) -> None:
        log = replica.log
        if (
            replica.state.leading
            and (start := deleted_end(self._context, replica)) > log.start_offset
        ):
            await try_on_writer(self._replicas, log, partial(log.delete_before, start))
            replica.deliver([])

    def _may_be_due(self, replica: Replica) -> bool:
        now_ms = self._context.clock.wall_ms()
        return self._can_evict(replica) and replica.log.retention.may_exceed_locally(now_ms)

    def _can_evict(self, replica: Replica) -> bool:
        segments, end = replica.log.segments.all, evictable_end(self._context, replica)
        return len(segments) > 1 and segments[1].base_offset <= end

    async def _retain(self, replica: Replica) -> None:
        now_ms, lasting = self._context.clock.wall_ms(), lasting_bytes(self._context, replica)
        await self._evict(
            replica, lambda end: replica.log.retention.retain_locally(now_ms, end, lasting)
        )

    def _bytes_above_limit(self) -> int:
        context, config = self._context, self._context.config
        limit = limit_plan.limit_bytes(
            config.disk_bytes_max, config.disk_percent_max, context.disk.total_bytes
        )
        if limit is None:
            return 0
        return sum(log.size_bytes for log in context.directory.all_logs()) - limit

    async def _free(self, replicas: list[Replica], excess_bytes: int) -> None:
        context, now_ms = self._context, self._context.clock.wall_ms()
        by_key = {replica.log.key: replica for replica in filter(self._can_evict, replicas)}
        if not by_key:
            return
        await self._confirm_marker()

        async def describe(replica: Replica) -> list[LogPart]:
            end = evictable_end(context, replica)
            job = partial(replica.log.retention.evictable_parts, end, now_ms)
            return await try_on_writer(self._replicas, replica.log, job) or []

        async def evict(key: LogKey, offset: int) -> None:
            retention = by_key[key].log.retention
            await self._evict(by_key[key], lambda end: retention.evict_before(min(end, offset)))

        parts = await asyncio.gather(*map(describe, by_key.values()))
        starts = limit_plan.plan_evictions(dict(zip(by_key, parts, strict=True)), excess_bytes)
        await asyncio.gather(*starmap(evict, starts.items()))
        if not self.is_freeing():
            self.is_freeing = context.directory.trash.watch_due()

    async def _evict(self, replica: Replica, evict: Callable[[int], int]) -> None:
        """Call ``evict`` on the writer thread, with the offset up to which the log is archived."""
        log, generation = replica.log, replica.log.generation
        end = evictable_end(self._context, replica)
        pointer = self._context.cluster.image.archive.pointer(*log.key)
        if pointer is None or end <= log.evicted_end:
            return

        def job() -> int:
            if log.generation != generation:  # A truncation has invalidated the comparison.
                return 0
            if log.has_evicted and log.evicted_newest_ms is None:  # A repair has lost the bound.
                log.evicted_newest_ms = max(pointer.max_timestamp_ms, pointer.append_timestamp_ms)
            return evict(end)

        if size_bytes := await try_on_writer(self._replicas, log, job):
            _log.debug(
                "archived segments evicted from the disk",
                topic=replica.state.topic,
                partition=replica.state.number,
                end_offset=log.local_start_offset,
                size_bytes=size_bytes,
            )
