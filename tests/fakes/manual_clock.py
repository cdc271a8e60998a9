"""A clock that only a test advances."""

from millstream_metadata.clock.timeline import Timeline


class ManualClock:
    """Implements the server's ``MachineClock``."""

    boot_id = "manual"

    def __init__(self, monotonic_ms: int = 1_000_000, wall_ms: int = 1_700_000_000_000) -> None:
        self._monotonic_ms = monotonic_ms
        self._wall_ms = wall_ms

    def monotonic_ms(self) -> int:
        return self._monotonic_ms

    def wall_ms(self) -> int:
        return self._wall_ms

    def elapsed_ms(self) -> int:
        """See ``MachineClock``."""
        return self.monotonic_ms()

    def timeline(self) -> Timeline:
        """See ``Clock``."""
        return Timeline(self.wall_ms())

    def advance(self, milliseconds: int) -> None:
        """Let time pass, on both clocks."""
        if milliseconds < 0:
            raise ValueError("monotonic time never goes back")
        self._monotonic_ms += milliseconds
        self._wall_ms += milliseconds

    def jump_wall(self, milliseconds: int) -> None:
        """Set the wall clock forward or back, as an operator or NTP does."""
        self._wall_ms += milliseconds
