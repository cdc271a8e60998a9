"""Counts the wait for a lock towards a call's timeout.

In an outage, each of several callers would otherwise begin its own timeout only after all earlier
callers have timed out.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from millstream._errors import TimedOutError


@asynccontextmanager
async def hold_within(lock: asyncio.Lock, timeout_ms: int, call: str) -> AsyncIterator[int]:
    """Hold the lock, and yield the milliseconds that remain of the timeout.

    Raises TimedOutError, which names ``call``, if the lock is not free in time.
    """
    loop = asyncio.get_running_loop()
    started_s = loop.time()
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            await lock.acquire()
    except TimeoutError:
        text = f"an earlier call of {call} is still waiting for the cluster"
        raise TimedOutError(text, indeterminate=False) from None
    try:
        yield max(0, timeout_ms - int((loop.time() - started_s) * 1000))
    finally:
        lock.release()
