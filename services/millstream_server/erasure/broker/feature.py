"""Connects erasures to a broker."""

import asyncio
from contextvars import Context
from random import Random
from typing import Any

from millstream_metadata.delta import Delta
from millstream_server.alerts.evaluator.context import LocalLog
from millstream_server.alerts.evaluator.evaluation import AlertEvaluator
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.erasure.broker.context import ErasureContext
from millstream_server.erasure.broker.parts import ErasureParts
from millstream_server.erasure.broker.servicer import ErasureServicer
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.sealing.broker.feature import BrokerSealing
from millstream_server.search.broker.feature import BrokerSearch
from millstream_server.storage.model.erased_offsets import ConfirmedErasure

# A health check must stay fast, and must not list the bucket whenever a console polls it.
_HEALTH_WAIT_S = 1.0
_HEALTH_AGE_MS = 30_000


class BrokerErasure:
    """Implements ``ErasureFeature``."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._tasks = BackgroundTasks()

    def attach(
        self,
        replicas: Replicas,
        *,
        log: LocalLog,
        routing: Routing,
        peers: Peers,
        search: BrokerSearch,
        sealing: BrokerSealing,
        evaluation: AlertEvaluator,
        thread: Executor,
        conversion_workers: WorkerPool,
    ) -> None:
        """Create the servicer. ``log`` is ``__erasures``, and ``thread`` is the one that sealing
        uses. An erasure restarts ``conversion_workers``, which may have records in memory."""
        self._context = ErasureContext(replicas, routing, peers, self._random, self._serve)
        self._parts = ErasureParts(
            self._context,
            log=log,
            evaluation=evaluation,
            search_workers=search.workers,
            rewriter=sealing.rewriter,
            thread=thread,
            conversion_workers=conversion_workers,
        )
        self._servicer = ErasureServicer(self._parts, search.workers)

    async def _serve(self, method: str, request: Any) -> Any:
        return await self._servicer.serve(method, request)

    def register(self, table: CallTable) -> None:
        """Add the services for erasures to a table of calls."""
        self._servicer.register(table)

    def image_changed(self, delta: Delta) -> None:
        """Start the passes if an erasure is pending, and the follow-ups that lack a query."""
        if self._context.image.backups.erasures:
            self._parts.follow_ups.resume()
        if not self._tasks and self._context.image.backups.pending_erasures():
            self._tasks.start("broker-erases", self._erase, Context())

    async def _erase(self) -> None:
        await self._parts.passes.run()
        if self._context.image.archive.archive_id:
            self._parts.version_checks.start()

    async def close(self) -> None:
        """Stop all tasks, after the subscription to the image has ended."""
        await self._tasks.stop()
        if not self._context.image.backups.erasures:
            return
        tasks = [*self._parts.follow_ups.tasks(), *filter(None, [self._parts.version_checks.task])]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def read(self, after: int = 0) -> list[ConfirmedErasure]:
        """Return the image's erasures with numbers above ``after``. Raises ServiceError."""
        numbers = self._context.image.backups.erasures
        return [await self._parts.ledger.erasure(number) for number in numbers if number > after]

    async def keeps_old_versions(self) -> bool:
        """Return True if the archive's bucket has old versions from a finished erasure."""
        if not self._context.image.backups.erasures:
            return False
        await self._parts.version_checks.refresh(_HEALTH_WAIT_S, _HEALTH_AGE_MS)
        return any(self._parts.version_checks.verdicts.values())
