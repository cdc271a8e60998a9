"""Creates the parts of an erasure on first use, because most brokers never need their code."""

from functools import cached_property
from typing import TYPE_CHECKING

from millstream_server.alerts.evaluator.context import LocalLog
from millstream_server.alerts.evaluator.evaluation import AlertEvaluator
from millstream_server.archive.broker.feature import archiver_context_of
from millstream_server.erasure.broker.context import ErasureContext
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.runtime.system.worker_pool import WorkerPool
from millstream_server.sealing.broker.rewriter import SegmentRewriter
from millstream_server.search.workers import Workers

if TYPE_CHECKING:
    from millstream_server.erasure.broker.follow_ups import AlertFollowUps
    from millstream_server.erasure.broker.ledger import ErasureLedger
    from millstream_server.erasure.broker.passes import PassRunner
    from millstream_server.erasure.broker.pending_plans import PendingPlans
    from millstream_server.erasure.broker.status import StatusCollector
    from millstream_server.erasure.broker.version_checks import VersionChecks


class ErasureParts:
    """The objects that plan, store and apply erasures on one broker."""

    def __init__(
        self,
        context: ErasureContext,
        *,
        log: LocalLog,
        evaluation: AlertEvaluator,
        search_workers: Workers,
        rewriter: SegmentRewriter,
        thread: Executor,
        conversion_workers: WorkerPool,
    ) -> None:
        self.context = context
        self.evaluation = evaluation
        self._log = log
        self._search_workers = search_workers
        self._rewriter = rewriter
        self._thread = thread
        self._conversion_workers = conversion_workers

    @cached_property
    def ledger(self) -> "ErasureLedger":
        """Stores and reads the offsets of erasures."""
        from millstream_server.erasure.broker.ledger import ErasureLedger

        return ErasureLedger(self.context, self._log)

    @cached_property
    def plans(self) -> "PendingPlans":
        """The plans that wait for their confirmation."""
        from millstream_server.erasure.broker.pending_plans import PendingPlans

        return PendingPlans(self.context, self.ledger, self.follow_ups, self._search_workers)

    @cached_property
    def follow_ups(self) -> "AlertFollowUps":
        """Erases the copies in the alert topics."""
        from millstream_server.erasure.broker.follow_ups import AlertFollowUps

        return AlertFollowUps(self.context, self.ledger, self.evaluation)

    @cached_property
    def statuses(self) -> "StatusCollector":
        """Gathers the progress of erasures."""
        from millstream_server.erasure.broker.status import StatusCollector

        return StatusCollector(self.context, self.version_checks)

    @cached_property
    def version_checks(self) -> "VersionChecks":
        """Looks for old versions in the archive's bucket."""
        from millstream_server.erasure.broker.version_checks import VersionChecks

        broker = self.context.replicas.context
        return VersionChecks(broker, archiver_context_of(broker))

    @cached_property
    def passes(self) -> "PassRunner":
        """Removes erased records from this broker's replicas."""
        from millstream_server.erasure.broker.passes import PassRunner
        from millstream_server.erasure.broker.replica_wiper import ReplicaWiper

        wiper = ReplicaWiper(
            self.context.replicas, self._rewriter, self._thread, [self._conversion_workers]
        )
        return PassRunner(self.context, self.ledger, wiper)
