"""Waiting for what the tasks of the loop bring about."""

import asyncio
from collections.abc import Callable

# Only there to end a test that hangs: some wait for seconds of work, on a machine that may be busy.
LIMIT_S = 60


async def until(condition: Callable[[], bool]) -> None:
    """Let the other tasks run until the condition holds. Raises TimeoutError after a minute."""
    async with asyncio.timeout(LIMIT_S):
        while not condition():  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(0.001)
