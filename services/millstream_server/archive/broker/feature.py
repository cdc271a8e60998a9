"""Connects the archive to a broker. A broker without an archive imports no object store."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from random import Random
from typing import TYPE_CHECKING

import structlog

from millstream.v1.broker_service_pb2 import ResumeArchivingRequest, ResumeArchivingResponse
from millstream.v1.monitoring_service_pb2 import ArchiveUsage
from millstream_metadata.image import Image, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_protocol.v1.usage_service_pb2 import ArchiveReport, HostedReplica
from millstream_server.archive.broker.archiving.resume_handler import ResumeHandler
from millstream_server.archive.broker.monitoring.health import archive_findings
from millstream_server.archive.broker.monitoring.metrics import ArchiveMetrics
from millstream_server.archive.broker.monitoring.progress import ArchiveProgress
from millstream_server.archive.broker.monitoring.reports import archive_report, describe_uploads
from millstream_server.archive.broker.monitoring.usage import tiered_usage
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.features.archive import ArchiveStatus, ProposedRetention, TieredUsage
from millstream_server.broker.features.loops import Loops
from millstream_server.broker.forwarding.peers import Peers
from millstream_server.broker.forwarding.routing import Routing
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.broker.resources.config import ArchiveConfig
from millstream_server.cluster.health_rules import Finding
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.runtime.system.interfaces import Executor, Files
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.retention import ExpiredPart

if TYPE_CHECKING:
    from millstream_server.archive.broker.archiving.archiver import Archiver
    from millstream_server.archive.broker.reading.reads import ArchivedReads
    from millstream_server.archive.broker.repairs.eviction_checks import EvictionChecks
    from millstream_server.archive.broker.state.context import ArchiverContext
    from millstream_server.archive.marker.binding import ArchiveBinding
    from millstream_server.archive.store.interface import ObjectStore

_log = structlog.get_logger()


class BrokerArchive:
    """Implements ``ArchiveFeature``. Call ``open``, and then ``attach``."""

    def __init__(
        self, config: ArchiveConfig, files: Files, random: Random, store: "ObjectStore | None"
    ) -> None:
        """``store`` replaces the store of ``archive.url``."""
        self._config = config
        self._files = files
        self._random = random
        self._store = store
        self.progress = ArchiveProgress()
        # These stay None on a broker without an archive.
        self.binding: ArchiveBinding | None = None
        self.archiver_context: ArchiverContext | None = None
        self.archiver: Archiver | None = None
        self._eviction_checks: EvictionChecks | None = None
        self._reads: ArchivedReads | None = None
        self._loops: Loops = {}

    # Lifecycle

    def open(self, cluster: NodePlane) -> None:
        """Open the object store, if one is configured. Raises ServiceError."""
        config = self._config
        if not config.url:
            return
        from millstream_server.archive.marker.binding import ArchiveBinding, startup_error
        from millstream_server.archive.store.errors import StoreError
        from millstream_server.archive.store.opening import open_store

        try:
            self._store = self._store or open_store(
                config.url, endpoint=config.endpoint, region=config.region
            )
        except StoreError as error:
            raise startup_error(error) from None
        self.binding = ArchiveBinding(self._store, cluster, self._random, config.check_interval_ms)

    def attach(
        self,
        replicas: Replicas,
        *,
        offsets: Offsets,
        routing: Routing,
        peers: Peers,
        create_thread: Callable[..., Executor],
    ) -> None:
        """Create the parts that upload and read. ``create_thread`` takes a thread's name, and
        ``is_bulk`` for one that moves much data."""
        self._replicas = replicas
        self._context = replicas.context
        self._create_thread = create_thread
        if self.binding is not None:
            self._attach_archiver(self.binding, offsets)
            self._reads = self._attach_reads()
        self._resume_handler = ResumeHandler(replicas, routing, peers, self.archiver)
        self.metrics = ArchiveMetrics(replicas, self.progress, self.binding, self._reads)

    def _attach_archiver(self, binding: "ArchiveBinding", offsets: Offsets) -> None:
        from millstream_server.archive.broker.archiving.archiver import Archiver
        from millstream_server.archive.broker.archiving.deleted_topics import DeletedTopicRemover
        from millstream_server.archive.broker.archiving.schema_publisher import SchemaPublisher
        from millstream_server.archive.broker.monitoring.shared_disk import watch_shared_disk
        from millstream_server.archive.broker.repairs.eviction_checks import EvictionChecks
        from millstream_server.archive.broker.repairs.object_watcher import ObjectWatcher
        from millstream_server.archive.broker.state.context import ArchiverContext

        thread = self._create_thread("log-archiving", is_bulk=True)
        context = ArchiverContext(
            self._replicas, offsets, binding, self.progress, thread, self._random
        )
        self.archiver_context = context
        self.archiver = Archiver(context)
        self._eviction_checks = EvictionChecks(context)
        self._loops = {
            "broker-checks-archive": binding.run,
            "broker-archives": self.archiver.run,
            "broker-commits-uploads": context.commits.run,
            "broker-watches-for-copies": context.presences.run,
            "broker-removes-archived-topics": DeletedTopicRemover(context).run,
            "broker-publishes-schemas": SchemaPublisher(context).run,
            "broker-checks-evictions": self._eviction_checks.run,
            "broker-watches-archive": ObjectWatcher(context).run,
            "broker-watches-shared-disk": partial(
                watch_shared_disk, self._context, binding, self.progress
            ),
        }

    def _attach_reads(self) -> "ArchivedReads":
        from millstream_server.archive.broker.reading.reads import ArchivedReads

        thread = self._create_thread("archive-cache")
        reads = ArchivedReads(self._replicas, self.binding, self._files, thread)
        self._replicas.reader.archived = reads
        return reads

    def loops(self) -> Loops:
        """Return the tasks that check the archive and write to it."""
        return self._loops

    def read_loops(self) -> Loops:
        """Return the task that maintains the read cache, if the broker has an archive."""
        return {} if self._reads is None else {"broker-reads-archive": self._reads.run}

    def notice_restore(self) -> Loops:
        """Enable remote reads once a restore or an erasure may need them, and return their task."""
        backups = self._context.cluster.image.backups
        if self._replicas.reader.archived is None and (backups.sources or backups.destinations):
            return {"broker-reads-backup": self._attach_reads().run}
        return {}

    async def check_at_startup(self) -> None:
        """Check the archive once the node has a session. Raises ServiceError."""
        if self.binding is not None:
            await self.binding.check_at_startup()
        elif self._context.cluster.image.archive.archive_id:
            _log.warning(
                "the cluster has an archive, but this broker can neither read it nor upload to it",
                action="set archive.url, and restart the node",
            )

    async def close(self) -> None:
        """Close the object store."""
        if self._store is not None:
            await self._store.close()

    # State

    @property
    def url(self) -> str:
        """The URL of the archive, or an empty string if this broker has none."""
        return "" if self.binding is None else self.binding.store.url

    @property
    def is_configured(self) -> bool:
        """True if this broker has an archive."""
        return self.binding is not None

    @property
    def usable(self) -> bool:
        """True if the latest check has found this cluster's archive."""
        return self.binding is not None and self.binding.usable

    @property
    def allows_local_deletion(self) -> bool:
        """True if replicas may rely on the archive for the segments that they evict."""
        return self.binding is not None and self.binding.allows_local_deletion

    @property
    def problem(self) -> Exception | None:
        """The failure of the latest check."""
        return None if self.binding is None else self.binding.problem

    @property
    def partitions(self) -> Mapping[LogKey, ArchiveStatus]:
        """The tiered partitions that this broker leads."""
        return self.progress.partitions

    def steadily_usable(self) -> bool | None:
        """Return the usability to report to the controller, or None while it is undecided."""
        return self.binding is not None and self.binding.steadily_usable()

    # Requests

    def checked_end(self, key: LogKey, wanted_end: int) -> int:
        """Return the offset, up to ``wanted_end``, below which the archive has passed a check."""
        checks = self._eviction_checks
        return 0 if checks is None else checks.checked_end(key, wanted_end)

    async def resume(
        self, request: ResumeArchivingRequest, caller: Caller
    ) -> ResumeArchivingResponse:
        """Serve `ResumeArchiving`. Raises ServiceError."""
        return await self._resume_handler.resume(request, caller)

    async def erase(
        self, key: LogKey, erased: ErasedOffsets, only_set_aside: ErasedOffsets
    ) -> bool:
        """Remove erased records from the archive of a led partition. Raises ServiceError."""
        if self.archiver is None:
            raise ServiceError(
                Reason.UNAVAILABLE, "the leader has no archive: set archive.url, and restart it"
            )
        return await self.archiver.erase(key, erased, only_set_aside)

    async def abandoned_objects(self, key: LogKey) -> list[str]:
        """Return the URLs of a led partition's unreferenced segments. Raises ServiceError."""
        return [] if self.archiver is None else await self.archiver.abandoned_objects(key)

    async def set_aside_lists(self, key: LogKey) -> list[str]:
        """Return the URLs of the set-aside lists that have only names. Raises ServiceError."""
        return [] if self.archiver is None else await self.archiver.set_aside_lists(key)

    # Monitoring

    def report(self) -> ArchiveReport | None:
        """Return this broker's facts for the health check, or None if it has no archive."""
        if self.binding is None or self._reads is None:
            return None
        return archive_report(self.binding, self.progress, self._reads)

    def folder_url(self) -> str:
        """Return the URL of the cluster's folder in the archive, or an empty string."""
        image = self._context.cluster.image
        if self.binding is None or not image.archive.archive_id:
            return ""
        from millstream_server.archive.manifests.names import root_of

        return f"{self.url.rstrip('/')}/{root_of(image)}"

    def describe_uploads(self, key: LogKey, topic: str) -> ArchiveUsage | None:
        """Return the state of a partition's uploads, if it is tiered and led by this broker."""
        status = self.progress.partitions.get(key)
        return None if status is None else describe_uploads(topic, status)

    async def measure_expired(
        self, log: Log, proposed: ProposedRetention, lasting_bytes: int | None
    ) -> ExpiredPart | None:
        """Return what a retention would delete from both tiers, or None if that is unknown."""
        if self.binding is None:
            return None
        from millstream_server.archive.broker.monitoring.expired_records import (
            expired_in_both_tiers,
        )

        manifests = self.binding.manifests
        return await expired_in_both_tiers(self._context, manifests, log, proposed, lasting_bytes)

    def findings(
        self, image: Image, reports: Mapping[int, ArchiveReport], may_name: Callable[[str], bool]
    ) -> list[Finding]:
        """Return the problems in the reports of all brokers."""
        return archive_findings(image, reports, may_name, self._context.config.log_topics.includes)

    def tiered_usage(
        self, image: Image, topic: TopicState, leaders: Sequence[HostedReplica | None]
    ) -> TieredUsage | None:
        """Combine the reports of a topic's leaders. Return None unless the topic is tiered."""
        return tiered_usage(image, topic, leaders)


def binding_of(context: BrokerContext) -> "ArchiveBinding | None":
    """Return a broker's object store and manifests, or None if it has no archive. Backups and
    erasures read them directly, whereas the broker's interface hides them."""
    archive = context.archiving
    assert isinstance(archive, BrokerArchive)
    return archive.binding


def archiver_context_of(context: BrokerContext) -> "ArchiverContext | None":
    """Like ``binding_of``, for the work that also deletes objects."""
    archive = context.archiving
    assert isinstance(archive, BrokerArchive)
    return archive.archiver_context
