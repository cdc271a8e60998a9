"""The progress of archiving, for metrics and health. A broker without an archive has none."""

from collections.abc import Awaitable, Callable

from msgspec import Struct

from millstream_server.erasure.offsets import ErasedOffsets
from millstream_server.storage.model.log_key import LogKey

COPY_ADVICE = (
    "keep the original running, and stop the copy or set its archive.url to a copy of the archive; "
    "deletions continue archive.delete.delay.ms later"
)


class ArchiveStatus(Struct, frozen=True):
    """The state of a tiered partition that this broker leads."""

    archived_bytes: int = 0
    archived_end_offset: int = 0
    # The disk space of the records that are not archived, sealed or not, and the age of the oldest.
    backlog_bytes: int = 0
    backlog_ms: int = 0
    # For how long the oldest pending upload has been due. It is 0 while uploads are paused.
    overdue_ms: int = 0
    is_paused: bool = False
    # True while objects may hold records below the log start offset, as during their grace period.
    stores_deleted_records: bool = False
    # Why the last attempt failed. It is empty after a success.
    error: str = ""
    # Why archiving is stopped until an operator resumes it.
    conflict: str = ""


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
        self.uploaded_segments = self.deleted_objects = self.failures = 0
        # ``EvictionChecks.checked_end``. Without an archive, no offset is checked.
        self.checked_end: Callable[[LogKey, int], int] = lambda _key, _wanted_end: 0
        # ``Archiver.resume``, if the broker has an archive.
        self.resume: Callable[[LogKey], Awaitable[str]] | None = None
        # The methods of ``Archiver`` for erasures, likewise.
        self.erase: Callable[[LogKey, ErasedOffsets, ErasedOffsets], Awaitable[bool]] | None = None
        self.abandoned_objects: Callable[[LogKey], Awaitable[list[str]]] | None = None
        self.set_aside_lists: Callable[[LogKey], Awaitable[list[str]]] | None = None
