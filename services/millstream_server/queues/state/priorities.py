"""Decides how long less urgent records wait for the read of a more urgent partition.

The coordinator has only the records that it has read ahead. If it delivered whatever it has, a less
urgent record would overtake at the end of each read. Every wait is limited and happens only once,
so a partition whose leader does not respond blocks no other.
"""

from enum import Enum, auto

from millstream_server.queues.state.stock import READ_AHEAD_MS, Stock

# The longest wait for a response of the leader.
_WAIT_MS = 2_000
# The end offset that a read has reported counts as current for this long.
_CURRENT_MS = 200


class _Phase(Enum):
    # Records have been read. The next read begins when they are gone.
    STOCKED = auto()
    # Records that are known to exist are being read.
    BACKLOG = auto()
    # A read has begun after a pause, in which records may have been appended. The read of an empty
    # partition does not return, so the end offset must be looked up.
    UNKNOWN = auto()
    # The end offset is being looked up.
    LOCATING = auto()
    # The read waits at the end of the log.
    CAUGHT_UP = auto()


class UrgentRead:
    """Follows the reads of one partition. Times are monotonic."""

    def __init__(self, now_ms: int) -> None:
        self._phase = _Phase.UNKNOWN
        self._since_ms = self._wanted_until_ms = now_ms

    def note_request(self, wait_ms: int, now_ms: int) -> None:
        """Note that a member begins to wait for records."""
        if now_ms >= self._wanted_until_ms + READ_AHEAD_MS:
            self._phase, self._since_ms = _Phase.UNKNOWN, now_ms
        self._wanted_until_ms = max(self._wanted_until_ms, now_ms + wait_ms)

    def note_stock(self, stock: Stock | None, now_ms: int) -> None:
        """Note the partition's stock after a change. None: the queue has no position yet."""
        if stock is None or stock.awaits_records:
            phase = _Phase.BACKLOG
        elif stock.has_new:
            phase = _Phase.STOCKED
        elif self._phase is _Phase.STOCKED:
            is_outdated = now_ms - self._since_ms >= _CURRENT_MS
            phase = _Phase.UNKNOWN if is_outdated else _Phase.CAUGHT_UP
        elif self._phase is _Phase.BACKLOG:
            phase = _Phase.UNKNOWN
        else:
            return
        if phase is not self._phase:
            self._phase, self._since_ms = phase, now_ms

    def begin_locating(self) -> bool:
        """Return True if the caller must look up the end offset, and then call ``note_located``."""
        if self._phase is not _Phase.UNKNOWN:
            return False
        self._phase = _Phase.LOCATING
        return True

    def note_located(self) -> None:
        """Note that the stock has the current end offset, or that the leader is unavailable."""
        if self._phase is _Phase.LOCATING:
            self._phase = _Phase.CAUGHT_UP

    def is_awaited(self, now_ms: int) -> bool:
        """Return True if less urgent records must wait."""
        is_settled = self._phase in (_Phase.STOCKED, _Phase.CAUGHT_UP)
        return not is_settled and now_ms - self._since_ms < _WAIT_MS
