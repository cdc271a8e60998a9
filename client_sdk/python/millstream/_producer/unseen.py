"""Says in the log which records failed without anybody looking at their receipts."""

import atexit
from threading import Lock

from millstream._client.clock import Real
from millstream._loggers import get_logger

_log = get_logger("millstream")
# How often it is said for the same topic and reason.
_AGAIN_S = 30.0


class UnseenFailures:
    """Counts them, and logs the first one at once and the others together. From any thread."""

    def __init__(self) -> None:
        self._lock = Lock()
        # By topic and error: records since the last message, and when the next one may come.
        self._known: dict[tuple[str, str], tuple[int, float]] = {}

    def tell_rest(self) -> None:
        """The program ends: log what was not told yet."""
        known, self._known = self._known, {}
        for (topic, code), (count, _) in known.items():
            if count:
                _log.error("more records for %s were not delivered (%d): %s", topic, count, code)

    def add(self, topic: str, reason: str, code: str, count: int) -> None:
        """These records failed."""
        if not self._lock.acquire(blocking=False):  # this very log sends its records to a producer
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
            "records for %s were not delivered (%d), and nothing looked at their receipts: %s",
            topic,
            before + count,
            reason,
        )


unseen_failures = UnseenFailures()
atexit.register(unseen_failures.tell_rest)
