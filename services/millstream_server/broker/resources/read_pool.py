"""The threads that read older records."""

from collections.abc import Callable, Sequence

from millstream_server.runtime.system.interfaces import Executor


class ReadPool:
    """A pool of executors. Each job goes to the executor with the fewest pending jobs."""

    def __init__(self, executors: Sequence[Executor]) -> None:
        self._executors = executors

    def submit[T](
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Run ``job`` on a thread, then call ``done`` with its result or exception."""
        min(self._executors, key=lambda executor: executor.pending()).submit(job, done)

    def close(self) -> None:
        """Finish the submitted jobs, then stop the threads."""
        for executor in self._executors:
            executor.close()
