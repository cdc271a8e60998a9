"""One run of a program on a simulated machine, with its clocks, threads and lifecycle.

States::

    running ── pause ──► paused ── resume ──► running
    either  ── kill  ──► dead
"""

import contextvars
import sys
from collections.abc import Callable, Coroutine
from contextlib import suppress
from random import Random
from typing import Any

from millstream_metadata.clock.timeline import Timeline
from tests.simulation.world.loop import CURRENT, Scheduled, SimLoop


class Killed(BaseException):
    """The process dies in the middle of a call. Its code must not handle this exception."""


# The simulation's wall clocks start at 2026-01-01.
WALL_MS = 1_767_225_600_000
# Closing a coroutine ends at the next ``await`` of its cleanup code, so it is closed repeatedly.
_CLEANUP_AWAITS_MAX = 5


class Process:
    """A simulated process on ``host``. ``name`` distinguishes the runs of one node."""

    def __init__(
        self,
        loop: SimLoop,
        name: str,
        host: str,
        random: Random,
        *,
        rate: float = 1.0,
        wall_offset_ms: int = 0,
    ) -> None:
        self.loop = loop
        self.name = name
        self.host = host
        self.random = random
        # Seconds that its monotonic clock counts in one second of the simulator.
        self.rate = rate
        # How far its wall clock is ahead of the simulator's. Faults make it jump.
        self.wall_offset_ms = wall_offset_ms
        self.alive = True
        self.paused = False
        self.tasks: list[Any] = []
        self._started_at = loop.now
        # Each monotonic clock has its own origin.
        self.boot_id = f"{name} at {loop.now}"
        self._base_s = random.uniform(10, 100_000)
        # Callbacks that could not run. They are kept after death, so that nothing is finalised
        # early.
        self._backlog: list[Scheduled] = []
        self._on_death: list[Callable[[], None]] = []
        self._on_burial: list[Callable[[], None]] = []
        self.context = contextvars.copy_context()
        self.context.run(CURRENT.set, self)

    # The Clock interfaces of the server and the SDK

    def local_s(self, now: float) -> float:
        """Convert simulator time to this process's monotonic time, in seconds."""
        return self._base_s + (now - self._started_at) * self.rate

    def monotonic_ms(self) -> int:
        """See ``Clock``."""
        return int(self.local_s(self.loop.now) * 1000)

    def wall_ms(self) -> int:
        """See ``Clock``."""
        return WALL_MS + int(self.loop.now * 1000) + self.wall_offset_ms

    def elapsed_ms(self) -> int:
        """See ``MachineClock``."""
        return self.monotonic_ms()

    def timeline(self) -> Timeline:
        """See ``Clock``."""
        return Timeline(self.wall_ms())

    def wall_s(self) -> float:
        """See the SDK's ``Clock``."""
        return self.wall_ms() / 1000

    # Running

    def may_run(self, scheduled: Scheduled) -> bool:
        """Return True if the loop may run the callback. Otherwise add it to the backlog."""
        if self.alive and not self.paused:
            return True
        self._backlog.append(scheduled)
        return False

    def run[T](self, function: Callable[..., T], *args: Any) -> T:
        """Call a function immediately, in the context of this process."""
        if CURRENT.get() is self:
            return function(*args)
        return self.context.copy().run(function, *args)

    def call_soon(self, function: Callable[..., object], *args: Any) -> Scheduled:
        """Schedule a callback in this process."""
        return self.loop.call_soon(function, *args, context=self.context.copy())

    def call_in(self, delay_s: float, function: Callable[..., object], *args: Any) -> Scheduled:
        """Schedule a callback in this process after ``delay_s`` seconds of simulator time."""
        return self.loop.call_in(delay_s, function, *args, context=self.context.copy())

    def spawn[T](self, work: Coroutine[Any, Any, T]) -> Any:
        """Start a task of the process."""
        return self.run(self.loop.create_task, work)

    # Lifecycle

    def on_death(self, callback: Callable[[], None]) -> None:
        """Register a callback for the process's death, for the operating system's cleanup."""
        self._on_death.append(callback)

    def on_burial(self, callback: Callable[[], None]) -> None:
        """Register a callback for the end of the simulation."""
        self._on_burial.append(callback)

    def pause(self) -> None:
        """Stop it as SIGSTOP does."""
        self.paused = True

    def resume(self) -> None:
        """Resume the process. Timers that expired during the pause fire late."""
        self.paused = False
        backlog, self._backlog = self._backlog, []
        if self.alive:
            self.loop.resume(backlog)

    def kill(self) -> None:
        """Kill the process immediately. None of its code runs afterwards."""
        if not self.alive:
            return
        self.alive = False
        for callback in self._on_death:
            # The cleanup belongs to the simulator, even if the process caused its own death.
            contextvars.Context().run(callback)

    def bury(self) -> None:
        """Close the process's tasks after the simulation. Their cleanup code has no effect."""
        self.alive = False
        hook = sys.unraisablehook
        sys.unraisablehook = lambda _: None
        try:
            for callback in self._on_burial:
                callback()
            for task in self.tasks:
                if not task.done():
                    task._log_destroy_pending = False
                    for _ in range(_CLEANUP_AWAITS_MAX):
                        with suppress(BaseException):
                            task.get_coro().close()
            self.tasks.clear()
            self._backlog.clear()
        finally:
            sys.unraisablehook = hook
