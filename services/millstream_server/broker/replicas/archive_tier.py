"""What ``Reader`` needs from the archive. The package ``archived`` implements it."""

from typing import Protocol

from millstream_server.archive.cache.block_cache import BlockCache
from millstream_server.broker.replicas.lost_objects import Problems
from millstream_server.broker.replicas.replica import Replica
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.timestamp_search import FoundOffset
from millstream_server.storage.model.aborted import AbortedIndex
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.run import Run


class TimeLookups(Protocol):
    """Finds archived records below ``end_offset``. The methods raise StorageError."""

    async def find_offset(self, log: Log, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record with this timestamp or a later one."""

    async def find_newest(self, log: Log, low_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record with the largest timestamp, if that is at least ``low_ms``."""


class CachedAccess(Protocol):
    """The downloaded parts of the archive."""

    cache: BlockCache

    def is_deleted(self, key: LogKey, offset: int) -> bool:
        """Return True if an archived offset has left the manifest."""


class ArchiveTier(Protocol):
    """The records below the local starts of a broker's logs."""

    problems: Problems

    @property
    def access(self) -> CachedAccess:
        """The state that metrics and health report."""

    @property
    def lookups(self) -> TimeLookups:
        """The lookups by timestamp."""

    def forget(self) -> None:
        """Drop all downloaded records."""

    def prepare(self, replica: Replica, offset: int) -> bool:
        """See ``Reader.prepare``."""

    def read(
        self, log: Log, offset: int, bytes_max: int, end_offset: int
    ) -> tuple[Run, AbortedIndex]:
        """Return batches and their aborted transactions. Raises UnloadedError. Any thread."""
