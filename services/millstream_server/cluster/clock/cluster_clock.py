"""The clock of brokers and coordinators: the cluster's time instead of the machine's."""

import structlog

from millstream_metadata.clock.local import LocalTime
from millstream_metadata.clock.state import ClockState
from millstream_metadata.clock.timeline import TOLERANCE_MS, Timeline
from millstream_metadata.delta import Delta
from millstream_protocol.v1.clock_pb2 import ClockReading, ClockReport
from millstream_server.runtime.system.interfaces import MachineClock

_log = structlog.get_logger()
#: A report or a reading that took longer to arrive is ignored. It is well within the tolerance.
DELAY_MS_MAX = TOLERANCE_MS // 6


class ClusterClock:
    """Implements ``Clock``. The node's session supplies the steady time, and its image the jumps.
    A jump of the machine's clock therefore has no effect before the controller has stored it.
    Until the cluster stores a time, the node checks its clock by itself."""

    def __init__(self, machine: MachineClock, last_active_ms: int | None = None) -> None:
        """``last_active_ms`` is the newest time that the node's previous process has trusted."""
        self.machine = machine
        self.monotonic_ms = machine.monotonic_ms
        #: The monotonic time at which the session expires. Afterwards, the image may lack a jump.
        self.informed_until_ms = 0
        self._state = ClockState()
        # The steady time minus the machine's elapsed time. None: no controller has sent it yet.
        self._steady_base_ms: int | None = None
        local = LocalTime() if last_active_ms is None else LocalTime.stopped_at(last_active_ms)
        self._local = local.after(wall_ms=machine.wall_ms(), elapsed_ms=machine.elapsed_ms())
        self._has_warned = False

    def wall_ms(self) -> int:
        """Return the machine's time if it agrees with the cluster's, because it is more precise."""
        return self._checked_ms(self.machine.wall_ms())

    def timeline(self) -> Timeline:
        """Return the time with its jumps. Any thread may call this."""
        state = self._state
        own_ms = self.machine.wall_ms()
        wall_ms = self._checked_ms(own_ms)
        is_stale = (
            state is not self._state
            or (not state.has_time and self._ahead_ms(wall_ms) > 0)
            or (state.has_time and self._steady_base_ms is None)
            or self.monotonic_ms() >= self.informed_until_ms
        )
        return Timeline(wall_ms, state.jumps, is_stale, is_estimated=wall_ms != own_ms)

    def verified_ms(self) -> int | None:
        """Return the time that counts as real, if the node's own check distrusts its clock."""
        own_ms = self.machine.wall_ms()
        ahead_ms = 0 if self._state.has_time else self._ahead_ms(own_ms)
        return own_ms - ahead_ms if ahead_ms else None

    def image_changed(self, delta: Delta) -> None:
        """Follow the stored state."""
        self._state = delta.image.clock

    def report(self) -> ClockReport:
        """Return the clocks for a heartbeat."""
        report = ClockReport(wall_ms=self.machine.wall_ms(), elapsed_ms=self.machine.elapsed_ms())
        if self._steady_base_ms is not None:
            report.steady_ms = report.elapsed_ms + self._steady_base_ms
        if not self._state.has_time:
            self._local = self._local.after(wall_ms=report.wall_ms, elapsed_ms=report.elapsed_ms)
            report.ahead_ms = self._ahead_ms(report.wall_ms)
            self._warn_once(report.ahead_ms)
        return report

    def synchronize(self, reading: ClockReading) -> None:
        """Adopt the steady time from the response to a heartbeat."""
        elapsed_ms = self.machine.elapsed_ms()
        if self._steady_base_ms is None or elapsed_ms - reading.reported_elapsed_ms <= DELAY_MS_MAX:
            self._steady_base_ms = reading.steady_ms - elapsed_ms

    def _checked_ms(self, own_ms: int) -> int:
        if self._steady_base_ms is None or not self._state.has_time:
            return own_ms
        cluster_ms = self.machine.elapsed_ms() + self._steady_base_ms + self._state.offset_ms
        return own_ms if abs(own_ms - cluster_ms) <= TOLERANCE_MS else cluster_ms

    def _ahead_ms(self, wall_ms: int) -> int:
        return self._local.ahead_ms(wall_ms=wall_ms, elapsed_ms=self.machine.elapsed_ms())

    def _warn_once(self, ahead_ms: int) -> None:
        if not self.informed_until_ms:
            return  # The first image may have the cluster's time.
        if ahead_ms and not self._has_warned:
            _log.warning("the clock has jumped, so deletion by age is paused", ahead_ms=ahead_ms)
        self._has_warned = ahead_ms > 0
