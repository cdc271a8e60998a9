"""Awaits an executor's job. This is for rare paths, where a future per job is cheap enough."""

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Protocol


class JobRunner(Protocol):
    """Runs jobs. This is an ``Executor`` or a pool of them."""

    def submit[T](
        self, job: Callable[[], T], done: Callable[[T | None, BaseException | None], None]
    ) -> None:
        """Run ``job`` on a thread, then call ``done`` with its result or exception."""


async def run_job[T](executor: JobRunner, job: Callable[[], T]) -> T:
    """Run a job and return its result, or raise its exception."""
    future: asyncio.Future[T] = asyncio.get_running_loop().create_future()
    executor.submit(job, partial(_complete, future))
    try:
        return await future
    finally:
        # An exception refers to this frame, and the future to the exception. That cycle would keep
        # the buffers of the job and its callers until a garbage collection, which is rare.
        del future


def _complete[T](future: asyncio.Future[T], result: T | None, error: BaseException | None) -> None:
    if future.done():  # the caller was cancelled
        return
    if error is not None:
        future.set_exception(error)
    else:
        future.set_result(result)  # type: ignore[arg-type]
