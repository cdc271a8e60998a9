"""Checks whether the archive's bucket keeps old versions from finished erasures."""

import asyncio
from collections.abc import Sequence
from contextvars import Context
from functools import partial

import structlog

from millstream.shared.wording import counted
from millstream_protocol.errors import ServiceError
from millstream_server.archive.broker.archiving.revived_objects import delete_revived
from millstream_server.archive.broker.state.context import ArchiverContext
from millstream_server.archive.broker.state.presences import DeletionsSuspendedError
from millstream_server.archive.manifests.format import CorruptManifestError
from millstream_server.archive.manifests.names import root_of
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.old_versions import old_versions_remain, witness_key
from millstream_server.broker.replicas.context import BrokerContext

_log = structlog.get_logger()


class VersionChecks:
    """A check continues after its caller has stopped waiting, because a listing can be long."""

    def __init__(self, broker: BrokerContext, archiver: ArchiverContext | None) -> None:
        self._broker = broker
        self._archiver = archiver
        self._started_ms = 0
        self.task: asyncio.Task[None] | None = None
        #: By the number of the erasure: True if old versions remain. False is final.
        self.verdicts: dict[int, bool] = {}
        #: Why the other finished erasures have no verdict.
        self.problem = ""
        #: Why the last check has left objects that are current again.
        self.deletion_problem = ""

    async def refresh(self, wait_s: float, age_ms_max: int = 0) -> None:
        """Check the finished erasures, unless all have a final or a recent verdict."""
        now_ms = self._broker.clock.monotonic_ms()
        is_recent = now_ms - self._started_ms < age_ms_max
        numbers = self._undecided()
        if not numbers or (is_recent and self.verdicts.keys() >= set(numbers)):
            return
        await asyncio.wait([self._running_check()], timeout=wait_s)

    def start(self) -> None:
        """Begin the check of an erasure that has just finished, on one broker of the cluster. The
        deleted objects must be known before anybody removes their delete markers."""
        archiver = self._archiver
        if archiver is None or not archiver.archive.store.supports_versions:
            return
        if archiver.maintainer_id == self._broker.node_id:
            self._running_check()

    def _running_check(self) -> asyncio.Task[None]:
        if self.task is None or self.task.done():
            self._started_ms = self._broker.clock.monotonic_ms()
            self.problem = "the check is still in progress"
            check = self._check_all()
            self.task = asyncio.create_task(check, name="broker-checks-versions", context=Context())
        return self.task

    def _undecided(self) -> list[int]:
        image = self._broker.cluster.image
        return [
            number
            for number, erasure in image.backups.erasures.items()
            if image.archive.archive_id
            and erasure.are_replicas_clean
            and erasure.is_backup_clean
            and self.verdicts.get(number, True)
        ]

    async def _check_all(self) -> None:
        """Check the newest erasures first, including those that finish meanwhile."""
        broker = self._broker
        if self._archiver is None:
            self.problem = f"broker {broker.node_id} has no archive.url"
            return
        self.deletion_problem = ""
        checked: set[int] = set()
        while remaining := set(self._undecided()) - checked:
            number = max(remaining)
            image = broker.cluster.image
            erasure = image.backups.erasures[number]
            try:
                self.verdicts[number] = await old_versions_remain(
                    self._archiver.archive.store,
                    witness_key(root_of(image), number, erasure.erasure_id),
                    topic_ids=erasure.topic_ids,
                    delete_revived=partial(self._delete_again, self._archiver),
                )
            except StoreError as error:
                self.problem = str(error)
                return
            checked.add(number)

    async def _delete_again(self, archiver: ArchiverContext, keys: Sequence[str]) -> Sequence[str]:
        """If the objects cannot be deleted yet, they all count, and the next check retries."""
        try:
            deleted = await delete_revived(archiver, keys)
        except (StoreError, ServiceError, CorruptManifestError, DeletionsSuspendedError) as error:
            self.deletion_problem = (
                f"{counted(len(keys), 'deleted object')} became current again, such as "
                f"{archiver.archive.store.url}/{keys[0]}, and cannot be deleted yet: {error}"
            )
            return keys
        if deleted:
            _log.warning(
                "objects were deleted again, because their delete markers had been removed",
                count=len(deleted),
                action="delete the bucket's noncurrent versions before its delete markers",
            )
        return deleted
