"""Estimates when the logs will fill the disk, and which topics cause it. No I/O: the caller passes
in the sizes of the topics by id, and monotonic milliseconds."""

from collections.abc import Mapping
from math import exp
from typing import NamedTuple

_MINUTE_MS = 60_000
_HOUR_MS = 60 * _MINUTE_MS
_FORECAST_MS_MAX = 30 * 24 * _HOUR_MS
_WARNING_HOURS = 6
_LOW_PERCENT = 15
# If other programs have filled the disk, this much free space is no reason for a warning.
_AMPLE_BYTES = 5 * 1024**3
# A topic is named if it causes at least a tenth of the growth.
_RESPONSIBLE_PARTS = 10


class Outlook(NamedTuple):
    """The expected use of a disk."""

    needs_warning: bool = False
    #: None if the logs hardly grow.
    full_in_ms: int | None = None
    #: The topics that cause the growth, fastest first.
    growing_topic_ids: tuple[bytes, ...] = ()


class _Trend:
    """The net growth during about one period. Older growth fades exponentially."""

    def __init__(self, period_ms: int) -> None:
        self._period_ms = period_ms
        self._observed_ms = 0.0
        self._by_topic: dict[bytes, float] = {}
        self.grown_bytes = 0.0

    def add(self, changes: Mapping[bytes, int], total_change: int, elapsed_ms: int) -> None:
        weight = exp(-elapsed_ms / self._period_ms)
        self._observed_ms = self._observed_ms * weight + elapsed_ms
        # A large deletion must not hide the growth that follows it.
        self.grown_bytes = max(0.0, self.grown_bytes * weight + total_change)
        self._by_topic = {
            topic_id: max(0.0, self._by_topic.get(topic_id, 0.0) * weight + change)
            for topic_id, change in changes.items()
        }

    def fills_within(self, spare_bytes: int, duration_ms: int) -> bool:
        return self.grown_bytes * duration_ms > max(1, spare_bytes) * self._observed_ms

    def full_in_ms(self, spare_bytes: int) -> int:
        return round(spare_bytes * self._observed_ms / self.grown_bytes)

    def fastest(self) -> tuple[bytes, ...]:
        least = self.grown_bytes / _RESPONSIBLE_PARTS
        found = [topic_id for topic_id, grown in self._by_topic.items() if grown >= least]
        return tuple(sorted(found, key=self._by_topic.__getitem__, reverse=True))


class DiskForecast:
    """Follows the sizes of the topics on one broker."""

    def __init__(self, sizes: Mapping[bytes, int], now_ms: int) -> None:
        self._sizes = sizes
        self._sampled_ms = now_ms
        self._minute, self._hour = _Trend(_MINUTE_MS), _Trend(_HOUR_MS)
        self.log_bytes = sum(sizes.values())

    def sample(self, sizes: Mapping[bytes, int], now_ms: int) -> None:
        """Record the current sizes."""
        changes = {
            topic_id: size - self._sizes.get(topic_id, 0) for topic_id, size in sizes.items()
        }
        log_bytes = sum(sizes.values())
        for trend in (self._minute, self._hour):
            trend.add(changes, log_bytes - self.log_bytes, now_ms - self._sampled_ms)
        self._sizes = sizes
        self._sampled_ms = now_ms
        self.log_bytes = log_bytes

    def outlook(
        self, total_bytes: int, free_bytes: int, reserve_bytes: int, limit_bytes: int | None
    ) -> Outlook:
        """Assess the disk. ``limit_bytes`` is the size at which the logs will stop growing."""
        spare_bytes = max(0, free_bytes - reserve_bytes)
        usable_bytes = total_bytes if free_bytes < _AMPLE_BYTES else self.log_bytes + free_bytes
        is_low = 100 * free_bytes < _LOW_PERCENT * usable_bytes
        if not is_low and limit_bytes is not None and limit_bytes - self.log_bytes < spare_bytes:
            return Outlook()
        # The last minute shows a new flood, but is too erratic for a long forecast.
        trend = self._minute if self._minute.fills_within(spare_bytes, _HOUR_MS) else self._hour
        if not trend.fills_within(spare_bytes, _FORECAST_MS_MAX):
            return Outlook(is_low)
        # Comparing bytes instead of rates ignores a short burst, such as an import.
        fills_soon = self._hour.grown_bytes * _WARNING_HOURS > spare_bytes
        return Outlook(is_low or fills_soon, trend.full_in_ms(spare_bytes), trend.fastest())
