"""Checks whether a producer's record timestamps are plausible. No I/O."""

from collections.abc import Sequence

from millstream_metadata.topics.topic_config import TimestampBounds
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.storage.batches.payloads import times_of, uncompressed
from millstream_server.storage.model.appends import IncomingBatch

# Kafka's producers send this for a record without a timestamp.
_NONE = -1
_AHEAD_MS_MAX = 3600 * 1000
# This is 1973 in milliseconds and the year 5138 in seconds, so any smaller timestamp is not a real
# time in milliseconds.
_SECONDS_MAX = 100_000_000_000


class InvalidTimestamp(ServiceError):
    """A timestamp is outside of the topic's bounds. Kafka's protocol has an error code for this."""

    def __init__(self, message: str) -> None:
        super().__init__(Reason.INVALID_REQUEST, message)


def check_times(batches: Sequence[IncomingBatch], bounds: TimestampBounds, now_ms: int) -> None:
    """Check the timestamp of every record in batches whose payloads are valid. Decompresses them,
    so call it on a thread. Raises InvalidTimestamp."""
    for batch in batches:
        data = batch.data
        header = batch.header
        deltas_ms, _ = times_of(uncompressed(data, header), header)
        times_ms = {header.base_timestamp_ms + delta for delta in deltas_ms or (0,)} - {_NONE}
        for time_ms in (min(times_ms), max(times_ms)) if times_ms else ():
            if violation := bounds.violation(time_ms, now_ms):
                raise InvalidTimestamp(violation)


def timestamp_warning(batches: Sequence[IncomingBatch], now_ms: int, retention_ms: int) -> str:
    """Describe what is suspicious about the timestamps, or return an empty string. ``retention_ms``
    is negative if retention is unlimited."""
    for batch in batches:
        header = batch.header
        first_ms = header.base_timestamp_ms
        last_ms = header.max_timestamp_ms
        if first_ms == _NONE:
            continue
        if first_ms < _SECONDS_MAX:
            return "timestamps are too small to be in milliseconds"
        if last_ms > now_ms + _AHEAD_MS_MAX:
            return "timestamps are in the future"
        if 0 <= retention_ms < now_ms - first_ms:
            return "timestamps are older than retention.ms"
    return ""
