"""Imports the backup that ``restore.from`` names, while this node is the active controller."""

import asyncio

import structlog

from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.controller_service_pb2 import ImportBackup
from millstream_server.archive.backup_objects import points
from millstream_server.archive.manifests.names import ObjectStem
from millstream_server.archive.store.errors import LOST, StoreError
from millstream_server.archive.store.interface import ObjectStore
from millstream_server.archive.store.opening import open_store
from millstream_server.backup.restoring.cluster import ClusterImport
from millstream_server.backup.restoring.topics import PointRestore
from millstream_server.metadata.config import MetadataConfig
from millstream_server.metadata.controller import Controller
from millstream_server.runtime.system.background_tasks import BackgroundTasks
from millstream_server.runtime.system.interfaces import Clock

_log = structlog.get_logger()
_POLL_S = 0.05
_RETRY_S = 2.0
_POLLS_PER_WARNING = 200


def brokers_needed(wanted: int | None, replication_factor: int | None, voter_count: int) -> int:
    """Return how many brokers must be running before a backup is imported."""
    return wanted or replication_factor or voter_count


class BackupImport:
    """Retries until the cluster has the backup's metadata. The next controller continues an
    unfinished import with the same point."""

    def __init__(
        self,
        controller: Controller,
        config: MetadataConfig,
        clock: Clock,
        store: ObjectStore | None = None,
    ) -> None:
        """``store`` replaces the store that the configuration names."""
        self._controller = controller
        self._config = config
        self._clock = clock
        self._store = store
        self._tasks = BackgroundTasks()
        own = config.restore
        self._wanted = ImportBackup(url=own.url, backup=own.backup, brokers=own.brokers)
        self._failure = ""
        controller.expect_import()
        controller.on_activity(self._activity_changed)

    def request(self, wanted: ImportBackup) -> str:
        """Import a node's backup unless this node names its own, and return the status."""
        if not self._config.restore.url:
            self._wanted = wanted
        if not self._tasks:
            self._activity_changed(True)
        return self._obstacle() or self._failure or "its metadata is being imported"

    def _activity_changed(self, active: bool) -> None:
        self._tasks.cancel()
        if active:
            self._tasks.start("controller-imports-backup", self._run)

    async def _run(self) -> None:
        controller = self._controller
        plan = None
        while controller.image.awaits_import:
            try:
                await self._wait_for_cluster()
                plan = plan or await self._load()
                self._failure = ""
                image = controller.image
                for request in plan.requests(image):
                    if (await controller.execute(request)).stale_catalog:
                        break  # Another write came first, so the revisions must be counted again.
                    if controller.image.metadata_version != image.metadata_version:
                        break  # The version decides whether the stored queries are rewritten.
            except (StoreError, ServiceError, points.NoSingleBackupError) as error:
                reason = str(error).replace("--backup", "restore.backup")
                action = "to correct the URL, set restore.from and restart every node"
                if isinstance(error, StoreError):
                    action = f"{error.action.replace('archive.url', 'restore.from')}; {action}"
                _log.error("importing the backup failed, retrying", reason=reason, action=action)
                self._failure = f"the import failed: {reason}; {action}"
                await asyncio.sleep(_RETRY_S)
        if plan is not None:
            _log.info("backup imported", topic_count=len(plan.original.topics))
            for warning in plan.warnings():
                _log.warning("the restored cluster differs from the original", reason=warning)

    async def _wait_for_cluster(self) -> None:
        polls = 0
        while obstacle := self._obstacle():
            polls += 1
            if not polls % _POLLS_PER_WARNING:
                _log.warning("the restore is waiting", reason=obstacle)
            await asyncio.sleep(_POLL_S)

    def _obstacle(self) -> str:
        image = self._controller.image
        config = self._config
        needed = brokers_needed(
            self._wanted.brokers, config.defaults.replication_factor, len(config.voters)
        )
        if (running := sum(node.may_lead for node in image.nodes.values())) < needed:
            return f"{running} of {needed} brokers are running: start more, or set restore.brokers"
        # Replicas must know from the start whether their topic is tiered.
        if config.defaults.has_archive and not image.archive.archive_id:
            return "no broker has been able to use archive.url yet"
        return ""

    async def _load(self) -> ClusterImport:
        config = self._config.restore
        wanted = self._wanted
        store = self._store or open_store(
            wanted.url, endpoint=config.endpoint, region=config.region
        )
        try:
            return ClusterImport(await self._with_schemas(store, wanted))
        finally:
            if store is not self._store:
                await store.close()

    async def _with_schemas(self, store: ObjectStore, wanted: ImportBackup) -> PointRestore:
        """Lost schemas do not prevent the restore of the records."""
        restore = await self._find(store, wanted)
        try:
            return await restore.with_schemas(store)
        except StoreError as error:
            # A running original may have replaced the point, and deleted its objects.
            if error.cause not in LOST or (await self._find(store, wanted)).point != restore.point:
                raise
            _log.error(
                "the backup has lost its schemas, so the cluster is restored without them",
                reason=str(error),
                action="to decode its records, restore the object from another copy, and restore "
                "again into empty data folders",
            )
            return restore

    async def _find(self, store: ObjectStore, wanted: ImportBackup) -> PointRestore:
        origin = self._controller.image.backups.origin
        if origin is None:
            root, point = await points.find_backup(store, wanted.backup, _warn_of_choice)
            return PointRestore(wanted.url, root, point, self._clock.wall_ms())
        for name in await points.published_names(store, origin.root):
            if (stem := ObjectStem.parse(name)) and stem.sequence == origin.sequence:
                point = await points.read_published(store, origin.root, name)
                if point.cut_ms == origin.cut_ms:
                    return PointRestore(wanted.url, origin.root, point, origin.time_ms)
        raise ServiceError(
            Reason.UNKNOWN_RESOURCE,
            f"{wanted.url} no longer has the point with which this restore began: "
            "restore again into empty data folders",
        )


def _warn_of_choice(text: str) -> None:
    _log.warning("check the choice of backup", reason=text.replace("--backup", "restore.backup"))
