"""A starting node's part in the restore of a cluster."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1 import controller_service_pb2 as pb
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.backup.broker.monitoring.progress import BackupProgress
from millstream_server.backup.metadata.backup_import import brokers_needed
from millstream_server.cluster.metadata_plane import MetadataPlane
from millstream_server.node.config import NodeConfig

_log = structlog.get_logger()
_PAUSE_S = 0.2
_TIMEOUT_MS = 5_000
_HOW_TO_RESTORE = "start all nodes with empty data folders and restore.from"


class ImportWait:
    """Passes ``restore.from`` to the controller, which may lack it, and reports the outcome."""

    def __init__(
        self, config: NodeConfig, plane: MetadataPlane, progress: BackupProgress | None
    ) -> None:
        self._config = config
        self._plane = plane
        self._progress = progress or BackupProgress()
        self._was_accepted = False

    def check_imported(self) -> None:
        """Raise a retriable ServiceError until the import is complete. This precedes the login, so
        a node with authentication does not reveal the cause."""
        if self._plane.image.awaits_import:
            text = "" if self._config.authenticates else self._progress.import_problem
            raise ServiceError(
                Reason.UNAVAILABLE,
                text
                or "the cluster is being restored from a backup; if this lasts, check "
                "restore.from, and see this node's log for the cause",
                indeterminate=False,
            )

    async def request(self) -> None:
        """Ask the controller for the import, and note why it is unfinished."""
        config = self._config
        body = pb.ImportBackup(
            url=config.restore_from, backup=config.restore_backup, brokers=config.restore_brokers
        )
        try:
            request = pb.ExecuteRequest(import_backup=body)
            status = (await self._plane.execute(request, timeout_ms=_TIMEOUT_MS)).import_status
            self._was_accepted |= bool(status)
        except ServiceError as error:
            status = error.message
        problem = status and f"the cluster is being restored from a backup: {status}"
        if problem and problem != self._progress.import_problem:
            _log.info("waiting for the import of the backup", reason=status)
        self._progress.import_problem = problem

    async def wait_for_brokers(self, set_waiting: Callable[[bool], Awaitable[None]]) -> None:
        """Wait while the import needs more brokers, and report when that starts and ends."""
        if self._lacks_brokers():
            await set_waiting(True)
            while self._lacks_brokers():
                await self.request()
                await asyncio.sleep(_PAUSE_S)
            await set_waiting(False)

    def _lacks_brokers(self) -> bool:
        image, config = self._plane.image, self._config
        needed = brokers_needed(
            config.restore_brokers, config.default_replication_factor, len(config.voters)
        )
        return image.awaits_import and sum(node.may_lead for node in image.nodes.values()) < needed

    async def wait(self, *, is_first_start: bool) -> None:
        """Wait for the import. If the cluster was used without it, a new node raises ServiceError,
        while a node that may have records keeps reporting the problem."""
        while self._plane.image.awaits_import:
            await self.request()
            await asyncio.sleep(_PAUSE_S)
        self._progress.import_problem = ""
        if self._plane.image.backups.origin is None:
            reason = "it was already in use"
            action = f"to restore, {_HOW_TO_RESTORE}; to keep this cluster, remove restore.from"
            problem = f"restore.from is set, but the cluster was not restored: {reason}; {action}"
            if is_first_start or self._was_accepted:
                raise ServiceError(Reason.INVALID_CONFIG, problem)
            _log.error("the cluster was not restored", reason=reason, action=action)
            self._progress.import_problem = problem


async def suggest_restore(store: ObjectStore, archive_id: str) -> None:
    """Log how to restore another cluster's backup, if the archive has any."""
    from millstream_server.archive.backup_objects.points import published_names

    # The credentials may cover only this cluster's folder.
    with suppress(StoreError, TimeoutError):
        async with asyncio.timeout(_TIMEOUT_MS / 1000):
            for cluster in await store.folders(""):
                for name in await store.folders(cluster):
                    if name != archive_id and await published_names(store, f"{cluster}/{name}"):
                        _log.warning(
                            "this cluster is new, but archive.url has another cluster's backup",
                            action=f"to restore that backup, {_HOW_TO_RESTORE}={store.url}",
                        )
                        return
