"""A slow operation is reported only if it continues after its thread had the GIL."""

from millstream_server.broker.maintenance.disk_watchdog import DiskWatchdog
from tests.fakes.manual_clock import ManualClock


class Operation:
    def __init__(self, *, hangs):
        self.clock, self.pauses, self._hangs = ManualClock(), 0, hangs
        self._began_ms = self.clock.monotonic_ms()
        self.watchdog = DiskWatchdog(self._age_ms, self._let_threads_run, self.clock)

    def _age_ms(self):
        finished = self.pauses and not self._hangs
        return 0 if finished else self.clock.monotonic_ms() - self._began_ms

    def _let_threads_run(self):
        self.pauses += 1


def test_a_thread_that_only_waits_for_the_gil_is_not_stuck():
    operation = Operation(hangs=False)
    operation.clock.advance(5_000)
    assert operation.watchdog.stuck_ms() == 0


def test_a_disk_that_hangs_is_reported_without_blocking_the_loop_at_every_call():
    operation = Operation(hangs=True)
    operation.clock.advance(100)
    assert (operation.watchdog.stuck_ms(), operation.pauses) == (100, 0)
    operation.clock.advance(4_900)
    assert [operation.watchdog.stuck_ms() for _ in range(3)] == [5_000] * 3
    assert operation.pauses == 1
