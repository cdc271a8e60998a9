"""Kills a job between two operations of an in-memory disk, as if its process were killed."""

from collections.abc import Callable
from contextlib import suppress

from tests.fakes.memory_files import MemoryFiles


class _Killed(BaseException):
    """Not an Exception, so that the job cannot handle it."""


def runs_to_its_end(files: MemoryFiles, operations: int, job: Callable[[], object]) -> bool:
    """Run a job, and kill it if it exceeds ``operations`` disk operations. Return True if it needed
    fewer than that."""
    left = iter(range(operations))

    def before(_: str) -> None:
        if next(left, None) is None:
            raise _Killed

    files.before = before
    with suppress(_Killed):
        job()
    files.before = None
    return next(left, None) is not None
