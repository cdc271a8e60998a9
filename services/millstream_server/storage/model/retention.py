"""Decides which segments retention removes. Pure; wall time is an argument (invariant 36)."""

from collections.abc import Iterable
from typing import NamedTuple

from millstream_server.storage.model.config import LogConfig

# Retention works in segments, so they must be small against retention.bytes. Not too small: each
# costs three files and some syncs.
_SEGMENTS_KEPT = 4
_SEGMENT_BYTES_MIN = 1024 * 1024


class SegmentFacts(NamedTuple):
    """What retention needs to know of a closed segment."""

    # Offset after its last record.
    end_offset: int
    size_bytes: int
    # Largest producer's timestamp and largest append timestamp in it, milliseconds since 1970.
    max_timestamp_ms: int
    append_timestamp_ms: int


def excess_bytes_max(retention_bytes: int) -> int:
    """By how much a log may exceed retention.bytes, and so the largest size for its segments."""
    return max(retention_bytes // _SEGMENTS_KEPT, _SEGMENT_BYTES_MIN)


def last_append_ms(
    append_timestamp_ms: int, max_timestamp_ms: int, config: LogConfig, now_ms: int
) -> int:
    """When the last record of a segment was appended. Retention counts from then and not from the
    producer's timestamps: acknowledged records are kept for the full retention time, however old
    their timestamps are.

    A leader's clock may have been wrong for a while. If it was behind, a later producer's timestamp
    is used instead. Timestamps too far in the future are ignored.
    """
    latest_ms = now_ms + config.timestamp_ahead_ms_max
    times = (append_timestamp_ms, max_timestamp_ms)
    return max((time for time in times if time <= latest_ms), default=now_ms)


def start_after_retention(
    closed: Iterable[SegmentFacts],
    log_bytes: int,
    config: LogConfig,
    *,
    start_offset: int,
    end_offset: int,
    now_ms: int,
) -> int:
    """The new start of the log: the end of the last closed segment to remove.

    Segments are removed from the oldest onwards, by time or by size, but none that ends beyond
    ``end_offset``. ``closed`` is read only up to the first segment that stays.
    """
    excess = 0 if config.retention_bytes is None else log_bytes - config.retention_bytes
    for segment in closed:
        if segment.end_offset > end_offset:
            break
        appended_ms = last_append_ms(
            segment.append_timestamp_ms, segment.max_timestamp_ms, config, now_ms
        )
        aged = config.retention_ms is not None and appended_ms < now_ms - config.retention_ms
        if not aged and excess < segment.size_bytes:
            break
        excess -= segment.size_bytes
        start_offset = max(start_offset, segment.end_offset)
    return start_offset
