"""Replaces a follower's segments with a copy of the leader's file, where it would seal or merge.

The follower writes its own outline, and compares every record with the copy, so it trusts the
leader only with the columns and the index. It does the work itself if the copy differs or is late.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Protocol

import structlog
from msgspec.structs import replace

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import sealed_copy_service_pb2 as pb
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.sealing.broker.copies.downloads import (
    LeaderFiles,
    Leaders,
    UnusableCopyError,
    check_copy,
)
from millstream_server.sealing.broker.copies.rules import CopyWaits, OwnSegment, Step, step_for
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.log_sealer import SealPlan
from millstream_server.storage.model.seal_plan import RewriteKind
from millstream_server.storage.sealed.jobs import Job, Result, RewriteJob

_log = structlog.get_logger()
_COPIED_KINDS = (RewriteKind.SEAL, RewriteKind.MERGE)
# A download occupies a place for rewrites, and delays the erasures of its log.
_DOWNLOAD_S_MAX = 30
# A leader is not asked for this long after a timeout. A timeout for each of its partitions would
# stall all sealing.
_PAUSE_AFTER_TIMEOUT_MS = 30_000


class Rewriter(Protocol):
    """The methods of ``SegmentRewriter`` with which a follower changes its log."""

    async def roll(self, log: Log) -> None:
        """Roll the active segment."""

    async def rewrite(
        self, log: Log, plan: SealPlan, run: Callable[[Job], Awaitable[Result]] | None = None
    ) -> bool:
        """Write the planned segment with ``run`` or the worker, and swap it in."""


class _LateCopyError(Exception):
    """The leader sends its files too slowly."""


class SegmentMirror:
    """Its methods raise the errors of ``SegmentRewriter``."""

    def __init__(
        self, context: BrokerContext, leaders: Leaders, rewriter: Rewriter, pause_ms: int
    ) -> None:
        """``pause_ms`` is the shortest time between two questions about one log."""
        self._context = context
        self._leaders = leaders
        self._rewriter = rewriter
        self._pause_ms = pause_ms
        # The monotonic time of each leader's latest timeout, by its node id.
        self._timed_out_ms: dict[int, int] = {}

    async def rewrite(self, replica: Replica, plan: SealPlan, waits: CopyWaits) -> bool:
        """Copy or run a planned rewrite, or begin to wait. Return True if the log has changed."""
        leader = self._leaders.files_of(replica.log) if plan.kind in _COPIED_KINDS else None
        outcome = plan if leader is None else await self._follow(replica, plan, leader, waits)
        if isinstance(outcome, bool):
            return outcome
        is_replaced = await self._rewriter.rewrite(replica.log, outcome)
        if is_replaced:
            self._context.counters.rewritten_bytes[plan.kind] += outcome.record_bytes
        return is_replaced

    async def _follow(
        self, replica: Replica, plan: SealPlan, leader: LeaderFiles, waits: CopyWaits
    ) -> SealPlan | bool:
        """Return the rewrite that this replica must do itself, or the result of ``rewrite``."""
        log = replica.log
        found = await self._find(leader, plan.segments[0].base_offset)
        if not set(plan.segments).issubset(log.segments.all):
            return False  # A trim has replaced a segment meanwhile, so the log needs a new plan.
        if found is None:
            return self._wait(log, plan, waits)
        if not found.HasField("segment"):
            return self._wait(log, plan, waits) if found.is_sealing else plan
        offered = range(found.segment.base_offset, found.segment.end_offset)
        segments = log.segments.all
        own = [OwnSegment(s.base_offset, s.tail.next_offset, s.name.is_sealed) for s in segments]
        step = step_for(offered, own, min(plan.stable_offset, log.recovery_point))
        if step is Step.REWRITE:
            return _ending_like(plan, offered)
        if step is Step.ROLL or (step is Step.WAIT and log.recovery_point < own[-1].base_offset):
            await self._rewriter.roll(log)
        if step is not Step.COPY:
            return self._wait(log, plan, waits)
        covered = tuple(segment for segment in segments if segment.base_offset in offered)
        try:
            copy = replace(plan, segments=covered)
            return await self._copy(log, copy, leader, found.segment, waits)
        except _LateCopyError:
            self._context.counters.sealed_copies["late"] += 1
            return _ending_like(plan, offered)
        except UnusableCopyError as error:
            if not set(covered).issubset(log.segments.all):
                return False  # Retention or an eviction has removed the records to compare.
            # An erasure or a trim that only one of the replicas has applied yet is a usual cause.
            _log.info(
                "the leader's sealed segment differs, so this replica seals its own records",
                topic=replica.state.topic,
                partition=replica.state.number,
                reason=str(error),
            )
            self._context.counters.sealed_copies["rejected"] += 1
            return _ending_like(plan, offered)
        except ServiceError as error:
            if error.reason is Reason.DISK_FULL:
                return plan  # It may need less space, and reports the lack otherwise.
            return self._wait(log, plan, waits)

    async def _find(self, leader: LeaderFiles, offset: int) -> pb.FindSealedSegmentResponse | None:
        """Return None if the leader cannot be asked now."""
        now_ms = self._context.clock.monotonic_ms
        timed_out_ms = self._timed_out_ms.get(leader.leader_id)
        if timed_out_ms is not None and now_ms() - timed_out_ms < _PAUSE_AFTER_TIMEOUT_MS:
            return None
        try:
            return await leader.find(offset)
        except ServiceError as error:
            if error.reason is Reason.TIMED_OUT:
                self._timed_out_ms[leader.leader_id] = now_ms()
            return None

    def _wait(self, log: Log, plan: SealPlan, waits: CopyWaits) -> SealPlan | bool:
        context = self._context
        offsets = range(plan.segments[0].base_offset, log.written_end_offset)
        patience_ms = 0 if context.disk.is_tight else context.config.seal_ms
        now_ms = context.clock.monotonic_ms()
        if waits.wait(plan.kind, offsets, now_ms, self._pause_ms, patience_ms):
            return False
        context.counters.sealed_copies["late"] += 1
        return plan

    async def _copy(
        self,
        log: Log,
        plan: SealPlan,
        leader: LeaderFiles,
        segment: pb.SealedSegmentFiles,
        waits: CopyWaits,
    ) -> bool:
        run = partial(self._download_and_compare, leader, segment)
        if not await self._rewriter.rewrite(log, plan, run):
            return False
        self._context.counters.sealed_copies["copied"] += 1
        for source in plan.segments:
            waits.note_copy(RewriteKind.MERGE if source.name.is_sealed else RewriteKind.SEAL)
        return True

    async def _download_and_compare(
        self, leader: LeaderFiles, segment: pb.SealedSegmentFiles, job: Job
    ) -> Result:
        assert isinstance(job, RewriteJob)
        try:
            async with asyncio.timeout(_DOWNLOAD_S_MAX):
                await leader.download(segment, job.target, with_outline=False)
        except TimeoutError:
            raise _LateCopyError from None
        # If this replica's own files cause a failure, its own rewrite finds that too.
        return await check_copy(self._context.sealing.rewrites.run(replace(job, has_copy=True)))


def _ending_like(plan: SealPlan, offered: range) -> SealPlan:
    """Seal only as far as the leader's segment reaches, so that the next one can be copied."""
    within = tuple(segment for segment in plan.segments if segment.tail.next_offset <= offered.stop)
    return replace(plan, segments=within) if within and plan.kind is RewriteKind.SEAL else plan
