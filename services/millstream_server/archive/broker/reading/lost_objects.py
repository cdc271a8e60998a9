"""Remembers the archived objects that are missing or corrupt, until they are repaired."""

from contextlib import suppress

import structlog
from msgspec import Struct

from millstream_server.archive.integrity import find_defect
from millstream_server.archive.manifests.names import PartitionFolder
from millstream_server.archive.marker.binding import ArchiveBinding
from millstream_server.archive.store.errors import StoreError
from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.storage.model.log_key import LogKey

_log = structlog.get_logger()
# A lost bucket must not fill the memory and the health report.
_PROBLEMS_MAX = 100
# A check may download a whole segment, so the pauses between failed checks grow to this factor.
# Unlike those of ``Backoff``, they count rounds of checks.
_BACKOFF_MAX = 32


class LostObject(Struct, frozen=True):
    """The records at an offset cannot be read. The message names the object and the cause."""

    key: LogKey
    offset: int
    message: str
    # The offset after the affected records.
    end_offset: int


class _WatchedLoss(Struct):
    lost: LostObject
    pause: int = 1
    rounds_left: int = 1


class LostObjectTracker:
    """The lost objects that this broker's readers have met."""

    def __init__(self, context: BrokerContext) -> None:
        self._context = context
        self._watched: dict[str, _WatchedLoss] = {}
        #: Any thread may read this.
        self.found: tuple[LostObject, ...] = ()

    def report(self, lost: LostObject) -> None:
        """Record a lost object, and log it once."""
        topic = self._context.cluster.image.topics.get(lost.key.topic_id)
        if topic is None or lost.message in self._watched or len(self._watched) >= _PROBLEMS_MAX:
            return
        _log.error(
            "archived records are missing or corrupt",
            topic=topic.name,
            partition=lost.key.partition,
            offset=lost.offset,
            reason=lost.message,
        )
        self._watched[lost.message] = _WatchedLoss(lost)
        self.found += (lost,)

    async def check(self, archive: ArchiveBinding) -> None:
        """Forget the problems whose segments were restored, replaced or deleted."""
        for watched in tuple(self._watched.values()):
            with suppress(StoreError):
                if await self._is_resolved(archive, watched):
                    del self._watched[watched.lost.message]
                    self.found = tuple(lost for lost in self.found if lost is not watched.lost)

    async def _is_resolved(self, archive: ArchiveBinding, watched: _WatchedLoss) -> bool:
        image = self._context.cluster.image
        lost = watched.lost
        manifests = archive.manifests
        pointer = image.archive.pointer(*lost.key)
        if pointer is None or lost.offset < pointer.start_offset:
            return True
        folder = PartitionFolder.of(image, *lost.key)
        head = await manifests.head(folder, pointer)
        segment = await manifests.segment_at(folder, head, lost.offset)
        if segment is None:
            return True
        for ref in segment.objects:
            if await archive.store.size(folder.key(ref.name)) != ref.size_bytes:
                return False
        watched.rounds_left -= 1
        if watched.rounds_left:
            return False
        watched.rounds_left = watched.pause = min(2 * watched.pause, _BACKOFF_MAX)
        return await find_defect(archive.store, folder, segment) is None
