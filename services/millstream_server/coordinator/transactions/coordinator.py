"""Builds, starts and stops the transaction coordinator of a node."""

from collections import Counter
from functools import partial
from random import Random

from prometheus_client import CollectorRegistry

from millstream_metadata.image import ShardLease
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.coordinator.shards.config import ShardConfig
from millstream_server.coordinator.shards.log_client import BrokerChannels, BrokerShardLogs
from millstream_server.coordinator.shards.owned_shards import Shards
from millstream_server.coordinator.transactions.calls import TransactionCalls
from millstream_server.coordinator.transactions.config import TransactionConfig
from millstream_server.coordinator.transactions.metrics import TransactionMetrics
from millstream_server.coordinator.transactions.outcomes import OutcomeSender
from millstream_server.coordinator.transactions.runtime import TRANSACTIONS, TransactionRuntime
from millstream_server.coordinator.transactions.shard import EndReason, TransactionShard
from millstream_server.runtime.identity import NodeIdentity
from millstream_server.runtime.network.channels import Dial, NodeChannels
from millstream_server.runtime.system.interfaces import Clock


class TransactionCoordinator:
    """The shards of transactional ids on one node. The owner passes each change of the image to
    ``shards.follow``, and calls ``shards.drain`` before ``close``."""

    def __init__(
        self,
        config: TransactionConfig,
        shard_config: ShardConfig,
        identity: NodeIdentity,
        *,
        cluster: NodePlane,
        clock: Clock,
        random: Random,
        metrics: CollectorRegistry,
        dial: Dial,
    ) -> None:
        self._channels = NodeChannels(dial)
        self._logs = BrokerShardLogs(
            TRANSACTIONS.topic,
            lambda: cluster.image,
            BrokerChannels(lambda: NodeChannels(dial)),
            shard_config,
        )
        sender = OutcomeSender(config, lambda: cluster.image, self._channels, random)
        outcomes: Counter[EndReason] = Counter()

        def start(lease: ShardLease) -> TransactionRuntime:
            return TransactionRuntime(
                lease,
                identity.node_id,
                self._logs.shard(lease.shard),
                sender,
                outcomes,
                config=shard_config,
                clock=clock,
                new_state=partial(TransactionShard, config),
                in_session=cluster.in_session,
            )

        self.shards = Shards(TRANSACTIONS, shard_config, identity, start)
        self.calls = TransactionCalls(identity.node_id, config, cluster, self.shards, clock)
        metrics.register(TransactionMetrics(self.shards, outcomes, clock))

    async def close(self) -> None:
        """Release the shards, and close the connections."""
        await self.shards.close()
        await self._logs.close()
        await self._channels.close()
