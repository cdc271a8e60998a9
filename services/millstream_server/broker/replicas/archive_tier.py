"""The interface through which ``Reader`` reads the records that are not on the disk."""

from typing import Protocol

from millstream_server.broker.replicas.replica import Replica
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.timestamp_search import FoundOffset
from millstream_server.storage.model.aborted import AbortedIndex
from millstream_server.storage.model.run import BatchRun


class TimeLookups(Protocol):
    """Finds archived records below ``end_offset``. The methods raise StorageError."""

    async def find_offset(self, log: Log, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record with this timestamp or a later one."""

    async def find_newest(self, log: Log, low_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record with the largest timestamp, if that is at least ``low_ms``."""


class ArchiveTier(Protocol):
    """The records below the local starts of a broker's logs."""

    @property
    def lookups(self) -> TimeLookups:
        """The lookups by timestamp."""

    def forget(self) -> None:
        """Drop all downloaded records."""

    def prepare(self, replica: Replica, offset: int) -> bool:
        """Return True if the records at an offset are downloaded, and otherwise begin to download
        them. Raises ServiceError if that has just failed."""

    def read(
        self, log: Log, offset: int, bytes_max: int, end_offset: int
    ) -> tuple[BatchRun, AbortedIndex]:
        """Return batches and their aborted transactions. Raises UnloadedError. Any thread."""
