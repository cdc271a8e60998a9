"""A thread for work on large messages, which bounds the memory of that work."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor


class SerialThread:
    """Runs one function at a time. The next one begins only after the previous caller has received
    its result, so results do not pile up while the event loop is busy."""

    def __init__(self, name: str) -> None:
        self._thread = ThreadPoolExecutor(1, name)
        # Callers wait here, not in the thread's queue, which would retain the messages of
        # cancelled calls.
        self._lock = asyncio.Lock()

    async def run[Result](self, work: Callable[[], Result]) -> Result:
        """Call ``work`` on the thread, after the work of earlier callers."""
        await self._lock.acquire()
        try:
            running = asyncio.get_running_loop().run_in_executor(self._thread, work)
        except BaseException:
            self._lock.release()
            raise
        try:
            await asyncio.wait([running])
            return running.result()
        finally:
            # A thread cannot be interrupted, so the work of a cancelled caller keeps the lock.
            running.add_done_callback(self._release)
            del running  # its exception refers to this frame

    def _release[Result](self, finished: asyncio.Future[Result]) -> None:
        self._lock.release()
        if not finished.cancelled():
            finished.exception()  # asyncio would log the error of a cancelled caller

    def close(self) -> None:
        """Stop the thread."""
        self._thread.shutdown(wait=False)
