"""Samples the sizes of a broker's topics, and reports how its disk fills."""

import asyncio
from collections import Counter
from contextlib import suppress

from millstream_metadata.image import NodeState
from millstream_protocol.v1 import disk_service_pb2 as pb
from millstream_protocol.v1.usage_service_pb2 import DiskReport
from millstream_server.broker.disk_space.forecast import DiskForecast, Outlook
from millstream_server.broker.disk_space.limit import DiskLimit
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replicas.tiers import evictable_bytes
from millstream_server.cluster.fan_out import TIMEOUT_S, ask_each
from millstream_server.runtime.rpc.forwarding import forward

# A sample visits every log, so samples are rare unless they can end a rejection.
_SAMPLE_MS = 10_000


class DiskMonitor:
    """Watches the disk of one broker. It runs on the event loop."""

    def __init__(self, replicas: Replicas, peers: Peers, limit: DiskLimit) -> None:
        self._replicas = replicas
        self._context = context = replicas.context
        self._peers = peers
        self._limit = limit
        self._sampled_ms = context.clock.monotonic_ms()
        self._forecast = DiskForecast(self._sizes(), self._sampled_ms)
        self._notified_ids: set[int] = set()
        self._exhausted = asyncio.Event()
        context.disk.on_exhausted = self._exhausted.set
        #: The outlook as of the last sample. Any thread may read it.
        self.outlook = Outlook()

    async def run(self) -> None:
        """Sample the sizes and notify the leaders, until the task is cancelled."""
        context = self._context
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(context.config.upkeep_interval_ms / 1000):
                    await self._exhausted.wait()
            is_due = context.clock.monotonic_ms() - self._sampled_ms >= _SAMPLE_MS
            # The append that has just exhausted a share is not in the sizes yet.
            if (is_due or context.disk.is_short) and not self._exhausted.is_set():
                context.disk.note_sizes(self._sample())
            self._exhausted.clear()
            if context.disk.rejected_topic_ids or self._notified_ids:
                await self._notify_leaders()

    def report(self) -> DiskReport:
        """Describe the disk as of now, for the health check."""
        self._sample()
        return DiskReport(
            is_filling=self.outlook.needs_warning,
            full_in_ms=self.outlook.full_in_ms,
            growing_topic_ids=self.outlook.growing_topic_ids,
            rejected_topic_ids=sorted(self._context.disk.rejected_topic_ids),
            limit_bytes=self._limit.size_bytes or 0,
            limit_obstacle=self._limit.obstacle,
            sealing_obstacle=self._context.sealing.backlog.stuck_reason,
            sealing_lag=self._context.sealing.backlog.lag,
            limit_has_deleted=self._limit.has_deleted,
            damaged_folders=self._context.directory.damaged_sizes,
        )

    def _sizes(self) -> Counter[bytes]:
        sizes: Counter[bytes] = Counter()
        for log in self._context.directory.all_logs():
            sizes[log.key.topic_id] += log.size_bytes
        return sizes

    def _evictable_sizes(self) -> Counter[bytes]:
        sizes: Counter[bytes] = Counter()
        for replica in self._replicas.by_key.values():
            if replica.settings.tiering:
                sizes[replica.state.topic_id] += evictable_bytes(self._context, replica)
        return sizes

    def _sample(self) -> Counter[bytes]:
        disk = self._context.disk
        sizes = self._sizes()
        self._sampled_ms = self._context.clock.monotonic_ms()
        # Archived segments make way for new records, so they count as free space.
        evictable = self._evictable_sizes()
        needed = sizes.copy()
        needed.subtract(evictable)
        self._forecast.sample(needed, self._sampled_ms)
        if disk.total_bytes:
            limit_bytes = None if self._limit.obstacle else self._limit.size_bytes
            self.outlook = self._forecast.outlook(
                disk.total_bytes,
                disk.free_bytes + evictable.total(),
                disk.reserve_bytes,
                limit_bytes,
            )
        return sizes

    async def _notify_leaders(self) -> None:
        """Ask the leaders to reject the topics that fill this disk, because a follower rejects
        nothing itself. The next round repeats a request that has failed."""
        context = self._context
        image = self._context.cluster.image
        rejected = context.disk.rejected_topic_ids
        request = pb.RejectTopicsRequest(node_id=context.node_id, topic_ids=sorted(rejected))
        leader_ids = {
            partition.leader_id
            for topic_id in rejected & image.topics.keys()
            for partition in image.topics[topic_id].partitions
            if context.node_id in partition.replicas and partition.leader_id is not None
        } - {context.node_id}
        node_ids = leader_ids | self._notified_ids
        self._notified_ids = leader_ids

        async def ask(node: NodeState) -> None:
            method = self._peers.disk_stub(image, node.node_id).RejectTopics
            await forward(method, request, None, TIMEOUT_S)

        await ask_each((node for node in image.nodes.values() if node.node_id in node_ids), ask)
