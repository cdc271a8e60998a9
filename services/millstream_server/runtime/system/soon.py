"""Defers work until the event loop has handled its current input, so that all requests of one
iteration share that work."""

import asyncio
from collections.abc import Callable

# A job may add further jobs: for example, a write is followed by its pushes. After these passes
# the event loop reads its sockets again.
_PASSES = (1, 2, 3, 4)


class Soon:
    """Runs jobs in the order in which they were added. Use it only on the event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._jobs: dict[Callable[[], None], None] = {}
        self._scheduled = False

    def add(self, job: Callable[[], None]) -> None:
        """Run a job soon, but never within this call. A job that is already waiting runs once."""
        self._jobs[job] = None
        if not self._scheduled:
            self._scheduled = True
            self._loop.call_soon(self._run)

    def after[T, R](self, handle: Callable[[T], R], message: T) -> R:
        """Handle a message, and then run the jobs that it has added within this call. This saves
        an event loop iteration if later messages would not share those jobs."""
        if self._scheduled:
            return handle(message)
        self._scheduled = True
        try:
            return handle(message)
        finally:
            self._run()

    def _run(self) -> None:
        for _ in _PASSES:
            if not self._jobs:
                self._scheduled = False
                return
            jobs, self._jobs = self._jobs, {}
            for job in jobs:
                try:
                    job()
                except Exception as error:  # noqa: BLE001 - the other jobs must still run
                    report = {"message": "a deferred job failed", "exception": error}
                    self._loop.call_exception_handler(report)
        self._loop.call_soon(self._run)
