"""Runs the long-lived tasks of a node, and restarts those that fail because of a bug.

asyncio reports a task's exception only when the task is garbage-collected. A task that its owner
keeps would therefore end silently, and the node would look healthy without its work.
"""

import asyncio
from collections.abc import Awaitable, Callable
from contextvars import Context

import structlog

from millstream.shared.backoff import Backoff

_FIRST_RESTART_MS = 100
_RESTART_MS_MAX = 10_000
_log = structlog.get_logger()


class BackgroundTasks:
    """The tasks of one owner that have neither returned nor been cancelled."""

    def __init__(self) -> None:
        self._running: dict[asyncio.Task[None], None] = {}

    def __bool__(self) -> bool:
        return bool(self._running)

    def __contains__(self, task: object) -> bool:
        return task in self._running

    def start(
        self, name: str, run: Callable[[], Awaitable[None]], context: Context | None = None
    ) -> None:
        """Call ``run`` in a new task, and again after each exception. ``run`` must therefore
        release its owner's resources only when it is cancelled."""
        task = asyncio.create_task(self._keep_running(name, run), name=name, context=context)
        self._running[task] = None

    def cancel(self) -> None:
        """Cancel the tasks without waiting for them."""
        tasks, self._running = self._running, {}
        for task in tasks:
            task.cancel()

    async def stop(self) -> None:
        """Cancel the tasks, and wait until they have ended."""
        tasks = list(self._running)
        self.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _keep_running(self, name: str, run: Callable[[], Awaitable[None]]) -> None:
        task = asyncio.current_task()
        assert task is not None
        backoff = Backoff(_FIRST_RESTART_MS, _RESTART_MS_MAX)
        try:
            while True:
                try:
                    return await run()
                except (Exception, asyncio.CancelledError) as error:
                    # A task also gets a CancelledError from awaiting a cancelled future.
                    if isinstance(error, asyncio.CancelledError) and task.cancelling():
                        raise
                    # An exception during the clean-up replaces the cancellation.
                    if task not in self._running:
                        _log.exception("a background task failed while it was stopping", task=name)
                        return None
                    _log.exception("a background task failed and will be restarted", task=name)
                await asyncio.sleep(backoff.next_s())
        finally:
            self._running.pop(task, None)
