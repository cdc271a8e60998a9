"""Keeps a broker's logs within log.retention.disk.bytes and log.retention.disk.percent.

The broker chooses the records from its own replicas, and asks their leaders to delete them. It
names offsets instead of amounts, so retries and the requests of other replicas do not add up.

``eviction.py`` keeps tiered topics within the limit. They do not count here, so that an outage of
the archive deletes neither their records nor those of other topics. ``*.damaged`` folders count,
but only an operator deletes them.
"""

import asyncio
from collections import Counter
from collections.abc import Mapping, Sequence
from functools import partial

import structlog

from millstream.shared.wording import format_size
from millstream_protocol.errors import ServiceError
from millstream_protocol.v1 import disk_service_pb2 as pb
from millstream_server.broker.disk_space import limit_plan
from millstream_server.broker.disk_space.servicer import DiskServicer, is_limited
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.replica import Replica
from millstream_server.broker.replicas.tiers import evictable_bytes
from millstream_server.broker.replicas.unsealed import is_in_isr, lasting_bytes
from millstream_server.broker.replicas.writer_jobs import try_on_writer
from millstream_server.broker.resources.jobs import run_job
from millstream_server.runtime.rpc.forwarding import forward
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
_TIMEOUT_S = 5.0
# After appends were rejected for lack of space, the limit does not wait for sealing for this long.
# Otherwise a flood would be rejected again after each deletion.
_URGENT_MS = 5 * 60_000
_HOUR_MS = 3_600_000
# Measuring the *.damaged folders lists the whole log directory.
_MEASURE_MS = 10_000


class DiskLimit:
    """Enforces the limit of one broker. It runs on the event loop."""

    def __init__(self, replicas: Replicas, peers: Peers, servicer: DiskServicer) -> None:
        self._replicas = replicas
        self._context = replicas.context
        self._peers = peers
        self._servicer = servicer
        #: Why the limit cannot be kept, or an empty string. It names no topic.
        self.obstacle = ""
        #: The offsets that were deleted at this broker's request.
        self.deleted_records = 0
        self._urgent_until_ms = 0
        self._reported_until_ms = 0
        self._measure_at_ms = 0

    @property
    def has_deleted(self) -> bool:
        """True if records were deleted at this broker's request within the last hour."""
        return self._context.clock.monotonic_ms() < self._reported_until_ms

    @property
    def size_bytes(self) -> int | None:
        """The limit, or None if there is none."""
        config = self._context.config
        total_bytes = self._context.disk.total_bytes
        return limit_plan.limit_bytes(config.disk_bytes_max, config.disk_percent_max, total_bytes)

    async def run(self) -> None:
        """Enforce the limit until the task is cancelled."""
        context = self._context
        config = self._context.config
        while config.disk_bytes_max or config.disk_percent_max:
            if (limit := self.size_bytes) is not None:
                if (now_ms := context.clock.monotonic_ms()) >= self._measure_at_ms:
                    self._measure_at_ms = now_ms + _MEASURE_MS
                    await run_job(context.reads, context.directory.measure_damaged)
                used_bytes = context.directory.used_bytes()
                # A broker is normally at its limit, which must not slow down a short catch-up.
                context.disk.note_headroom(limit + limit_plan.step_bytes(limit) - used_bytes)
                # Until all replicas are open, the wrong topics could seem to be the largest.
                if not self._replicas.opening and context.cluster.in_session():
                    obstacle = await self._enforce(limit, used_bytes) if used_bytes > limit else ""
                    if obstacle and not self.obstacle:
                        _log.warning(
                            "cannot keep the disk limit", limit_bytes=limit, reason=obstacle
                        )
                    self.obstacle = obstacle
            await asyncio.sleep(config.upkeep_interval_ms / 1000)

    async def _enforce(self, limit: int, used_bytes: int) -> str:
        """Delete the records that exceed the limit. Return the obstacle, if there is one."""
        context = self._context
        replicas = list(self._replicas.by_key.values())
        limited = [replica for replica in replicas if is_limited(context, replica)]
        tiered = [replica for replica in replicas if replica.settings.tiering]
        starts = {replica.log.key: replica.log.start_offset for replica in limited}
        now_ms = context.clock.monotonic_ms()
        if any(map(self._is_rejected, limited)):
            self._urgent_until_ms = now_ms + _URGENT_MS
        is_urgent = now_ms < self._urgent_until_ms
        sizes = await self._expected_sizes(replicas, is_urgent=is_urgent)
        unarchived_bytes = sum(
            max(0, sizes.pop(replica.log.key) - evictable_bytes(context, replica))
            for replica in tiered
        )
        by_topic: Counter[bytes] = Counter()
        for replica in limited:
            by_topic[replica.state.topic_id] += sizes[replica.log.key]
        shared_bytes = 0 if is_urgent else context.sealing.lasting_backlog.shared_bytes
        damaged_bytes = sum(context.directory.damaged_sizes.values())
        counted_bytes = sum(sizes.values()) + shared_bytes + damaged_bytes
        excess_bytes = min(used_bytes, counted_bytes) - limit
        deletable = limit_plan.deletable_bytes(by_topic.total(), limit)
        span_topic_ids = {
            replica.state.topic_id
            for replica in limited
            if context.config.log_topics.receives_only_traces(replica.state.topic)
        }
        shares = limit_plan.divide_excess(by_topic, span_topic_ids, min(excess_bytes, deletable))
        requests = []
        for topic_sizes, share_bytes in shares:
            requests += await self._plan(limited, topic_sizes, share_bytes, limit)
        topic_ids = {request.topic_id for request in requests}
        if any(
            replica.log.start_offset != starts[replica.log.key]
            for replica in limited
            if replica.state.topic_id in topic_ids
        ):
            return self.obstacle  # Another deletion may already have freed enough.
        failures = await asyncio.gather(*map(self._delete, requests))
        if excess_bytes > deletable:
            other = format_size(sum(sizes.values()) - by_topic.total())
            if damaged_bytes:
                return (
                    f"*.damaged folders use {format_size(damaged_bytes)}, and topics other than "
                    f"log topics {other}; delete those folders, or raise the limit"
                )
            return (
                f"it deletes only from log topics, and other topics use {other}; "
                "lower their retention, or raise the limit"
            )
        if min(0, excess_bytes) + unarchived_bytes > limit_plan.step_bytes(limit):
            failures.append(
                f"tiered topics keep {format_size(unarchived_bytes)} until it is archived; "
                "check that uploads succeed and are not paused, or raise the limit"
            )
        return next(filter(None, failures), "")

    def _is_rejected(self, replica: Replica) -> bool:
        """Return True if this disk has no space for the partition's producers."""
        disk = self._context.disk
        lacks_space = disk.rejection_reason or replica.state.topic_id in disk.rejected_topic_ids
        return bool(lacks_space) and is_in_isr(self._context, replica)

    async def _expected_sizes(
        self, replicas: Sequence[Replica], *, is_urgent: bool
    ) -> dict[LogKey, int]:
        """Return the size of each log after the trimming and sealing that is already due. If space
        is needed urgently, only replicas that are catching up may count on sealing."""
        # A log without a replica is about to be opened, repaired or removed.
        sizes = {
            log.key: log.retention.counted_bytes(0)
            for log in self._context.directory.all_logs()
            if log.key not in self._replicas.by_key
        }
        for replica in replicas:
            log = replica.log
            lasting = lasting_bytes(self._context, replica)
            if is_urgent and is_in_isr(self._context, replica):
                lasting = None
            size = log.retention.counted_bytes(lasting)
            if log.retention.has_deleted_offsets:
                job = partial(log.retention.retained_bytes, lasting)
                retained = await try_on_writer(self._replicas, log, job)
                size = size if retained is None else min(size, retained)
            sizes[log.key] = size
        return sizes

    async def _plan(
        self, replicas: Sequence[Replica], sizes: Mapping[bytes, int], excess_bytes: int, limit: int
    ) -> list[pb.DeleteOldestRequest]:
        largest = limit_plan.largest_topics(sizes, excess_bytes)
        parts = {}
        epochs = {}
        for replica in replicas:
            log = replica.log
            state = replica.state
            if state.topic_id in largest:
                epochs[log.key] = state.leader_epoch
                job = partial(
                    log.retention.oldest_parts,
                    excess_bytes,
                    limit_plan.step_bytes(limit),
                    state.high_watermark,
                    self._context.clock.timeline().as_known(),
                )
                parts[log.key] = await try_on_writer(self._replicas, log, job) or []
        return [
            pb.DeleteOldestRequest(
                node_id=self._context.node_id,
                topic_id=key.topic_id,
                partition=key.partition,
                leader_epoch=epochs[key],
                before_offset=offset,
            )
            for key, offset in limit_plan.plan_deletions(largest, parts, excess_bytes).items()
        ]

    async def _delete(self, request: pb.DeleteOldestRequest) -> str:
        """Send a request to the leader. Return why it failed, or an empty string."""
        image = self._context.cluster.image
        key = (request.topic_id, request.partition)
        state = image.partition(*key)
        replica = self._replicas.by_key.get(key)
        if state is None or replica is None:
            return ""
        if state.leader_id is None:
            return "a partition of the largest log topics has no leader"
        count = request.before_offset - replica.log.start_offset
        try:
            if state.leader_id == self._context.node_id:
                await self._servicer.delete_oldest(request, None)
            else:
                method = self._peers.disk_stub(image, state.leader_id).DeleteOldest
                await forward(method, request, None, _TIMEOUT_S)
        except ServiceError as error:
            return f"broker {state.leader_id}, a leader, did not delete records ({error.reason})"
        self.deleted_records += max(0, count)
        self._reported_until_ms = self._context.clock.monotonic_ms() + _HOUR_MS
        return ""
