"""A clock whose wall time a test can move forward."""

from uuid import uuid4

from millstream_server.runtime.system.production import SystemClock


class MovingClock(SystemClock):
    """The machine's clocks, with an offset on the wall time. The offset affects timestamps and
    retention. It does not affect timeouts, or the nodes would consider each other dead."""

    def __init__(self) -> None:
        self.boot_id = uuid4().hex
        self.ahead_ms = 0

    def wall_ms(self) -> int:
        """Return the real time plus the time that a test has skipped."""
        return super().wall_ms() + self.ahead_ms

    def elapsed_ms(self) -> int:
        """Include the skipped time, so that the cluster counts it as real."""
        return super().elapsed_ms() + self.ahead_ms
