"""Limits the copying that frequent small trims cause. The time is an argument."""

# The average rate at which one log is copied for trims that free less than they copy.
_BYTES_PER_MS = 1024
# An operator's second and third trim do not wait for that rate.
_BURST_COPIES = 3


class TrimBudget:
    """Decides when the remainder of a log's oldest segment may be copied."""

    def __init__(self) -> None:
        self._debt_bytes = 0
        self._checked_ms = 0

    def allows(self, deleted_bytes: int, kept_bytes: int, free_bytes: int, now_ms: int) -> bool:
        """Return True if a copy may begin. It never waits if it frees more than it copies, or a
        large part of the free space."""
        repaid_bytes = max(0, now_ms - self._checked_ms) * _BYTES_PER_MS
        self._debt_bytes, self._checked_ms = max(0, self._debt_bytes - repaid_bytes), now_ms
        if deleted_bytes >= min(kept_bytes, free_bytes // 4):
            return True
        return self._debt_bytes < _BURST_COPIES * kept_bytes

    def charge(self, deleted_bytes: int, kept_bytes: int) -> None:
        """Count a copy. The debt is bounded, so that the next trim has a bounded wait."""
        debt_bytes = self._debt_bytes + max(0, kept_bytes - deleted_bytes)
        self._debt_bytes = min(debt_bytes, (_BURST_COPIES + 1) * kept_bytes)
