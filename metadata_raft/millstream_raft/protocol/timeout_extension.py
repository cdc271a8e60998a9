"""Extends a follower's election timeout while the leader's heartbeats arrive late.

On an overloaded node, garbage collections and long event loop iterations can delay a heartbeat by
more than the election timeout. Shorter delays are far more frequent, so they serve as a warning. A
quorum whose heartbeats arrive on time keeps the configured timeout, and with it a fast failover.
"""

# The minimum election timeout is at least this multiple of the longest recent interval between two
# messages of the leader.
_INTERVALS_PER_TIMEOUT = 4
# The longest extension, as a multiple of the minimum election timeout.
_TIMEOUTS_MAX = 2
# The time in which the longest extension shrinks to zero.
_DECAY_MS = 30_000


class TimeoutExtension:
    """The time that a follower adds to its election timeout."""

    def __init__(self, election_timeout_min_ms: int) -> None:
        self._timeout_ms = election_timeout_min_ms
        self._extension_ms = 0.0
        # The term and the arrival time of the leader's last message.
        self._last: tuple[int, int] | None = None

    def note_message(self, term: int, now_ms: int) -> int:
        """Record a message from the leader, and return the extension in milliseconds."""
        last, self._last = self._last, (term, now_ms)
        if last is not None:
            interval_ms = now_ms - last[1]
            longest_ms = _TIMEOUTS_MAX * self._timeout_ms
            decayed_ms = self._extension_ms - longest_ms * interval_ms / _DECAY_MS
            # The interval between two leaders includes an election, so it does not indicate load.
            needed_ms = _INTERVALS_PER_TIMEOUT * interval_ms - self._timeout_ms
            if last[0] != term:
                needed_ms = 0
            self._extension_ms = max(0, decayed_ms, min(needed_ms, longest_ms))
        return round(self._extension_ms)

    def cancel(self) -> int:
        """Remove the extension, and return its length in milliseconds."""
        extension_ms, self._extension_ms, self._last = self._extension_ms, 0.0, None
        return round(extension_ms)
