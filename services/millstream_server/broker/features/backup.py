"""The interface of backups and restores."""

from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple, Protocol

from millstream.v1.monitoring_service_pb2 import DescribeBackupsResponse
from millstream_protocol.v1.usage_service_pb2 import BackupReport
from millstream_server.broker.features.loops import Loops
from millstream_server.cluster.health_rules import Finding
from millstream_server.runtime.rpc.table import CallTable
from millstream_server.storage.model.config import LogConfig


class BackupHealth(NamedTuple):
    """The part of the cluster's health that concerns backups, restores and erasures."""

    findings: list[Finding]
    #: The age of the newest complete backup, or None if there is none.
    at_risk_ms: int | None


class BackupFeature(Protocol):
    """Takes cuts and continuous backups of the logs, and restores replicas from a backup."""

    def register(self, table: CallTable) -> None:
        """Add the services for backups and restores to a table of calls."""

    def loops(self) -> Loops:
        """Return the task of the continuous backup, if the broker has an archive."""

    async def run_now(self, lost_keys: Sequence[str] = (), *, force: bool = False) -> None:
        """Return once the continuous backup has published a new point. The broker must have an
        archive. Raises ServiceError."""

    # Restores

    def may_restore(self, key: tuple[bytes, int]) -> bool:
        """Return True if the broker must ask ``awaits_seed`` before it opens this replica."""

    def awaits_seed(self, key: tuple[bytes, int], config: LogConfig) -> bool:
        """Begin to restore a replica that has a restore source. Return True if its log cannot be
        opened yet, in which case the partition is queued for the reconciler later."""

    async def stop_restores(self) -> None:
        """Stop restoring replicas. The next start of the broker continues the work."""

    # Monitoring

    @property
    def problem(self) -> str:
        """Why this broker's last round or deletion has failed, or an empty string."""

    def report(self, *, with_deleted_topics: bool) -> BackupReport:
        """Return this broker's facts for the health check."""

    async def health(
        self, reports: Collection[BackupReport], may_name: Callable[[str], bool]
    ) -> BackupHealth:
        """Return the problems in the reports of all brokers."""

    def describe(
        self, reports: Collection[BackupReport], may_name: Callable[[str], bool]
    ) -> DescribeBackupsResponse:
        """Describe the backups of the cluster, given the reports of all brokers."""
