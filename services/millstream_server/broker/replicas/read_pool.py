"""The threads that read older records."""

from collections.abc import Callable, Sequence

from millstream_server.runtime.system.interfaces import Executor, T


class ReadPool:
    """Several executors behind one face; a job goes to the one with the least to do."""

    def __init__(self, executors: Sequence[Executor]) -> None:
        self._executors = executors

    def submit(
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """See ``Executor``."""
        min(self._executors, key=lambda executor: executor.pending()).submit(job, done)

    def close(self) -> None:
        """Finish the jobs submitted so far, then end."""
        for executor in self._executors:
            executor.close()
