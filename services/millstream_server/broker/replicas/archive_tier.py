"""What ``Reader`` needs from the archive. The package ``archived`` implements it."""

from collections.abc import AsyncIterator
from typing import Protocol

from millstream_server.broker.replicas.archive_access import ArchiveAccess
from millstream_server.broker.replicas.archived.segments import ArchivedSegments
from millstream_server.broker.replicas.lost_objects import Problems
from millstream_server.broker.replicas.replica import Replica
from millstream_server.storage.log.log import Log
from millstream_server.storage.log.timestamp_search import FoundOffset
from millstream_server.storage.model.aborted import AbortedIndex, AbortedTransaction
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.run import Run


class TimeLookups(Protocol):
    """Finds archived records below ``end_offset``. The methods raise StorageError."""

    async def find_offset(self, log: Log, timestamp_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record with this timestamp or a later one."""

    async def find_newest(self, log: Log, low_ms: int, end_offset: int) -> FoundOffset | None:
        """Return the first record with the largest timestamp, if that is at least ``low_ms``."""


class ArchiveTier(Protocol):
    """The records below the local starts of a broker's logs."""

    access: ArchiveAccess
    problems: Problems
    segments: ArchivedSegments

    @property
    def lookups(self) -> TimeLookups:
        """The lookups by timestamp."""

    def forget(self) -> None:
        """Drop all downloaded records."""

    def batches(self, key: LogKey, offsets: range, log_append_time: bool) -> AsyncIterator[bytes]:
        """Yield the framed batches of a restore source. Raises StorageError."""

    async def aborted(self, key: LogKey, offsets: range) -> list[AbortedTransaction]:
        """Return the aborted transactions in a restore source. Raises StorageError."""

    def prepare(self, replica: Replica, offset: int) -> bool:
        """See ``Reader.prepare``."""

    def read(
        self, log: Log, offset: int, bytes_max: int, end_offset: int
    ) -> tuple[Run, AbortedIndex]:
        """Return batches and their aborted transactions. Raises UnloadedError. Any thread."""
