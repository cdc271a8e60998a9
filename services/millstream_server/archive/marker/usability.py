"""Decides whether a broker's access to the archive is steady enough to move leaders for it."""

from math import inf

# Both are in check intervals. A result expires sooner than its opposite becomes steady, so brokers
# that notice the start or end of a shared outage at different times do not contradict each other.
_STEADY_INTERVALS = 2
_EXPIRY_INTERVALS = 1.5


class UsabilityTracker:
    """The latest series of equal check results. Times are monotonic."""

    def __init__(self, interval_s: float) -> None:
        self._interval_s = interval_s
        self._usable: bool | None = None
        self._first_s = -inf
        self._last_s = -inf

    def note(self, now_s: float, *, usable: bool) -> None:
        """Record the result of a check."""
        if usable != self._usable or (usable and self._is_expired(now_s)):
            self._usable = usable
            self._first_s = now_s
        self._last_s = now_s

    def steady(self, now_s: float) -> bool | None:
        """Return whether the archive is usable, or None if that is unknown or changed recently."""
        is_steady = now_s - self._first_s >= _STEADY_INTERVALS * self._interval_s
        return self._usable if is_steady and not self._is_expired(now_s) else None

    def _is_expired(self, now_s: float) -> bool:
        return now_s - self._last_s > _EXPIRY_INTERVALS * self._interval_s
