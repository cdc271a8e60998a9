"""A broker's own part in the continuous backup, for metrics and health."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Protocol

from millstream.v1.monitoring_service_pb2 import RestorableTopic


class RoundStarter(Protocol):
    """``Driver.run_now``."""

    async def __call__(self, lost_keys: Sequence[str] = (), *, force: bool = False) -> None:
        """Return once a new point is published."""


class BackupProgress:
    """The event loop writes these attributes, and any thread may read them."""

    def __init__(self) -> None:
        # Why the last round failed, and why unused objects cannot be deleted.
        self.error = self.cleanup_error = ""
        # Why the cluster lacks the backup that this node's restore.from names.
        self.import_problem = ""
        self.failures = 0
        self.deleted_topics: Sequence[RestorableTopic] = ()
        # Since when this process has expected backups, by the wall clock. None if it expects none.
        self.expected_since_ms: int | None = None
        # None unless the broker has an archive.
        self.run_now: RoundStarter | None = None
        # Returns True if the archive's bucket has old versions from a finished erasure.
        self.keeps_old_versions: Callable[[], Awaitable[bool]] | None = None
