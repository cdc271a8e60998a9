"""Logs failed records whose receipts the application never checked."""

import atexit

from millstream._client.clock import Real
from millstream._loggers import get_logger
from millstream._threads import OsThreadLock

_log = get_logger("millstream")
# The minimum interval between messages for the same topic and reason.
_AGAIN_S = 30.0


class UnseenFailures:
    """Counts such failures, and logs the first immediately and later ones in summaries.

    It is thread-safe.
    """

    def __init__(self) -> None:
        self._lock = OsThreadLock()
        # For each topic and error, the records since the last message and the time of the next one.
        self._known: dict[tuple[str, str], tuple[int, float]] = {}

    def report_remaining(self) -> None:
        """Log the failures that have not been reported yet, at program exit."""
        known, self._known = self._known, {}
        for (topic, code), (count, _) in known.items():
            if count:
                _log.error("more records for %s were not delivered (%d): %s", topic, count, code)

    def add(self, topic: str, reason: str, code: str, count: int) -> None:
        """Count records that have failed."""
        if not self._lock.acquire(blocking=False):  # This log may itself be shipped by a producer.
            return
        try:
            before, next_s = self._known.get((topic, code), (0, 0.0))
            now_s = Real.monotonic()
            if now_s < next_s:
                self._known[topic, code] = before + count, next_s
                return
            self._known[topic, code] = 0, now_s + _AGAIN_S
        finally:
            self._lock.release()
        _log.error(
            "records for %s were not delivered (%d), and the application did not check their "
            "receipts: %s",
            topic,
            before + count,
            reason,
        )


unseen_failures = UnseenFailures()
atexit.register(unseen_failures.report_remaining)
