"""Limits how many partitions a separate backup works on at a time."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable

_CONCURRENT_PARTITIONS = 6


async def for_each[Item](items: Iterable[Item], work: Callable[[Item], Awaitable[None]]) -> None:
    """Work on a few items at a time, and raise the first failure."""
    waiting = iter(items)

    async def work_on_waiting() -> None:
        for item in waiting:
            await work(item)

    try:
        async with asyncio.TaskGroup() as workers:
            for _ in range(_CONCURRENT_PARTITIONS):
                workers.create_task(work_on_waiting())
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None
