"""Limits how many partitions a separate backup works on at a time."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

_CONCURRENT_PARTITIONS = 6
_Item = TypeVar("_Item")


async def for_each(items: Iterable[_Item], work: Callable[[_Item], Awaitable[None]]) -> None:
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
