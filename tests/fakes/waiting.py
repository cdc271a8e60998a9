"""Waits for a condition that the event loop's other tasks will make true."""

import asyncio
from collections.abc import Callable

# This only stops a test that hangs. Some tests wait for seconds of work on a busy machine.
LIMIT_S = 60


async def until(condition: Callable[[], bool]) -> None:
    """Let the other tasks run until the condition holds. Raises TimeoutError after a minute."""
    async with asyncio.timeout(LIMIT_S):
        while not condition():  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(0.001)
