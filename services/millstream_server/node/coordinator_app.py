"""Builds, starts and stops the coordinator of a node, for groups, transactions and queues."""

import asyncio
from functools import partial
from random import Random

import structlog
from prometheus_client import CollectorRegistry

from millstream_metadata.default_retention import OFFSETS_RETENTION_MINUTES
from millstream_server.cluster.metadata_plane import NodePlane, Unsubscribe
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.coordinator.groups.group_shard import GroupShard
from millstream_server.coordinator.groups.handlers.admission import GroupAdmission
from millstream_server.coordinator.groups.state.config import CoordinatorConfig
from millstream_server.coordinator.lag.descriptions import LagDescriptions
from millstream_server.coordinator.lag.watch import LagWatch
from millstream_server.coordinator.metrics import CoordinatorMetrics
from millstream_server.coordinator.serving.calls import CoordinatorCalls
from millstream_server.coordinator.serving.end_offsets import EndOffsets
from millstream_server.coordinator.serving.group_shards import GROUPS, GroupShards
from millstream_server.coordinator.serving.log_starts import follow_log_starts
from millstream_server.coordinator.serving.transaction_commits import (
    PENDING_OFFSETS_SERVICE,
    TransactionCommits,
)
from millstream_server.coordinator.serving.truncated_logs import TruncatedLogs
from millstream_server.coordinator.shards.log_client import BrokerChannels, BrokerShardLogs
from millstream_server.coordinator.shards.log_interfaces import ShardLogs
from millstream_server.coordinator.transactions.calls import TRANSACTION_COORDINATOR_SERVICE
from millstream_server.coordinator.transactions.coordinator import TransactionCoordinator
from millstream_server.queues.coordinator.coordinator import QueueCoordinator
from millstream_server.queues.state.settings import QueueConfig
from millstream_server.records.own_readers import READER_SERVICE, OwnReaders
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.channels import Dial, NodeChannels, dial_plaintext
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()
# Interval at which ``wait_until_it_serves`` checks.
_POLL_S = 0.1


class CoordinatorApp:
    """The coordinator of one node. It has no files to open: all its state is in the logs of
    the shards."""

    def __init__(
        self,
        config: CoordinatorConfig,
        identity: NodeIdentity,
        *,
        cluster: NodePlane,
        clock: Clock,
        random: Random,
        metrics: CollectorRegistry,
        logs: ShardLogs | None = None,
        dial: Dial = dial_plaintext,
        queue_config: QueueConfig | None = None,
    ) -> None:
        """Build the coordinator without starting it. If ``logs`` is given, it replaces the
        partitions of ``__consumer_offsets``. Raises ValueError for an invalid configuration."""
        config.validate()
        self._config = config
        self._cluster = cluster
        self._clock = clock
        self._random = random
        self._metrics = CoordinatorMetrics(metrics)
        self._channels = BrokerChannels(lambda: NodeChannels(dial))
        self._logs = logs or BrokerShardLogs(
            GROUPS.topic, lambda: cluster.image, self._channels, config.shards
        )
        self._end_offsets = EndOffsets(lambda: cluster.image, self._channels, config, clock)
        self.shards = GroupShards(
            config.shards, identity, cluster, self._logs, clock, self._new_shard
        )
        self._truncated_logs = TruncatedLogs(self.shards, self._end_offsets)
        self.admission = GroupAdmission(config)
        self._lags = LagWatch(cluster, self.shards, self._end_offsets, config, clock)
        self.transactions = TransactionCoordinator(
            config.transactions,
            config.shards,
            identity,
            cluster=cluster,
            clock=clock,
            random=random,
            metrics=metrics,
            dial=dial,
        )
        self.queues = QueueCoordinator(
            queue_config or QueueConfig(),
            config.shards,
            identity,
            groups=self.shards,
            cluster=cluster,
            clock=clock,
            dial=dial,
        )
        metrics.register(self.queues.metrics)
        self._coordinators = TransactionCoordinators(cluster, dial, self.transactions.calls)
        self.transaction_commits = TransactionCommits(self.shards, self._coordinators.join)
        # Called by ``GroupFront``.
        self.calls = CoordinatorCalls(
            self.shards,
            self.admission,
            self._end_offsets,
            LagDescriptions(
                identity.node_id, cluster, self.shards, self._lags, config.lag_interval_ms
            ),
            self.transaction_commits,
            config,
        )
        self._unsubscribe: list[Unsubscribe] = []
        self._tasks = BackgroundTasks()

    def register(self, table: CallTable) -> None:
        """Add the services that other nodes call to a table of calls."""
        table.add(TRANSACTION_COORDINATOR_SERVICE, self.transactions.calls)
        table.add(PENDING_OFFSETS_SERVICE, self.transaction_commits)
        readers = OwnReaders(self.shards, self.queues.shards, lambda: self._cluster.image)
        table.add(READER_SERVICE, readers)

    async def start(self) -> None:
        """Follow the image and take over the shards that are leased to this node."""
        followers = (
            self.shards.follow,
            self._truncated_logs.follow,
            self.transactions.shards.follow,
            self.queues.follow,
        )
        self._unsubscribe = [self._cluster.subscribe(follow) for follow in followers]
        self._metrics.attach(self.shards, self._lags, self._count_shards)
        self._tasks.start("coordinator-checks-truncations", self._truncated_logs.run)
        interval_ms = self._config.expiry_interval_ms
        self._tasks.start(
            "coordinator-follows-log-starts",
            partial(follow_log_starts, self.shards, self._end_offsets, interval_ms),
        )
        if self._config.lag_interval_ms:
            self._tasks.start("coordinator-samples-lag", self._sample_lag)
            self._tasks.start("coordinator-samples-queues", self._sample_queues)
            self._tasks.start("coordinator-registers-queues", self.queues.keep_registered)

    async def wait_until_it_serves(self, timeout_ms: int) -> None:
        """Return once all shards of this node are loaded, or after ``timeout_ms``."""
        deadline_ms = self._clock.monotonic_ms() + timeout_ms
        while loading := self._count_shards()[1]:
            if self._clock.monotonic_ms() >= deadline_ms:
                _log.warning("ready before all shards are loaded", shard_count=loading)
                return
            await asyncio.sleep(_POLL_S)

    async def stop(self) -> None:
        """Store all accepted changes, hand over the shards, and stop."""
        await self._tasks.stop()
        await asyncio.gather(
            self.shards.drain(), self.transactions.shards.drain(), self.queues.shards.drain()
        )
        if self._unsubscribe:
            if not await self._cluster.drain(timeout_ms=self._config.shards.stop_timeout_ms):
                _log.warning("stopping before all groups moved to other coordinators")
            for unsubscribe in self._unsubscribe:
                unsubscribe()
            self._unsubscribe = []
        await self.shards.close()
        await self.transactions.close()
        await self.queues.close()
        await self._coordinators.close()
        self._metrics.detach()
        await self._end_offsets.close()
        await self._logs.close()
        await self._channels.close()

    def _count_shards(self) -> tuple[int, int]:
        """Return the numbers of serving and of loading shards, of all kinds."""
        counts = self.shards.count(), self.transactions.shards.count(), self.queues.shards.count()
        return sum(serving for serving, _ in counts), sum(loading for _, loading in counts)

    def _new_shard(self) -> GroupShard:
        return GroupShard(
            self._config,
            self._metrics,
            self._new_member_id,
            lambda: self.shards.topics,
            lambda: self._cluster.retention.applied.get(OFFSETS_RETENTION_MINUTES),
            self.queues.check_not_a_queue,
        )

    def _new_member_id(self) -> str:
        return self._random.randbytes(16).hex()

    async def _sample_lag(self) -> None:
        """Periodically measure the lag of all groups."""
        while True:
            await asyncio.sleep(self._config.lag_interval_ms / 1000)
            self._metrics.forget_others(group.group_id for group in self.shards.active_groups())
            await self._lags.sample()

    async def _sample_queues(self) -> None:
        """Periodically measure all queues, including those without workers."""
        while True:
            await asyncio.sleep(self._config.lag_interval_ms / 1000)
            await self.queues.sample()
