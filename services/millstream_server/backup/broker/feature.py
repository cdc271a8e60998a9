"""Connects backups and restores to a broker. Most of their code is imported on first use."""

from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import TYPE_CHECKING

from millstream.v1.monitoring_service_pb2 import DescribeBackupsResponse
from millstream_protocol.v1.usage_service_pb2 import BackupReport
from millstream_server.archive.broker.feature import BrokerArchive
from millstream_server.backup.broker.continuous.servicer import (
    CONTINUOUS_BACKUP_SERVICE,
    ContinuousBackupServicer,
)
from millstream_server.backup.broker.cuts.servicer import BackupServicer
from millstream_server.backup.broker.monitoring.health import (
    BackupFacts,
    backup_findings,
    backups_response,
)
from millstream_server.backup.broker.monitoring.metrics import BackupMetrics, backup_facts
from millstream_server.backup.broker.monitoring.progress import BackupProgress
from millstream_server.backup.broker.restoring.servicer import RESTORE_SERVICE, RestoreServicer
from millstream_server.broker.features.backup import BackupHealth
from millstream_server.broker.features.loops import Loops
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.cluster.transactions.coordinators import TransactionCoordinators
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.schemas.serving.store import ConfirmSchemas
from millstream_server.storage.model.config import LogConfig
from millstream_server.storage.model.log_key import LogKey

if TYPE_CHECKING:
    from millstream_server.backup.broker.continuous.driver import BackupDriver
    from millstream_server.backup.broker.restoring.restorer import ReplicaRestorer


class BrokerBackup:
    """Implements ``BackupFeature``."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self.progress = BackupProgress()
        # None on a broker without an archive.
        self._driver: BackupDriver | None = None
        # None until one of this broker's replicas has a restore source.
        self._restorer: ReplicaRestorer | None = None

    def attach(
        self,
        replicas: Replicas,
        *,
        archive: BrokerArchive,
        peers: Peers,
        coordinators: TransactionCoordinators,
        upkeep_thread: Executor,
        on_seeded: Callable[[LogKey], None],
        confirm_schemas: ConfirmSchemas,
    ) -> None:
        """Create the servicers, after ``archive`` has been attached. ``upkeep_thread`` creates and
        deletes the logs. ``on_seeded`` is called when a restored log can be opened."""
        self._replicas = replicas
        self._context = replicas.context
        self._upkeep_thread = upkeep_thread
        self._on_seeded = on_seeded
        self._cuts = BackupServicer(replicas, peers, coordinators, self._random)
        self._continuous = ContinuousBackupServicer(self._context.node_id, self._cuts, peers)
        if archive.archiver_context is not None:
            self._driver = self._continuous.attach(archive.archiver_context, self.progress)
        self._restores = RestoreServicer(self._context, self.progress, confirm_schemas)
        self.metrics = BackupMetrics(self._context, self.progress)

    def register(self, table: CallTable) -> None:
        """Add the services for backups and restores to a table of calls."""
        self._cuts.register(table)
        table.add(CONTINUOUS_BACKUP_SERVICE, self._continuous)
        table.add(RESTORE_SERVICE, self._restores)

    def loops(self) -> Loops:
        """Return the task of the continuous backup, if the broker has an archive."""
        return {} if self._driver is None else {"broker-backs-up": self._driver.run}

    async def run_now(self, lost_keys: Sequence[str] = (), *, force: bool = False) -> None:
        """Return once the continuous backup has published a new point. Raises ServiceError."""
        assert self._driver is not None
        await self._driver.run_now(lost_keys, force=force)

    # Restores

    def may_restore(self, key: tuple[bytes, int]) -> bool:
        """Return True if a replica has a restore source, or may have had one."""
        return self._restorer is not None or key in self._context.cluster.image.backups.sources

    def awaits_seed(self, key: tuple[bytes, int], config: LogConfig) -> bool:
        """Begin to restore a replica that has a source. Return True until its log can be opened."""
        if self._restorer is None:
            from millstream_server.backup.broker.restoring.restorer import ReplicaRestorer

            self._restorer = ReplicaRestorer(
                self._replicas, self._upkeep_thread, on_seeded=self._on_seeded
            )
        return self._restorer.awaits_seed(key, config)

    async def stop_restores(self) -> None:
        """Stop restoring replicas."""
        if self._restorer is not None:
            await self._restorer.close()

    # Monitoring

    @property
    def problem(self) -> str:
        """Why this broker's last round or deletion has failed, or an empty string."""
        return self.progress.error or self.progress.cleanup_error

    def report(self, *, with_deleted_topics: bool) -> BackupReport:
        """Return this broker's facts for the health check."""
        progress = self.progress
        return BackupReport(
            error=progress.error,
            import_problem=progress.import_problem,
            cleanup_fails=bool(progress.cleanup_error),
            deleted_topics=progress.deleted_topics if with_deleted_topics else (),
        )

    async def health(
        self, reports: Collection[BackupReport], may_name: Callable[[str], bool]
    ) -> BackupHealth:
        """Return the problems in the reports of all brokers."""
        facts = self._facts(reports)
        facts = facts._replace(keeps_old_versions=await self._context.erasures.keeps_old_versions())
        return BackupHealth(backup_findings(facts, may_name), facts.at_risk_ms)

    def describe(
        self, reports: Collection[BackupReport], may_name: Callable[[str], bool]
    ) -> DescribeBackupsResponse:
        """Describe the backups of the cluster, given the reports of all brokers."""
        return backups_response(self._facts(reports), may_name)

    def _facts(self, reports: Collection[BackupReport]) -> BackupFacts:
        return backup_facts(self._context, self.progress)._replace(reports=reports)
