"""The clock of brokers and coordinators: the cluster's time instead of the machine's."""

from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import TOLERANCE_MS, Timeline
from millstream_metadata.delta import Delta
from millstream_protocol.v1.clock_pb2 import ClockReading, ClockReport
from millstream_server.runtime.system.interfaces import MachineClock

#: A report or a reading that took longer to arrive is ignored. It is well within the tolerance.
DELAY_MS_MAX = TOLERANCE_MS // 6


class ClusterClock:
    """Implements ``Clock``. The node's session supplies the steady time, and its image the jumps.
    A jump of the machine's clock therefore has no effect before the controller has stored it."""

    def __init__(self, machine: MachineClock) -> None:
        self.machine = machine
        self.monotonic_ms = machine.monotonic_ms
        #: The monotonic time at which the session expires. Afterwards, the image may lack a jump.
        self.informed_until_ms = 0
        self._state = ClockState()
        # The steady time minus the machine's elapsed time. None: no controller has sent it yet.
        self._steady_base_ms: int | None = None

    def wall_ms(self) -> int:
        """Return the machine's time if it agrees with the cluster's, because it is more precise."""
        own_ms = self.machine.wall_ms()
        if self._steady_base_ms is None or not self._state.has_time:
            return own_ms
        cluster_ms = self.machine.elapsed_ms() + self._steady_base_ms + self._state.offset_ms
        return own_ms if abs(own_ms - cluster_ms) <= TOLERANCE_MS else cluster_ms

    def timeline(self) -> Timeline:
        """Return the time with its jumps. Any thread may call this."""
        state = self._state
        wall_ms = self.wall_ms()
        is_stale = (
            state is not self._state
            or (state.has_time and self._steady_base_ms is None)
            or self.monotonic_ms() >= self.informed_until_ms
        )
        return Timeline(wall_ms, state.jumps, is_stale)

    def image_changed(self, delta: Delta) -> None:
        """Follow the stored state."""
        self._state = delta.image.clock

    def report(self) -> ClockReport:
        """Return the clocks for a heartbeat."""
        report = ClockReport(wall_ms=self.machine.wall_ms(), elapsed_ms=self.machine.elapsed_ms())
        if self._steady_base_ms is not None:
            report.steady_ms = report.elapsed_ms + self._steady_base_ms
        return report

    def synchronize(self, reading: ClockReading) -> None:
        """Adopt the steady time from the response to a heartbeat."""
        elapsed_ms = self.machine.elapsed_ms()
        if self._steady_base_ms is None or elapsed_ms - reading.reported_elapsed_ms <= DELAY_MS_MAX:
            self._steady_base_ms = reading.steady_ms - elapsed_ms
