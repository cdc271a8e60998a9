"""Settings of a log and of a log directory. Sizes are in bytes, times in milliseconds."""

from dataclasses import dataclass, field
from enum import Enum

_MIB = 1024 * 1024
# A batch must fit into one gRPC message of 16 MiB, or followers and consumers could not get it.
BATCH_BYTES_MAX = 16 * _MIB - 64 * 1024


class FlushMode(Enum):
    """When an append counts as complete (topic config ``flush.mode``)."""

    FSYNC = "fsync"
    PAGE_CACHE = "page_cache"


@dataclass(frozen=True, slots=True)
class LogConfig:
    """Settings of one log, from its topic. Can be replaced at run time with ``Log.configure``."""

    # A segment is closed when the next append would make it larger. With small segments retention
    # works in smaller steps; large ones keep the number of files low. Index positions have 32 bits.
    segment_bytes: int = 1024 * _MIB
    # A segment is closed when its first append is older than this, so that retention also removes
    # the records of logs with few appends.
    segment_ms: int = 7 * 24 * 3600 * 1000
    # Closed segments whose last append is older than this are removed. None: kept forever.
    retention_ms: int | None = 7 * 24 * 3600 * 1000
    # The oldest closed segments are removed while the log is larger. None: no limit.
    retention_bytes: int | None = None
    # Retention ignores timestamps further in the future than this: a clock that was set to the year
    # 3000 for a moment must not keep a segment forever (invariant 36).
    timestamp_ahead_ms_max: int = 3600 * 1000
    # See FlushMode. Fsync by default: acknowledged means on the disk.
    flush_mode: FlushMode = FlushMode.FSYNC
    # In page-cache mode, the append that leaves this many records unsynced is synced. None: never.
    flush_messages: int | None = None
    # In page-cache mode, replaces the directory's ``background_flush_interval_ms`` if it is less.
    background_flush_interval_ms: int | None = None
    # Bytes of the segment per index entry: smaller makes lookups faster, larger makes indexes
    # smaller.
    index_interval_bytes: int = 4096
    # Largest batch that is accepted, as encoded by the producer.
    max_message_bytes: int = 1024 * 1024 + 4096
    # Most disk space that is reserved after the end of a segment, so that a sync need not record
    # new blocks each time (923k instead of 788k records a second). A smaller segment reserves
    # less. 0: none.
    preallocate_bytes: int = 8 * _MIB
    # Compaction: of the records with the same key, the newest is left.
    compacted: bool = False
    # A log is compacted when this part of its closed segments is new.
    dirty_ratio_min: float = 0.5
    # Records stay for this long before they are compacted.
    compaction_lag_ms: int = 0
    # A log is compacted when a record has been uncompacted for this long. None: no limit.
    compaction_lag_ms_max: int | None = None
    # How long a tombstone, the record that deletes a key, is left after that.
    tombstone_retention_ms: int = 24 * 3600 * 1000
    # True if the topic's original message.timestamp.type is LogAppendTime, and true if the setting
    # was ever changed, so that batches may have the other type. See ``timestamp_types.py``.
    log_append_time: bool = False
    was_retyped: bool = False
    # A leader treats a producer that appended nothing for this long as unknown. Must be longer than
    # twice the longest delivery timeout (invariant 22).
    producer_expiry_ms: int = 24 * 3600 * 1000

    def validate(self) -> None:
        """Raises ValueError with the field that is wrong."""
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


@dataclass(frozen=True, slots=True)
class DirectoryConfig:
    """Settings of a log directory."""

    # The owner of the directory; compared with its identity file (invariant 37).
    cluster_id: str
    node_id: int
    # Logs found on the disk use these settings until those of their topic are known.
    log_defaults: LogConfig = field(default_factory=LogConfig)
    # The recovery point of a log advances after this many synced bytes. So recovery after a kill
    # scans at most about this much per log.
    recovery_point_bytes: int = 32 * _MIB
    # … and after this time, if anything was appended since.
    recovery_point_interval_ms: int = 30_000
    # How often page-cache logs are synced in the background, so that a crash of the machine loses
    # little and the recovery point advances.
    background_flush_interval_ms: int = 5_000
    # Most bytes that may wait for the disk before appends are refused.
    waiting_bytes_max: int = 256 * _MIB
    # How long the log of a deleted topic is kept before its files are removed.
    deleted_log_keep_ms: int = 0
    # Most segment files that stay open. Files not used recently are closed, and opened on demand.
    open_files_max: int = 1_000
    # Descriptors reserved for syncs and checkpoints, in case connections use all others.
    reserved_descriptors: int = 0

    def validate(self) -> None:
        """Raises ValueError with the field that is wrong."""
        if not self.cluster_id:
            raise ValueError("cluster_id is empty")
        if self.node_id < 1:
            raise ValueError(f"node_id {self.node_id} is below 1")
        for name in ("recovery_point_bytes", "waiting_bytes_max", "open_files_max"):
            if getattr(self, name) < 1:
                raise ValueError(f"{name} {getattr(self, name)} is below 1")
        self.log_defaults.validate()
