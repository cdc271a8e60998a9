"""Notices a limit that keeps a partition's records from waiting members for a long time."""

# A limit that holds back records for a shorter time only paces the members.
_LASTING_MS = 10_000
# A limit has ended if it has held back no member for this long.
_ENDED_MS = 2_000


class LastingLimit:
    """Follows the limits of one partition. Times are monotonic."""

    def __init__(self) -> None:
        self._reason = ""
        self._first_held_ms = self._last_held_ms = 0

    def note_held_back(self, reason: str, now_ms: int) -> None:
        """Note that a member waits although there are records."""
        if not self._applies(now_ms):
            self._first_held_ms = now_ms
        self._reason = reason
        self._last_held_ms = now_ms

    def problem(self, now_ms: int) -> str:
        """Describe the limit, or return an empty string if none has lasted until now."""
        has_lasted = self._last_held_ms - self._first_held_ms >= _LASTING_MS
        return (
            f"cannot deliver more: {self._reason}" if has_lasted and self._applies(now_ms) else ""
        )

    def _applies(self, now_ms: int) -> bool:
        return bool(self._reason) and now_ms - self._last_held_ms < _ENDED_MS
