"""Decides when a replica outside the ISR waits for its own sealing, without I/O.

Sealed records arrive uncompressed, and faster than they can be sealed again. Without pauses, a new
replica would need several times its final disk space.
"""

from typing import NamedTuple

_PROGRESS_MS = 5 * 60_000


class _LagSample(NamedTuple):
    time_ms: int
    lag: int


class CatchUpPace:
    """The progress of one replica since it first had to wait. Times are monotonic."""

    def __init__(self) -> None:
        # The time and the lag with which the progress is compared next.
        self._baseline: _LagSample | None = None
        self._is_futile = False

    def should_wait(self, lag: int, now_ms: int, *, is_needed: bool, is_disk_short: bool) -> bool:
        """Return True if a replica with a backlog and little space should pause.

        It continues if its partition needs it to accept writes, or if its lag has stopped falling,
        because sealing is stuck or slower than the producers. But it never takes the disk's last
        space, which would stop the broker's other partitions too.
        """
        if self._baseline is None or now_ms - self._baseline.time_ms >= _PROGRESS_MS:
            self._is_futile |= self._baseline is not None and lag >= self._baseline.lag
            self._baseline = _LagSample(now_ms, lag)
        return is_disk_short or not (is_needed or self._is_futile)
