"""The broker's settings, with their defaults and the reasons for them."""

from collections.abc import Mapping

from msgspec import Struct, field

from millstream_server.runtime.text.log_topics import LogTopics
from millstream_server.storage.model.config import LogConfig

_MIB = 1024 * 1024


class ArchiveConfig(Struct, frozen=True):
    """The settings of the archive. A broker without ``url`` has none."""

    url: str = ""
    endpoint: str = ""
    region: str = ""
    # Disk space for the downloaded parts of archived segments.
    cache_bytes: int = 1024 * _MIB
    # How long the upload of a small sealed segment waits for a merge. This bounds the requests of
    # a quiet partition.
    upload_ms: int = 900_000
    # How long an unused object is kept for readers that loaded an earlier manifest.
    delete_delay_ms: int = 3_600_000
    # The time between two rounds of the continuous backup, or 0 for none. Even after one failed
    # round, less than five minutes of records are at risk.
    backup_interval_ms: int = 120_000
    # The age beyond which the newest backup of any kind is overdue, or 0 for no limit.
    backup_overdue_ms: int = 0
    # How long a backup keeps deleted records and topics.
    backup_retention_ms: int = 7 * 24 * 3600 * 1000
    # A read of archived records fails if no download at all completes for this long.
    read_stall_ms: int = 5_000
    # How often the broker checks that the archive has the cluster's marker.
    check_interval_ms: int = 30_000
    # How often the broker looks for the offers of followers, and reads known cold objects again.
    watch_interval_ms: int = 30_000
    # The oldest objects are sampled once in this many of those intervals. A lifecycle rule acts
    # about once a day, and evictions have their own check.
    watches_per_sample: int = 10
    # The maximum number of segments in the head and in a page of a manifest.
    head_segments: int = 32
    page_segments: int = 1024


class BrokerConfig(Struct, frozen=True):
    """The settings of one broker. Call ``validate`` before use."""

    # The base configuration of every log. A topic's configuration overrides most of it.
    log_defaults: LogConfig = field(default_factory=LogConfig)
    # The cluster's defaults for topic settings, as text. They are the same on every node.
    topic_defaults: Mapping[str, str] = field(default_factory=dict)
    # Whether publishing to an unknown topic creates it. It is off so that a typo cannot do so.
    auto_create_topics: bool = False
    # The topics that hold logs, and whether a write creates them regardless of the above.
    log_topics: LogTopics = field(default_factory=LogTopics)
    # The glob patterns of the topics that receive OTLP logs.
    otlp_logs_patterns: tuple[str, ...] = ("otlp-logs",)
    # How long a call for plain records waits for a leader to be elected or to open its log.
    leader_wait_ms: int = 5_000
    # Maximum records per `Publish`, which builds batches on the event loop at about 3 µs a record.
    publish_records_max: int = 20_000
    # The largest produce or publish request. This limits the memory that one message can use.
    request_bytes_max: int = 15 * _MIB
    # The broker's limit on produced bytes in flight. Above it, requests fail with THROTTLED.
    inflight_bytes_max: int = 256 * _MIB
    # The same limit per connection, so that one producer cannot use the broker's whole budget.
    inflight_bytes_connection_max: int = 64 * _MIB
    # How long throttled producers are asked to wait.
    throttle_retry_ms: int = 100
    # Maximum appends per partition that wait for replication or a sync. More fail with THROTTLED.
    waiters_max: int = 10_000
    # Maximum responses that a client has not read yet. Above it, its requests are not read.
    unsent_results_max: int = 10_000
    # How long an append waits for replication if the request has no timeout.
    produce_timeout_ms: int = 30_000
    # The longest timeout that a request may set.
    produce_timeout_ms_max: int = 300_000
    # How often the deadlines of pending appends are checked.
    expiry_interval_ms: int = 100

    # After this long without the controller and without progress of the high watermark, the broker
    # assumes that it has been replaced as leader.
    stall_ms: int = 500

    # Bytes of batches in one fetch message. This is large enough to amortise the cost of a message.
    fetch_message_bytes: int = 256 * 1024
    # A consumer with a higher limit per partition gets messages up to this size, which are cheaper
    # still. A stalled stream holds up to three, so this applies only while few streams are open.
    large_fetch_message_bytes: int = _MIB
    large_fetch_streams_max: int = 64
    # Memory for batches that were converted for consumers of the other protocol.
    conversion_cache_bytes: int = 64 * _MIB
    # Maximum partitions in one fetch stream.
    fetch_positions_max: int = 10_000
    # Longest `max_wait_ms` of a fetch stream.
    fetch_wait_ms_max: int = 60_000
    # High watermark updates without records are pushed together, after at most twice this delay.
    watermark_push_ms: int = 5
    # The same delay for a follower from which no client reads. Most updates then need no message of
    # their own, because the next records carry them.
    unread_watermark_push_ms: int = 200
    # Bytes that a leader may have in flight to this follower on each lane. They cover a few of the
    # largest messages, so that the disk never waits for the next one. The follower may delay the
    # return of up to an eighth. The rest must be at least 8 MiB, which admits a batch of any size
    # (see ``Credit``).
    replica_tail_credit_bytes: int = 16 * _MIB
    replica_catch_up_credit_bytes: int = 10 * _MIB
    # Bytes of batches in one message to a follower. This amortises the cost of a message.
    replication_message_bytes: int = 256 * 1024
    # A follower that is this far behind moves to the catch-up lane, so that it does not delay other
    # partitions. It returns to the tail lane below a quarter of this lag.
    catch_up_from_bytes: int = 4 * _MIB
    # A replica that has not caught up with its leader for this long leaves the ISR.
    replica_lag_time_ms_max: int = 10_000
    # How often the leader checks for such replicas. This is also the precision of the lag.
    in_sync_check_ms: int = 1_000
    # The deadline of an ISR change request, and the delay before a partition retries a change that
    # was rejected or whose outcome is unknown.
    in_sync_timeout_ms: int = 5_000
    in_sync_retry_ms: int = 500
    # How long a leader waits for its followers in a handover. By default, a frozen follower is
    # fenced before then, and a `Publish` waits longer for the next leader.
    handover_wait_ms: int = 4_000
    # Maximum log files that stay open between appends.
    log_files_open_max: int = 1_000
    # Threads for cold reads and for offset lookups by timestamp.
    cold_read_threads: int = 2

    # Maximum records and bytes in one Subscribe message.
    subscribe_records_max: int = 500
    subscribe_message_bytes: int = 256 * 1024
    # Deadline of a call forwarded to another broker.
    forward_timeout_ms: int = 35_000

    # The number of processes that scan for searches, and of searches that run at once.
    search_workers: int = 2
    conversion_workers: int = 2
    searches_max: int = 32
    # The most stored bytes that a worker scans in one task of a search for the newest hits.
    search_chunk_bytes: int = 4 * _MIB
    # Memory for the hits of one search that wait for their turn, or for its counts.
    search_memory_bytes: int = 16 * _MIB
    # How long a search waits for a new leader before it reports the partition as failed.
    search_failover_ms: int = 10_000

    # How often retention is applied to the logs.
    retention_interval_ms: int = 30_000
    # How often the writer advances recovery points and syncs logs in page-cache mode.
    upkeep_interval_ms: int = 1_000
    # How often the scrub reads and verifies every synced byte, or None for never. Its rate is low
    # enough to go unnoticed, and still covers about 5 TB a week.
    scrub_interval_ms: int | None = 7 * 24 * 3600 * 1000
    scrub_bytes_per_s: int = 8 * _MIB
    # How often logs are checked for compaction, and how many keys compaction holds in memory, at
    # about 200 bytes each. A log with more keys takes several rounds.
    compaction_interval_ms: int = 15_000
    compaction_keys_max: int = 500_000
    # The size and the age at which the unsealed tail of a log is sealed. Searches scan all of it.
    seal_bytes: int = 8 * _MIB
    seal_ms: int = 300_000
    # The bytes of records up to which sealed segments are merged.
    seal_file_bytes: int = 256 * _MIB
    # How much lower the priority of the sealing process is than the broker's.
    seal_niceness: int = 19
    # While sealing is behind, it uses up to this many workers, if the processors and the memory of
    # the machine or container suffice.
    seal_workers_max: int = 4
    processors: int = 1
    memory_bytes: int = 4096 * _MIB
    archive: ArchiveConfig = ArchiveConfig()
    # How long the files of a deleted topic are kept before they are removed.
    delete_delay_ms: int = 60_000
    # Appends are rejected when the free space is below the reserve, which is capped at a twentieth
    # of the disk. Free space is checked every second, and after this many appended bytes.
    disk_reserve_bytes: int = 64 * _MIB
    disk_look_after_bytes: int = 16 * _MIB
    # The limit for the total size of the logs, in bytes and in percent of the disk. It is off by
    # default, because it deletes records.
    disk_bytes_max: int | None = None
    disk_percent_max: int | None = None
    # How often writes to a full disk are retried.
    disk_retry_ms: int = 1_000
    # How long a stopping broker waits for pending appends, and then for leaderships to move.
    drain_timeout_ms: int = 10_000
    # The most detailed level of metric labels: "cluster", "topic" or "partition".
    metrics_level: str = "partition"

    def validate(self) -> None:
        """Check the settings against one another. Raises ValueError."""
        for name in self.__struct_fields__:
            if name == "seal_niceness":
                continue
            value = getattr(self, name)
            if isinstance(value, int) and not isinstance(value, bool) and value <= 0:
                raise ValueError(f"{name} must be positive, not {value}")
        if self.inflight_bytes_connection_max < self.request_bytes_max:
            raise ValueError("inflight_bytes_connection_max is below request_bytes_max")
        if self.inflight_bytes_max < self.inflight_bytes_connection_max:
            raise ValueError("inflight_bytes_max is below inflight_bytes_connection_max")
        if self.produce_timeout_ms > self.produce_timeout_ms_max:
            raise ValueError("produce_timeout_ms is above produce_timeout_ms_max")
        if self.metrics_level not in ("cluster", "topic", "partition"):
            raise ValueError(f"metrics_level {self.metrics_level!r} is not known")
