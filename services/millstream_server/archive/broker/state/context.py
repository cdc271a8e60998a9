"""The state that all parts of the archiver share."""

import asyncio
from collections.abc import Sequence
from random import Random

import structlog

from millstream.shared.backoff import Backoff
from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.monitoring.progress import ArchiveProgress
from millstream_server.archive.broker.state.commits import PointerCommitter
from millstream_server.archive.broker.state.pins import BackupPins
from millstream_server.archive.broker.state.presences import (
    DeletionsSuspendedError,
    PresenceMonitor,
)
from millstream_server.archive.broker.state.suspects import SuspectedObjects
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.admin.offsets import Offsets
from millstream_server.broker.replicas.registry import Replicas
from millstream_server.runtime.system.interfaces import Executor
from millstream_server.storage.model.errors import StorageError

_log = structlog.get_logger()
_INTERVAL_MS_MIN = 20
_INTERVAL_MS_MAX = 1_000
_PARTITIONS_AT_ONCE = 4


class ArchiverContext:
    """The archive, and the resources for which a broker's partitions take turns."""

    def __init__(
        self,
        replicas: Replicas,
        offsets: Offsets,
        archive: ArchiveBinding,
        progress: ArchiveProgress,
        thread: Executor,
        random: Random,
    ) -> None:
        self.replicas = replicas
        self.broker = broker = replicas.context
        self.clock = broker.clock
        self.config = broker.config.archive
        self.offsets = offsets
        self.archive = archive
        self.progress = progress
        self.thread = thread
        self.random = random
        # The time between two inspections of a partition, and before the first retry.
        self.interval_ms = max(_INTERVAL_MS_MIN, min(_INTERVAL_MS_MAX, self.config.upload_ms // 16))
        self.commits = PointerCommitter(broker, self.interval_ms)
        self.presences = PresenceMonitor(broker, archive, progress, self.interval_ms)
        self.pins = BackupPins(broker.cluster, archive)
        self.suspects = SuspectedObjects()
        self.turns = asyncio.Semaphore(_PARTITIONS_AT_ONCE)
        # Held while temporary files exist, which limits their disk space.
        self.scratch = asyncio.Lock()

    @property
    def maintainer_id(self) -> int | None:
        """The available broker with the lowest id, which does the work that has no leader."""
        nodes = self.broker.cluster.image.nodes
        return min((node_id for node_id, node in nodes.items() if node.may_lead), default=None)

    async def names_in(self, folder: str) -> list[str]:
        """Return the sorted keys below a folder, relative to it. Raises StoreError."""
        listing = self.archive.store.objects(folder)
        return sorted([listed.key.removeprefix(f"{folder}/") async for listed in listing])

    async def delete(self, keys: Sequence[str], *, at_once: bool = False) -> None:
        """Delete objects, if a grace period has shown no running copy of the cluster, or with
        ``at_once``, if none is known. Raises DeletionsSuspendedError otherwise, and StoreError or
        ServiceError if any object may remain."""
        if keys:
            await self.presences.check_deletion(at_once=at_once)
        errors = await self.archive.store.delete(keys) if keys else {}
        self.progress.deleted_objects += len(keys) - len(errors)
        if errors:
            raise errors[min(errors)]

    def note_failure(self, retry: Backoff, work: str, error: Exception, **fields: object) -> None:
        """Count a failure, delay the retry, and log the first failure of a series."""
        if isinstance(error, DeletionsSuspendedError):
            return  # ``PresenceMonitor`` reports the copy, and the work is not due while it runs.
        self.progress.failures += 1
        reason = f"{work} failed: {error}"
        if not retry.reason:
            is_expected = isinstance(error, StoreError | ServiceError | StorageError | OSError)
            (_log.warning if is_expected else _log.exception)(
                "archiving failed and will be retried", reason=reason, **fields
            )
        retry.fail(reason, self.clock.monotonic_ms())
