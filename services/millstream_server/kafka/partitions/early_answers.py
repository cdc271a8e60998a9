"""Limits how often a connection's fetches return early for the sake of the next request.

Responses are sent in order, so a waiting fetch delays the connection's next request. An early
response keeps a seek or a metadata request fast. But if another request is always queued, as when
two consumers share a connection, early responses would turn long polls into a busy loop. No I/O.
"""

# A token bucket that allows a burst of early responses, and then one per interval.
_BURST = 4
_INTERVAL_S = 0.5


class EarlyAnswers:
    """The allowance of one connection. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._full_at_s = float("-inf")

    def take(self, now_s: float, deadline_s: float) -> float | None:
        """Take a token for an early response, and return the seconds until it may be sent. Return
        None and take nothing if the fetch reaches its deadline first."""
        at_s = max(now_s, self._full_at_s - (_BURST - 1) * _INTERVAL_S)
        if at_s >= deadline_s:
            return None
        self._full_at_s = max(at_s, self._full_at_s) + _INTERVAL_S
        return at_s - now_s
