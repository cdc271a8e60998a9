"""Connects sealing to a broker."""

from collections.abc import Callable

from millstream_server.broker.features.loops import Loops
from millstream_server.broker.features.sealing import SealedJobs
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.replication.reassignment_throttle import ReassignmentThrottle
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.sealing.broker.backlog import SealBacklog
from millstream_server.sealing.broker.copies.catch_up import SealedCatchUp
from millstream_server.sealing.broker.copies.downloads import Leaders
from millstream_server.sealing.broker.copies.servicer import SEALED_COPY_SERVICE, SealedCopyServicer
from millstream_server.sealing.broker.lasting_backlog import LastingBacklog
from millstream_server.sealing.broker.rewriter import SegmentRewriter
from millstream_server.sealing.broker.scheduler import SealingScheduler
from millstream_server.sealing.broker.workers import fill_workers, rewrite_worker
from millstream_server.storage.model.log_key import LogKey


class BrokerSealing:
    """Implements ``SealingFeature``."""

    def __init__(self, config: BrokerConfig, create_jobs: Callable[[], SealedJobs] | None) -> None:
        """``create_jobs`` creates a replacement for a pool of worker processes."""
        self.fills = create_jobs() if create_jobs else fill_workers()
        self.rewrites = create_jobs() if create_jobs else rewrite_worker(config.seal_niceness)
        self.backlog = SealBacklog(config.seal_bytes, config.seal_ms)
        self.lasting_backlog = LastingBacklog()

    def attach(
        self, replicas: Replicas, thread: Executor, peers: Peers, throttle: ReassignmentThrottle
    ) -> None:
        """Create the scheduler. ``thread`` plans the rewrites, and checks their results."""
        context = replicas.context
        leaders = Leaders(context, peers, thread)
        self._replicas = replicas
        self.rewriter = SegmentRewriter(context, thread)
        self._scheduler = SealingScheduler(
            replicas, thread, self.rewriter, leaders, self.backlog, self.lasting_backlog
        )
        self._catch_up = SealedCatchUp(context, leaders, thread)
        self._servicer = SealedCopyServicer(replicas, throttle)

    def register(self, table: CallTable) -> None:
        """Serve the sealed files to followers."""
        table.add(SEALED_COPY_SERVICE, self._servicer)

    async def append_segment(self, key: LogKey, is_wanted: Callable[[], bool]) -> bool:
        """See ``SealingFeature``."""
        return await self._catch_up.append_segment(self._replicas.find_any(*key), is_wanted)

    def loops(self) -> Loops:
        """Return the tasks that find and seal segments."""
        return {
            "broker-watches-unsealed": self._scheduler.watch,
            "broker-seals": self._scheduler.work,
        }

    async def close(self) -> None:
        """Stop the worker processes."""
        await self.fills.close()
        await self.rewrites.close()
