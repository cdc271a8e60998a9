"""Limits how often the fetches of one connection stop waiting for the request behind them.

Responses are sent in order, so a fetch that waits delays the connection's next request. Answering
it early keeps a seek or a metadata request quick. But if the next request is always there, as with
two readers that share a connection, early answers would turn long polls into a busy loop. Pure.
"""

# A token bucket: so many early answers in a row, and then one per interval.
_BURST = 4
_INTERVAL_S = 0.5


class EarlyAnswers:
    """The allowance of one connection. Times are monotonic seconds."""

    def __init__(self) -> None:
        self._full_at_s = float("-inf")

    def take(self, now_s: float, deadline_s: float) -> float | None:
        """Take one early answer and return the seconds until it may be given. Returns None and
        takes nothing if the fetch reaches its deadline before that."""
        at_s = max(now_s, self._full_at_s - (_BURST - 1) * _INTERVAL_S)
        if at_s >= deadline_s:
            return None
        self._full_at_s = max(at_s, self._full_at_s) + _INTERVAL_S
        return at_s - now_s
