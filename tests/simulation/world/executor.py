"""The threads of a process in virtual time. A job is delayed, and then runs at a single instant.

The log writer is different. It notifies the event loop of a write (``post``) before it syncs. So
some of its jobs run on a real thread, which pauses at that point and resumes when the disk's
latency has passed. Only one thread runs at a time. A process that dies during the pause never
syncs.
"""

import threading
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from tests.simulation.world.process import Killed, Process

_WRITER = "log-writer"


class Speed:
    """The durations of a job's steps, in seconds. Faults change them."""

    def __init__(self) -> None:
        # The fraction of the writer's jobs that pause before their sync. The other syncs take no
        # time. With fast syncs, a higher fraction would find few more bugs, and thread switches are
        # the main cost.
        self.stopping = 0.35
        # The delay until a thread starts a job, or until the event loop receives its result. The
        # loop is sometimes busy, which makes the delay longer.
        self.start_s = (0.000_02, 0.000_2)
        self.busy = 0.05
        self.busy_s = (0.001, 0.02)
        # The duration of a sync.
        self.work_s = (0.000_1, 0.002)
        # The delay that a slow disk adds to every job.
        self.extra_s = 0.0


class SimExecutor:
    """An ``Executor`` that runs one job at a time, in order."""

    def __init__(self, process: Process, name: str, speed: Speed) -> None:
        self._process = process
        self._speed = speed
        self._jobs: deque[tuple[Callable[[], Any], Callable[..., None]]] = deque()
        self._pending = 0
        self._busy = False
        # Callbacks that the event loop has yet to run, in order.
        self._told: deque[Callable[[], None]] = deque()
        self._thread = _JobThread(process) if name == _WRITER else None

    def submit[T](
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """See ``Executor``."""
        self._pending += 1
        self._jobs.append((job, done))
        self._start()

    def post(self, callback: Callable[[], None]) -> None:
        """Schedule a callback on the event loop from within a job."""
        self._tell(callback)
        if self._thread is not None and self._thread.running:
            self._thread.pause()

    def pending(self) -> int:
        """See ``Executor``."""
        return self._pending

    def close(self) -> None:
        """See ``Executor``."""
        if self._thread is not None:
            while self._thread.paused:
                self._thread.go_on()
            self._thread.end()
        jobs, self._jobs = self._jobs, deque()
        for job, done in jobs:
            self._tell(partial(done, *_outcome(job)))
        for _ in self._told:
            self._process.call_soon(self._hear)

    def _work_s(self) -> float:
        return self._process.random.uniform(*self._speed.work_s) + self._speed.extra_s

    def _start(self) -> None:
        if not self._busy and self._jobs:
            self._busy = True
            delay = self._process.random.uniform(*self._speed.start_s) + self._work_s()
            self._process.call_in(delay, self._run)

    def _run(self) -> None:
        if not self._jobs:  # The executor was closed in the meantime.
            return
        job, done = self._jobs.popleft()
        if self._thread is None or self._process.random.random() >= self._speed.stopping:
            self._finished(done, *_outcome(job))
        else:
            self._thread.begin(job)
            self._look(done)

    def _look(self, done: Callable[..., None]) -> None:
        assert self._thread is not None
        if self._thread.paused:
            self._process.call_in(self._speed.start_s[1] + self._work_s(), self._go_on, done)
        else:
            self._finished(done, *self._thread.outcome)

    def _go_on(self, done: Callable[..., None]) -> None:
        assert self._thread is not None
        if self._thread.paused:  # It is not paused if it was closed in the meantime.
            self._thread.go_on()
        self._look(done)

    def _finished(
        self, done: Callable[..., None], result: Any, error: BaseException | None
    ) -> None:
        """Queue the result for the event loop, and start the next job without waiting for it."""

        def heard() -> None:
            self._pending -= 1
            done(result, error)

        self._tell(heard)
        self._busy = False
        self._start()

    def _tell(self, callback: Callable[[], None]) -> None:
        random, speed = self._process.random, self._speed
        busy = random.random() < speed.busy
        self._told.append(callback)
        self._process.call_in(
            random.uniform(*(speed.busy_s if busy else speed.start_s)), self._hear
        )

    def _hear(self) -> None:
        # Callbacks run in the order in which they were posted, whatever their delays.
        if self._told:
            self._told.popleft()()


def _outcome(job: Callable[[], Any]) -> tuple[Any, BaseException | None]:
    try:
        return job(), None
    except Exception as error:  # noqa: BLE001 - handed to the submitter, who decides
        return None, error


class _JobThread:
    """A thread that runs only while ``begin`` or ``go_on`` waits for it."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._mine, self._others = threading.Lock(), threading.Lock()
        self._mine.acquire()
        self._others.acquire()
        self._thread: threading.Thread | None = None
        self._job: Callable[[], Any] | None = None
        self._ending = False
        self.paused = False
        self.running = False
        self.outcome: tuple[Any, BaseException | None] = (None, None)
        self._killed: Killed | None = None
        process.on_burial(self.end)

    def begin(self, job: Callable[[], Any]) -> None:
        """Run a job until it is done or pauses."""
        self._job = job
        if self._thread is None:
            self._thread = threading.Thread(target=self._main, daemon=True)
            self._thread.start()
        self._hand_over()

    def go_on(self) -> None:
        """Let a paused job run until it is done or pauses again."""
        self._hand_over()

    def _hand_over(self) -> None:
        self.running = True
        self._mine.release()
        self._others.acquire()
        self.running = False
        if self._killed is not None:
            killed, self._killed = self._killed, None
            raise killed

    def pause(self) -> None:
        """Pause the calling job until ``go_on``. Raises Killed if the thread is stopped instead."""
        self.paused = True
        self._others.release()
        self._mine.acquire()
        self.paused = False
        if self._ending:
            raise Killed

    def end(self) -> None:
        """Stop the thread. A paused job is never resumed."""
        if self._thread is not None and not self._ending:
            self._ending = True
            self._mine.release()
            self._thread.join()

    def _main(self) -> None:
        while True:
            self._mine.acquire()
            if self._ending:
                return
            assert self._job is not None
            try:
                self.outcome = self._process.context.copy().run(_outcome, self._job)
            except Killed as killed:
                if self._ending:
                    return
                self._killed = killed
            self._job = None
            self._others.release()
