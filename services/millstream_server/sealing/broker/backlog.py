"""The records that wait to be sealed, and whether sealing is behind or stuck, without I/O.

Sealing is *behind* while several segments' worth of records are due, and the broker then starts
more workers. The health check reports a *lag* if that backlog keeps growing nevertheless. A
follower that waits for its leader's files contributes to neither, and is not stuck.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from millstream_protocol.v1.usage_service_pb2 import SealingLag
from millstream_server.sealing.broker.rules import WorkerLimit
from millstream_server.storage.model.log_key import LogKey

# Sealing is stuck if records are overdue by this time, and the backlog then does not shrink within
# the same time. An old backlog alone is normal after an upgrade.
_PATIENCE_MS = 15 * 60_000
# Sealing is behind if this many times log.seal.bytes are due. It lags if the backlog then grows by
# as much again within the period.
_BEHIND_SEGMENTS = 4
_LAG_PERIOD_MS = 5 * 60_000
# A segment that has just been rolled is not due until it is synced. Such a dip does not end a lag.
_DIP_MS = 10_000
# More workers cannot help if one partition has this share of the backlog.
_BUSY_SHARE = 0.75


class LogBacklog(NamedTuple):
    """The unsealed records of one log."""

    size_bytes: int
    age_ms: int
    #: False while the records only wait for their segment to fill, or for a transaction to end.
    is_due: bool
    awaits_leader: bool


class _Trend:
    """Measures by how much a size has grown in the latest complete period. Times are monotonic."""

    def __init__(self) -> None:
        self._began_ms: int | None = None
        self._began_bytes = 0
        self._growth_bytes: int | None = None

    def reset(self) -> None:
        self._began_ms = None
        self._growth_bytes = None

    def observe(self, size_bytes: int, now_ms: int, period_ms: int) -> None:
        if self._began_ms is not None:
            if now_ms - self._began_ms < period_ms:
                return
            self._growth_bytes = size_bytes - self._began_bytes
        self._began_ms = now_ms
        self._began_bytes = size_bytes

    def has_grown_by(self, size_bytes: int) -> bool:
        return self._growth_bytes is not None and self._growth_bytes >= size_bytes


class SealBacklog:
    """The latest figures of all logs of a broker, for the metrics and the health check."""

    def __init__(self, seal_bytes: int, seal_ms: int) -> None:
        self._seal_bytes = seal_bytes
        self._behind_bytes = _BEHIND_SEGMENTS * seal_bytes
        self._seal_ms = seal_ms
        self.size_bytes = 0
        self.age_ms = 0
        self.is_behind = False
        self.lag: SealingLag | None = None
        # Empty unless sealing is stuck. It names no topic, because not every user may see them.
        self.stuck_reason = ""
        # When the due records last amounted to ``_behind_bytes``.
        self._behind_ms = 0
        self._due = _Trend()
        self._overdue = _Trend()

    def update(
        self, logs: Mapping[LogKey, LogBacklog], failure: str, limit: WorkerLimit, now_ms: int
    ) -> None:
        """``failure`` describes a rewrite that keeps failing, or is empty."""
        self.size_bytes = sum(log.size_bytes for log in logs.values())
        self.age_ms = max((log.age_ms for log in logs.values()), default=0)
        own = {key: log for key, log in logs.items() if not log.awaits_leader}
        stall = self._check_progress(own.values(), now_ms)
        self.stuck_reason = failure or stall
        due = {key: log.size_bytes for key, log in own.items() if log.is_due}
        # Starting a worker is slow, so sealing stays behind until the backlog is gone.
        due_bytes_min = self._seal_bytes if self.is_behind else self._behind_bytes
        self.is_behind = sum(due.values()) >= due_bytes_min
        self.lag = None if failure else self._check_speed(due, limit, now_ms)

    def _check_progress(self, logs: Collection[LogBacklog], now_ms: int) -> str:
        """Return a description of the stall, or an empty string."""
        age_ms = max((log.age_ms for log in logs), default=0)
        if age_ms < self._seal_ms + _PATIENCE_MS:
            self._overdue.reset()
        else:
            self._overdue.observe(sum(log.size_bytes for log in logs), now_ms, _PATIENCE_MS)
        if not self._overdue.has_grown_by(0):
            return ""
        return (
            f"sealing is stuck: records have waited for {age_ms // 60_000} minutes, and the "
            "backlog is not shrinking; look for an open transaction, or lower "
            "log.seal.niceness if the processors are busy"
        )

    def _check_speed(
        self, due: Mapping[LogKey, int], limit: WorkerLimit, now_ms: int
    ) -> SealingLag | None:
        due_bytes = sum(due.values())
        if due_bytes >= self._behind_bytes:
            self._behind_ms = now_ms
            self._due.observe(due_bytes, now_ms, _LAG_PERIOD_MS)
            return _describe_lag(due, limit) if self._due.has_grown_by(self._behind_bytes) else None
        if now_ms - self._behind_ms < _DIP_MS:
            return self.lag
        self._due.reset()
        return None


def _describe_lag(due: Mapping[LogKey, int], limit: WorkerLimit) -> SealingLag:
    lag = SealingLag(backlog_bytes=sum(due.values()), workers=limit.workers, remedy=limit.remedy)
    largest = max(due, key=lambda key: due[key])
    if due[largest] >= _BUSY_SHARE * lag.backlog_bytes:
        lag.busy_topic_id, lag.busy_partition = largest
    return lag
