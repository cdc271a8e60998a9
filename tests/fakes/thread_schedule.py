"""Runs threads one at a time in a seeded order, switching between any two bytecodes."""

import sys
import threading
from collections.abc import Callable, Collection, Mapping
from random import Random
from types import FrameType
from typing import Any


class ThreadSchedule:
    """One deterministic run for a seed. Threads are switched only in the given files."""

    def __init__(self, random: Random, files: Collection[str | None]) -> None:
        self._random = random
        self._files = files
        self._turns: dict[str, threading.Semaphore] = {}
        self._left = 0
        self._ended = threading.Semaphore(0)
        self.errors: list[BaseException] = []

    def run(self, jobs: Mapping[str, Callable[[], None]]) -> None:
        """Run each job on its own thread, one thread at a time, until all have finished."""
        self._turns = {name: threading.Semaphore(0) for name in jobs}
        threads = [
            threading.Thread(target=self._work, args=(name, job), name=name, daemon=True)
            for name, job in jobs.items()
        ]
        for thread in threads:
            thread.start()
        self._next().release()
        assert self._ended.acquire(timeout=20), "the threads wait for one another"
        for thread in threads:
            thread.join()

    def switch(self) -> None:
        """Yield from the running thread to a random one."""
        own = self._turns[threading.current_thread().name]
        following = self._next()
        if following is not own:
            following.release()
            own.acquire()

    def _next(self) -> threading.Semaphore:
        self._left = int(self._random.expovariate(1 / self._random.choice((5, 40, 150, 600))))
        return self._turns[self._random.choice(sorted(self._turns))]

    def _work(self, name: str, job: Callable[[], None]) -> None:
        self._turns[name].acquire()
        sys.settrace(self._trace)
        try:
            job()
        except BaseException as error:  # noqa: BLE001 - told by the test
            self.errors.append(error)
        finally:
            sys.settrace(None)
            del self._turns[name]
            (self._next() if self._turns else self._ended).release()

    def _trace(self, frame: FrameType, event: str, _: Any) -> Any:
        if frame.f_code.co_filename not in self._files or frame.f_code.co_name == "__del__":
            return None
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        if event == "opcode":
            self._left -= 1
            if self._left < 0:
                self.switch()
        return self._trace
