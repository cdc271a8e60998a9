"""Decides which segments retention deletes. The wall-clock time is an argument (invariant 36)."""

from collections.abc import Iterable
from typing import NamedTuple

from millstream_server.storage.model.config import LogConfig

# Retention deletes whole segments, so they must be small compared to retention.bytes. They must not
# be too small either, because each segment costs three files and several syncs.
_SEGMENTS_KEPT = 4
_SEGMENT_BYTES_MIN = 1024 * 1024
# The estimates of sealed sizes are hopeful, because a deletion cannot be undone. A log's own ratio
# is used once it has sealed enough records.
_SEALED_RATIO = 0.05
_OWN_RATIO_FACTOR = 0.8
_OWN_RATIO_FROM_BYTES = 2_000_000


class SegmentFacts(NamedTuple):
    """The properties of a rolled segment that retention uses."""

    # The offset after the segment's last record.
    end_offset: int
    size_bytes: int
    # The largest producer timestamp and the largest append time, in milliseconds since 1970.
    max_timestamp_ms: int
    append_timestamp_ms: int


class ExpiredPart(NamedTuple):
    """The part of a log that exceeds its retention limits."""

    record_count: int
    size_bytes: int


class LogPart(NamedTuple):
    """Consecutive batches of one segment."""

    end_offset: int
    size_bytes: int
    # The append time of the last batch.
    append_ms: int


def excess_bytes_max(retention_bytes: int) -> int:
    """Return by how much a log may exceed retention.bytes. This is also its maximum segment
    size."""
    return max(retention_bytes // _SEGMENTS_KEPT, _SEGMENT_BYTES_MIN)


def size_once_sealed(size_bytes: int, unsealed_bytes: int, sealed_sizes: tuple[int, int]) -> int:
    """Estimate the size that a log has after its backlog is sealed. ``sealed_sizes`` is the size of
    its sealed records before and after sealing."""
    record_bytes, disk_bytes = sealed_sizes
    ratio = _SEALED_RATIO
    if record_bytes >= _OWN_RATIO_FROM_BYTES:
        ratio = _OWN_RATIO_FACTOR * min(1, disk_bytes / record_bytes)
    return size_bytes - round(min(size_bytes, unsealed_bytes) * (1 - ratio))


def last_append_ms(
    append_timestamp_ms: int, max_timestamp_ms: int, config: LogConfig, now_ms: int
) -> int:
    """Return the time at which the last record of a segment was appended.

    Retention counts from this time rather than from the producer's timestamps. Acknowledged records
    are therefore kept for the full retention time, however old their timestamps are.

    A leader's clock may have been wrong for a while. In case it was behind, the producer's
    timestamp is used if it is later. Timestamps too far in the future are ignored.
    """
    latest_ms = now_ms + config.timestamp_ahead_ms_max
    times = (append_timestamp_ms, max_timestamp_ms)
    return max((time for time in times if time <= latest_ms), default=now_ms)


def start_after_retention(
    rolled: Iterable[SegmentFacts],
    log_bytes: int,
    config: LogConfig,
    *,
    start_offset: int,
    end_offset: int,
    now_ms: int,
    expiry_end: int | None = None,
) -> int:
    """Return the new log start offset, which is the end offset of the last segment to delete.

    Segments are deleted oldest first, by time or by size. A segment that ends above ``end_offset``
    is never deleted, and one that ends above ``expiry_end`` only by size. ``rolled`` is consumed
    only up to the first segment that is retained.
    """
    excess = 0 if config.retention_bytes is None else log_bytes - config.retention_bytes
    for segment in rolled:
        if segment.end_offset > end_offset:
            break
        appended_ms = last_append_ms(
            segment.append_timestamp_ms, segment.max_timestamp_ms, config, now_ms
        )
        aged = config.retention_ms is not None and appended_ms < now_ms - config.retention_ms
        is_held = expiry_end is not None and segment.end_offset > expiry_end
        if (is_held or not aged) and excess < segment.size_bytes:
            break
        excess -= segment.size_bytes
        start_offset = max(start_offset, segment.end_offset)
    return start_offset
