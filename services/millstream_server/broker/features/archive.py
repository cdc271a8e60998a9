"""The interface of the archive. Reads use the ``ArchiveTier`` that it gives to the ``Reader``."""

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

from msgspec import Struct

from millstream.v1.broker_service_pb2 import ResumeArchivingRequest, ResumeArchivingResponse
from millstream.v1.monitoring_service_pb2 import ArchiveUsage, PartitionUsage
from millstream_metadata.image import Image, TopicState
from millstream_protocol.v1.usage_service_pb2 import ArchiveReport, HostedReplica
from millstream_server.broker.features.loops import Loops
from millstream_server.cluster.health_rules import Finding
from millstream_server.runtime.rpc.callers import Caller
from millstream_server.storage.log.log import Log
from millstream_server.storage.model.erased_offsets import ErasedOffsets
from millstream_server.storage.model.log_key import LogKey
from millstream_server.storage.model.retention import ExpiredPart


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


class ProposedRetention(NamedTuple):
    """The limits of a retention preview. None means no limit."""

    retention_ms: int | None
    retention_bytes: int | None
    #: The records below this offset expire regardless of the limits.
    start_offset: int


class TieredUsage(NamedTuple):
    """The usage figures that only a tiered topic has."""

    total: ArchiveUsage
    partitions: list[PartitionUsage]


class ArchiveFeature(Protocol):
    """Uploads sealed segments to the object store, so that replicas can evict them."""

    # Lifecycle

    def loops(self) -> Loops:
        """Return the tasks that check the archive and write to it."""

    def read_loops(self) -> Loops:
        """Return the task that maintains the read cache, if the broker has an archive."""

    def notice_restore(self) -> Loops:
        """Enable remote reads on a broker without an archive, once the image has a restore source
        or a separate backup. Return the tasks that must start now."""

    async def check_at_startup(self) -> None:
        """Check the archive once the node has a session. Raises ServiceError."""

    async def close(self) -> None:
        """Close the object store."""

    # State

    @property
    def url(self) -> str:
        """The URL of the archive, or an empty string if this broker has none."""

    @property
    def is_configured(self) -> bool:
        """True if this broker has an archive."""

    @property
    def usable(self) -> bool:
        """True if the latest check has found this cluster's archive."""

    @property
    def allows_local_deletion(self) -> bool:
        """True if replicas may rely on the archive for the segments that they evict."""

    @property
    def problem(self) -> Exception | None:
        """The failure of the latest check."""

    @property
    def partitions(self) -> Mapping[LogKey, ArchiveStatus]:
        """The tiered partitions that this broker leads. Any thread may read this."""

    def steadily_usable(self) -> bool | None:
        """Return the usability to report to the controller, or None while it is undecided."""

    # Requests

    def checked_end(self, key: LogKey, wanted_end: int) -> int:
        """Return the offset, up to ``wanted_end``, below which the archive is known to be intact.
        Begin to check the rest."""

    async def resume(
        self, request: ResumeArchivingRequest, caller: Caller
    ) -> ResumeArchivingResponse:
        """Serve `ResumeArchiving`. Raises ServiceError."""

    async def erase(
        self, key: LogKey, erased: ErasedOffsets, only_set_aside: ErasedOffsets
    ) -> bool:
        """Remove erased records from the archive of a led partition. Return True if a segment had
        any. Raises ServiceError."""

    async def abandoned_objects(self, key: LogKey) -> list[str]:
        """Return the URLs of a led partition's unreferenced segments. Raises ServiceError."""

    async def set_aside_lists(self, key: LogKey) -> list[str]:
        """Return the URLs of a led partition's lists of set-aside objects whose manifest was lost.
        Raises ServiceError."""

    # Monitoring

    def report(self) -> ArchiveReport | None:
        """Return this broker's facts for the health check, or None if it has no archive."""

    def folder_url(self) -> str:
        """Return the URL of the cluster's folder in the archive, or an empty string."""

    def describe_uploads(self, key: LogKey, topic: str) -> ArchiveUsage | None:
        """Return the state of a partition's uploads, if it is tiered and led by this broker."""

    async def measure_expired(
        self, log: Log, proposed: ProposedRetention, lasting_bytes: int | None
    ) -> ExpiredPart | None:
        """Return what a retention would delete from both tiers of a log, or None if the archive
        cannot be read. ``lasting_bytes`` is the unsealed size that counts in full."""

    def findings(
        self, image: Image, reports: Mapping[int, ArchiveReport], may_name: Callable[[str], bool]
    ) -> list[Finding]:
        """Return the problems in the reports of all brokers."""

    def tiered_usage(
        self, image: Image, topic: TopicState, leaders: Sequence[HostedReplica | None]
    ) -> TieredUsage | None:
        """Combine the reports of a topic's leaders, by partition. Return None unless the topic is
        tiered."""
