"""Derives the settings of a log from its topic's configuration."""

from msgspec.structs import replace

from millstream_metadata.image import FLUSH_FSYNC, SHARE_GROUPS_TOPIC, PartitionState, TopicState
from millstream_metadata.topics.topic_config import TopicSettings
from millstream_server.storage.model.config import BATCH_BYTES_MAX, FlushMode, LogConfig
from millstream_server.storage.model.retention import excess_bytes_max

_NEVER_MS = (1 << 62) - 1
# Each segment costs three files and some syncs.
_SEGMENT_BYTES_MIN = 64 * 1024
# Logs are checked for a background sync once a second: up to a second passes before a check sees an
# unsynced record, and up to a second between the end of the interval and the next check.
_FLUSH_LEAD_MS = 2000
_SEGMENT_MS_MIN = 1000
# A coordinator that takes over a shard reads its whole log, and the active segment is never
# compacted.
_SHARD_SEGMENT_BYTES = 512 * 1024
# No erasure reaches the queues' state, in which release 0.7.0 stored the workers' errors.
_QUEUE_STATE_LAG_MS = 10 * 60_000
# Two such segments still fit above the reserve after a flood has been rejected.
_DISK_PARTS = 80
_LIMIT_PARTS = 10
_FITTED_BYTES_MIN = 1024 * 1024


def log_config(
    defaults: LogConfig, settings: TopicSettings, topic: TopicState, state: PartitionState
) -> LogConfig:
    """Return the settings of one log.

    The flush mode comes from the partition's state (invariant 1, partition changes). Producer ids
    in the internal topics never expire, because they fence former coordinators (invariant 28,
    shard ownership).
    """
    retention_ms, retention_bytes = settings.retention_limits
    segment_bytes = max(settings.segment_bytes, _SEGMENT_BYTES_MIN)
    segment_ms = settings.segment_ms
    if retention_bytes is not None:
        segment_bytes = min(segment_bytes, excess_bytes_max(retention_bytes))
    if topic.internal:
        segment_bytes = min(segment_bytes, _SHARD_SEGMENT_BYTES)
    if retention_ms is not None:
        segment_ms = min(segment_ms, max(retention_ms, _SEGMENT_MS_MIN))
    lag_ms_max = settings.compaction_lag_ms_max
    if topic.internal and topic.name == SHARE_GROUPS_TOPIC:
        lag_ms_max = _QUEUE_STATE_LAG_MS
    if settings.cleanup_compact and lag_ms_max is not None:
        # The active segment is never compacted (KIP-354).
        segment_ms = min(segment_ms, lag_ms_max)
    local_retention_ms, local_retention_bytes = settings.local_retention_limits
    flush_ms = settings.flush_ms
    return replace(
        defaults,
        segment_bytes=segment_bytes,
        segment_ms=segment_ms,
        retention_ms=retention_ms,
        retention_bytes=retention_bytes,
        local_retention_ms=local_retention_ms,
        local_retention_bytes=local_retention_bytes,
        flush_mode=FlushMode.FSYNC if state.flush_mode == FLUSH_FSYNC else FlushMode.PAGE_CACHE,
        flush_messages=settings.flush_messages,
        background_flush_interval_ms=None
        if flush_ms is None
        else max(0, flush_ms - _FLUSH_LEAD_MS),
        max_message_bytes=BATCH_BYTES_MAX,  # the broker checks each record's size itself
        log_append_time=settings.original_log_append_time,
        was_retyped=settings.was_retyped,
        compacted=settings.cleanup_compact,
        dirty_ratio_min=settings.dirty_ratio_min,
        compaction_lag_ms=settings.compaction_lag_ms,
        compaction_lag_ms_max=lag_ms_max,
        tombstone_retention_ms=settings.delete_retention_ms,
        producer_expiry_ms=_NEVER_MS if topic.internal else defaults.producer_expiry_ms,
    )


def fitted_to_disk(config: LogConfig, total_bytes: int, limit_bytes: int | None) -> LogConfig:
    """Shrink the segments of a sealed topic to suit a small disk, or a low disk limit. Sealing and
    trimming rewrite a whole segment, which must be possible when space is short. ``total_bytes`` is
    0 if the size of the disk is unknown."""
    bounds = (total_bytes // _DISK_PARTS, (limit_bytes or 0) // _LIMIT_PARTS)
    fitted = (max(bound, _FITTED_BYTES_MIN) for bound in bounds if bound)
    return replace(config, segment_bytes=min((config.segment_bytes, *fitted)))
