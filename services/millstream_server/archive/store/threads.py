"""Threads for calls that may never return, such as those to a network share."""

import asyncio
from collections.abc import Callable

from millstream_server.runtime.system.production import ThreadExecutor


class StoreThreads:
    """A bounded pool whose threads start on demand.

    Unlike in the standard pool, a blocked thread does not keep the process from exiting. Jobs wait
    on the event loop, so cancelled jobs neither pile up nor run later.
    """

    def __init__(self, name: str, count: int) -> None:
        self._name = name
        self._slots = asyncio.Semaphore(count)
        self._idle: list[ThreadExecutor] = []
        self._is_closed = False

    async def run[T](self, job: Callable[[], T]) -> T:
        """Return the job's result, or raise its exception."""
        loop = asyncio.get_running_loop()
        await self._slots.acquire()
        thread = self._idle.pop() if self._idle else ThreadExecutor(self._name, loop, is_bulk=True)
        future: asyncio.Future[T] = loop.create_future()

        def done(result: T | None, error: BaseException | None) -> None:
            self._idle.append(thread)
            self._slots.release()
            if self._is_closed:
                self.close()
            if future.cancelled():
                return
            if error is not None:
                future.set_exception(error)
            else:
                future.set_result(result)  # type: ignore[arg-type]

        thread.submit(job, done)
        return await future

    def close(self) -> None:
        """Stop the idle threads now, and the others when their jobs return."""
        self._is_closed = True
        while self._idle:
            self._idle.pop().close()
