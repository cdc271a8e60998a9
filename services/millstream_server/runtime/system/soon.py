"""Defers work until the event loop has handled its current input, so that all requests of one
iteration share that work."""

import asyncio
from collections.abc import Callable

# A job may add further jobs: for example, a write is followed by its pushes. After this many passes
# the event loop reads its sockets again.
_PASSES_MAX = 3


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

    def _run(self) -> None:
        passes = 0
        while self._jobs and passes < _PASSES_MAX:
            passes += 1
            jobs, self._jobs = self._jobs, {}
            for job in jobs:
                try:
                    job()
                except Exception as error:  # noqa: BLE001 - the other jobs must still run
                    report = {"message": "a deferred job failed", "exception": error}
                    self._loop.call_exception_handler(report)
        if self._jobs:
            self._loop.call_soon(self._run)
        else:
            self._scheduled = False
