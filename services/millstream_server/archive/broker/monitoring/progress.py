"""The progress of archiving on one broker, for metrics and health."""

from millstream_server.broker.features.archive import ArchiveStatus
from millstream_server.storage.model.log_key import LogKey

SHARED_DISK_ADVICE = (
    "move the archive to another disk or to a bucket; until then, limit each archived topic with "
    "retention.bytes"
)
COPY_ADVICE = (
    "keep the original running, and stop the copy or set its archive.url to a copy of the archive; "
    "deletions continue archive.delete.delay.ms later"
)


class ArchiveProgress:
    """The archiver writes these attributes, and any thread may read them."""

    def __init__(self) -> None:
        # The dictionary is replaced, never changed.
        self.partitions: dict[LogKey, ArchiveStatus] = {}
        # Why the archive failed the check before an eviction. This is replaced too.
        self.failed_checks: dict[LogKey, str] = {}
        # Why the objects of a deleted topic cannot be removed.
        self.cleanup_error = ""
        # The address of a broker in a running copy of this cluster, which suspends deletions.
        self.copy_address = ""
        # True if the broker has a disk limit, and the archive is on the same disk as the logs.
        self.escapes_disk_limit = False
        self.uploaded_segments = 0
        self.deleted_objects = 0
        self.failures = 0
