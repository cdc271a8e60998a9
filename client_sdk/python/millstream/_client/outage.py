"""Says in the log that no broker answers: at once, then rarely, and when one does again.

Clients go on trying until their time-outs expire. Without this, their programs seem to hang. Pure.
"""

from millstream._loggers import get_logger

_log = get_logger("millstream.reach")
# How often it is said again.
_AGAIN_MS = 60_000


class Outage:
    """The time in which a client reaches no broker."""

    def __init__(self) -> None:
        self._since_ms: int | None = None
        self._say_at_ms = 0

    def goes_on(self, reason: str, now_ms: int) -> None:
        """No broker has answered since the last call of ``over``."""
        if self._since_ms is None:
            self._since_ms = self._say_at_ms = now_ms
        if now_ms >= self._say_at_ms:
            self._say_at_ms = now_ms + _AGAIN_MS
            _log.warning("no broker can be reached, trying again: %s", reason)

    def over(self, now_ms: int) -> None:
        """A broker answers."""
        if self._since_ms is not None:
            _log.info("a broker answers again after %.1f s", (now_ms - self._since_ms) / 1000)
            self._since_ms = None
