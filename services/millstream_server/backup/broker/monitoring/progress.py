"""A broker's own part in the continuous backup, for metrics and health."""

from collections.abc import Sequence

from millstream.v1.monitoring_service_pb2 import RestorableTopic


class BackupProgress:
    """The event loop writes these attributes, and any thread may read them."""

    def __init__(self) -> None:
        # Why the last round failed, and why unused objects cannot be deleted.
        self.error = ""
        self.cleanup_error = ""
        # Why the cluster lacks the backup that this node's restore.from names.
        self.import_problem = ""
        self.failures = 0
        self.deleted_topics: Sequence[RestorableTopic] = ()
        # Since when this process has expected backups, by the wall clock. None if it expects none.
        self.expected_since_ms: int | None = None
