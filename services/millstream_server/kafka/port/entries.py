"""Handles the entries of a request, such as its groups or transactional ids, concurrently."""

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import Any

from millstream_server.runtime.transport.client_tasks import start_subtask

_AT_ONCE = 200


async def each[Item, T](
    answer: Callable[[Item], Coroutine[Any, Any, T]], items: Iterable[Item]
) -> list[T]:
    """Handle the entries of a request in chunks, which share writes and let other requests run."""
    entries = list(items)
    answers: list[T] = []
    for start in range(0, len(entries), _AT_ONCE):
        portion = entries[start : start + _AT_ONCE]
        answers += await asyncio.gather(*(start_subtask(answer(entry)) for entry in portion))
    return answers
