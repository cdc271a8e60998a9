"""The bucket of a simulated cluster, and each broker's unreliable connection to it."""

from collections import defaultdict
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from millstream_server.archive.store.errors import MissingObjectError, StoreError, StoreErrorCause
from millstream_server.broker.resources.config import ArchiveConfig
from tests.fakes.memory_store import Faults, MemoryBucket, MemoryStore
from tests.simulation.world.process import Process

if TYPE_CHECKING:
    from tests.simulation.world.world import World

# The periods and sizes are so small that a schedule reaches pages, merges and deletions.
ARCHIVE_CONFIG = ArchiveConfig(
    url="file:///archive",
    cache_bytes=128 * 1024,
    upload_ms=800,
    delete_delay_ms=1_000,
    backup_interval_ms=0,
    read_stall_ms=2_000,
    check_interval_ms=500,
    watch_interval_ms=500,
    watches_per_sample=1,
    head_segments=2,
    page_segments=3,
)
_TIMEOUT_MS = 3_000


class SimArchive:
    """The objects and the faults, which both outlive the brokers' processes."""

    def __init__(self, world: "World") -> None:
        self.world = world
        self.bucket = MemoryBucket()
        # The active faults by host. The last one applies.
        self.faults: dict[str, list[Faults]] = defaultdict(list)
        # Faults that each wait until a host is about to write a key that contains a text.
        self.before_put: list[tuple[str, Callable[[str], object]]] = []
        # Until when an operation fails for the keys that contain a text.
        self.failing_keys: dict[tuple[str, str], float] = {}

    def fails(self, operation: str, key: str) -> bool:
        """Return True if a fault prevents an operation on an object."""
        return any(
            failing == operation and text in key and self.world.loop.now < until
            for (failing, text), until in self.failing_keys.items()
        )

    def connect(self, process: Process) -> MemoryStore:
        """Return the store of a broker's process."""
        return _Store(self, process)


class _Store(MemoryStore):
    def __init__(self, archive: SimArchive, process: Process) -> None:
        super().__init__(archive.bucket, process.random, _TIMEOUT_MS)
        self._archive = archive
        self._host = process.host

    async def _write(self, key: str, source: Any) -> None:
        waiting = self._archive.before_put
        if waiting and waiting[0][0] in key:
            waiting.pop(0)[1](self._host)
        await super()._write(key, source)

    async def _travel(self) -> None:
        active = self._archive.faults[self._host]
        self.faults = active[-1] if active else Faults(delay_ms=(1, 10))
        if self.faults.hang:
            self._archive.world.count("archive_slow_requests")
        await super()._travel()

    async def _apply(self, operation: str, key: str, effect: Callable[[str], Any]) -> Any:
        count, objects = self._archive.world.count, self.bucket.objects
        existed = key in objects
        try:
            if self._archive.fails(operation, key):
                raise StoreError(StoreErrorCause.UNREACHABLE, f"injected fault ({operation})")
            return await super()._apply(operation, key, effect)
        except MissingObjectError:
            raise
        except StoreError:
            took_effect = existed != (key in objects)
            count("archive_lost_responses" if took_effect else f"archive_failed_{operation}s")
            raise
