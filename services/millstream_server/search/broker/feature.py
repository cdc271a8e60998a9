"""Connects searches to a broker."""

from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.broker.resources.open_streams import OpenStreams
from millstream_server.cluster.fresh_images import FreshImages
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.schemas.decoding.supply import SchemaSupply
from millstream_server.search.broker.partition_search import PartitionSearch
from millstream_server.search.broker.servicer import (
    PARTITION_SEARCH_SERVICE,
    SEARCH_SERVICE,
    SearchServicer,
)
from millstream_server.search.gather.context import SearchContext
from millstream_server.search.loki.service import LOKI_QUERY_SERVICE
from millstream_server.search.service import Searches
from millstream_server.search.workers import Workers


class BrokerSearch:
    """Implements ``SearchFeature``."""

    def __init__(self, config: BrokerConfig, workers: Workers | None) -> None:
        """``workers`` replaces the pool of worker processes."""
        self.workers = workers or Workers(config.search_workers)

    def attach(
        self, replicas: Replicas, routing: Routing, peers: Peers, streams: OpenStreams
    ) -> None:
        """Create the servicer, and the ``context`` with which alerts run their searches too."""
        config = replicas.context.config
        cluster = replicas.context.cluster
        self.workers.supply = SchemaSupply(
            lambda: cluster.image.schemas, FreshImages(cluster).catch_up
        )
        self._counters = replicas.context.counters
        self.context = SearchContext(
            replicas.context.clock,
            routing,
            PartitionSearch(replicas, self.workers),
            peers.search_stub,
            log_topics=config.log_topics,
            searches_max=config.searches_max,
            memory_bytes=config.search_memory_bytes,
            failover_ms=config.search_failover_ms,
            forward_timeout_ms=config.forward_timeout_ms,
        )
        self.searches = Searches(self.context)
        self._servicer = SearchServicer(self.searches, streams)

    def register(self, table: CallTable) -> None:
        """Add the services for searches to a table of calls."""
        table.add(SEARCH_SERVICE, self._servicer, self._counters)
        table.add(LOKI_QUERY_SERVICE, self._servicer, self._counters)
        table.add(PARTITION_SEARCH_SERVICE, self.searches.partitions)

    def restart_workers(self) -> None:
        """Discard the records that the worker processes have in memory."""
        self.workers.restart()

    async def close(self) -> None:
        """Stop the worker processes."""
        await self.workers.close()
