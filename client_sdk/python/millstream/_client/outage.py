"""Logs when no broker is reachable: immediately, then periodically, and again on recovery.

Clients retry until their timeouts expire, so without these messages a program would seem to hang.
"""

from millstream._loggers import get_logger

_log = get_logger("millstream.reach")
# The interval between repeated warnings.
_AGAIN_MS = 60_000


class Outage:
    """A period in which a client cannot reach any broker."""

    def __init__(self) -> None:
        self._since_ms: int | None = None
        self._warn_at_ms = 0

    def record_failure(self, reason: str, now_ms: int) -> None:
        """Record that no broker has responded since the last call of ``record_success``."""
        if self._since_ms is None:
            self._since_ms = self._warn_at_ms = now_ms
        if now_ms >= self._warn_at_ms:
            self._warn_at_ms = now_ms + _AGAIN_MS
            _log.warning("no broker can be reached, retrying: %s", reason)

    def record_success(self, now_ms: int) -> None:
        """Record that a broker has responded."""
        if self._since_ms is not None:
            _log.info("a broker is reachable again after %.1f s", (now_ms - self._since_ms) / 1000)
            self._since_ms = None
