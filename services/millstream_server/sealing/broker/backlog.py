"""The records that wait to be sealed, and whether sealing is stuck, without I/O."""

from typing import NamedTuple

# Sealing is stuck if records are overdue by this time, and the backlog then does not shrink within
# the same time. An old backlog alone is normal after an upgrade.
_PATIENCE_MS = 15 * 60_000


class _Baseline(NamedTuple):
    """The size with which an overdue backlog is compared next, and its monotonic time."""

    time_ms: int
    size_bytes: int


class SealBacklog:
    """The latest figures of all logs of a broker, for the metrics and the health check."""

    def __init__(self, seal_ms: int) -> None:
        self._seal_ms = seal_ms
        self.size_bytes = 0
        self.age_ms = 0
        # Empty unless sealing is stuck. It names no topic, because not every user may see them.
        self.stuck_reason = ""
        self._baseline: _Baseline | None = None
        self._is_stalled = False

    def update(self, size_bytes: int, age_ms: int, failure: str, now_ms: int) -> None:
        """``failure`` describes a rewrite that keeps failing, or is empty."""
        self.size_bytes = size_bytes
        self.age_ms = age_ms
        if age_ms < self._seal_ms + _PATIENCE_MS:
            self._baseline = None
            self._is_stalled = False
        elif self._baseline is None or now_ms - self._baseline.time_ms >= _PATIENCE_MS:
            self._is_stalled = (
                self._baseline is not None and size_bytes >= self._baseline.size_bytes
            )
            self._baseline = _Baseline(now_ms, size_bytes)
        self.stuck_reason = failure
        if self._is_stalled and not failure:
            self.stuck_reason = (
                f"sealing is stuck: records have waited for {age_ms // 60_000} minutes, and the "
                "backlog is not shrinking; look for an open transaction, or lower "
                "log.seal.niceness if the processors are busy"
            )
