"""Checks whether the archive's bucket keeps old versions from finished erasures."""

import asyncio
from contextvars import Context

from millstream_server.archive.manifests.names import root_of
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import StoreError
from millstream_server.archive.store.old_versions import old_versions_remain, witness_key
from millstream_server.broker.replicas.context import BrokerContext


class VersionChecks:
    """A check continues after its caller has stopped waiting, because a listing can be long."""

    def __init__(self, broker: BrokerContext, archive: ArchiveBinding | None) -> None:
        self._broker = broker
        self._archive = archive
        self._started_ms = 0
        self.task: asyncio.Task[None] | None = None
        #: By the number of the erasure: True if old versions remain. False is final.
        self.verdicts: dict[int, bool] = {}
        #: Why the other finished erasures have no verdict.
        self.problem = ""

    async def refresh(self, wait_s: float, age_ms_max: int = 0) -> None:
        """Check the finished erasures, unless all have a final or a recent verdict."""
        now_ms = self._broker.clock.monotonic_ms()
        is_recent = now_ms - self._started_ms < age_ms_max
        numbers = self._undecided()
        if not numbers or (is_recent and self.verdicts.keys() >= set(numbers)):
            return
        if self.task is None or self.task.done():
            self._started_ms = now_ms
            self.problem = "the check is still in progress"
            check = self._check_all()
            self.task = asyncio.create_task(check, name="broker-checks-versions", context=Context())
        await asyncio.wait([self.task], timeout=wait_s)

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
        if self._archive is None:
            self.problem = f"broker {broker.node_id} has no archive.url"
            return
        checked: set[int] = set()
        while remaining := set(self._undecided()) - checked:
            number = max(remaining)
            image = broker.cluster.image
            erasure = image.backups.erasures[number]
            try:
                self.verdicts[number] = await old_versions_remain(
                    self._archive.store,
                    witness_key(root_of(image), number, erasure.erasure_id),
                    topic_ids=erasure.topic_ids,
                )
            except StoreError as error:
                self.problem = str(error)
                return
            checked.add(number)
