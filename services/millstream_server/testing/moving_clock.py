"""A clock whose calendar a test can move."""

from millstream_server.runtime.system.production import SystemClock


class MovingClock(SystemClock):
    """The clocks of the machine. What is added counts for timestamps and ages, not for time-outs:
    nodes would take one another for dead."""

    def __init__(self) -> None:
        self.ahead_ms = 0

    def wall_ms(self) -> int:
        """See ``Clock``."""
        return super().wall_ms() + self.ahead_ms
