"""Settings of a log and of a log directory. Sizes are in bytes, times in milliseconds."""

from enum import Enum

from msgspec import Struct, field

_MIB = 1024 * 1024
# A batch must fit into one gRPC message of 16 MiB, or followers and consumers could not receive it.
BATCH_BYTES_MAX = 16 * _MIB - 64 * 1024
# The codec number of the placeholders in a sealed segment. No other batch may have it.
PLACEHOLDER_CODEC = 7


class FlushMode(Enum):
    """Determines whether an append must be synced before it completes (topic setting
    ``flush.mode``)."""

    FSYNC = "fsync"
    PAGE_CACHE = "page_cache"


class LogConfig(Struct, frozen=True):
    """The settings of one log, taken from its topic. ``Log.configure`` replaces them at run
    time."""

    # The active segment is rolled when the next append would make it larger than this. Small
    # segments let retention work in smaller steps, and large ones reduce the number of files. The
    # upper limit comes from the 32-bit positions in the index.
    segment_bytes: int = 1024 * _MIB
    # The active segment is rolled when its first append is older than this, so that retention also
    # deletes the records of logs with little traffic.
    segment_ms: int = 7 * 24 * 3600 * 1000
    # Rolled segments whose last append is older than this are deleted. None means no limit.
    retention_ms: int | None = 7 * 24 * 3600 * 1000
    # The oldest rolled segments are deleted while the log is larger than this. None means no limit.
    retention_bytes: int | None = None
    # The same two limits for the archived segments on this disk.
    local_retention_ms: int | None = None
    local_retention_bytes: int | None = None
    # Retention ignores timestamps that are further in the future than this. A clock that was
    # briefly set to the year 3000 must not keep a segment forever (invariant 36).
    timestamp_ahead_ms_max: int = 3600 * 1000
    # The default is fsync, so that an acknowledged record is on disk.
    flush_mode: FlushMode = FlushMode.FSYNC
    # In page-cache mode, an append is synced if it would leave this many records unsynced. None
    # means no limit.
    flush_messages: int | None = None
    # In page-cache mode, overrides the directory's ``background_flush_interval_ms`` if it is
    # smaller.
    background_flush_interval_ms: int | None = None
    # The number of segment bytes per index entry. Smaller values make lookups faster and indexes
    # larger.
    index_interval_bytes: int = 4096
    # The size of the largest accepted batch, as encoded by the producer.
    max_message_bytes: int = 1024 * 1024 + 4096
    # The maximum disk space that is preallocated after the end of the active segment, so that a
    # sync need not record new blocks each time (923k instead of 788k records per second). Smaller
    # segments preallocate less. 0 disables preallocation.
    preallocate_bytes: int = 8 * _MIB
    # True if the log is compacted, which keeps only the newest record of each key.
    compacted: bool = False
    # Compaction starts when this fraction of the bytes in rolled segments is uncompacted.
    dirty_ratio_min: float = 0.5
    # The minimum time for which a record stays uncompacted.
    compaction_lag_ms: int = 0
    # Compaction starts when a record has been uncompacted for this long. None means no limit.
    compaction_lag_ms_max: int | None = None
    # How long a tombstone is retained after it was first compacted.
    tombstone_retention_ms: int = 24 * 3600 * 1000
    # ``log_append_time`` is true if the topic's original message.timestamp.type is LogAppendTime.
    # ``was_retyped`` is true if that setting was ever changed, so that batches may have the other
    # type. See ``timestamp_types.py``.
    log_append_time: bool = False
    was_retyped: bool = False
    # A leader treats a producer as unknown after it has appended nothing for this long. The value
    # must exceed twice the longest delivery timeout (invariant 22).
    producer_expiry_ms: int = 24 * 3600 * 1000

    def validate(self) -> None:
        """Raise a ValueError that names the first invalid field."""
        if not 1024 <= self.segment_bytes < 2**31:
            raise ValueError(f"segment_bytes {self.segment_bytes} is not between 1024 and 2^31 - 1")
        if self.max_message_bytes > 2**30:
            raise ValueError(f"max_message_bytes {self.max_message_bytes} is above 2^30")
        for name in ("segment_ms", "index_interval_bytes", "max_message_bytes"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} {getattr(self, name)} is below 1")
        if self.preallocate_bytes < 0:
            raise ValueError("preallocate_bytes is negative")
        for name in ("retention_ms", "retention_bytes"):
            value = getattr(self, name)
            if value is not None and value < 0:
                raise ValueError(f"{name} {value} is negative; use None for no limit")


class DirectoryConfig(Struct, frozen=True):
    """Settings of a log directory."""

    # The owner of the directory. It must match the identity file (invariant 37).
    cluster_id: str
    node_id: int
    # Logs found on disk use these settings until their topic's settings are known.
    log_defaults: LogConfig = field(default_factory=LogConfig)
    # A log's recovery point advances after this many synced bytes. Recovery after a crash therefore
    # scans at most about this much of each log.
    recovery_point_bytes: int = 32 * _MIB
    # The recovery point also advances after this time, if any records were appended.
    recovery_point_interval_ms: int = 30_000
    # How often page-cache logs are synced in the background. This limits the loss if the machine
    # crashes, and lets the recovery point advance.
    background_flush_interval_ms: int = 5_000
    # Appends are rejected while this many bytes are waiting for the disk.
    waiting_bytes_max: int = 256 * _MIB
    # The memory for the newest batches of all logs, which readers then get without a file read.
    recent_bytes_max: int = 8 * _MIB
    # How long the log of a deleted topic is kept before its files are removed.
    deleted_log_keep_ms: int = 0
    # The maximum number of open segment files. Idle files are closed, and reopened on demand.
    open_files_max: int = 1_000
    # File descriptors that are reserved for syncs and checkpoints, in case connections use all
    # others.
    reserved_descriptors: int = 0

    def validate(self) -> None:
        """Raise a ValueError that names the first invalid field."""
        if not self.cluster_id:
            raise ValueError("cluster_id is empty")
        if self.node_id < 1:
            raise ValueError(f"node_id {self.node_id} is below 1")
        for name in ("recovery_point_bytes", "waiting_bytes_max", "open_files_max"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} {getattr(self, name)} is below 1")
        self.log_defaults.validate()
