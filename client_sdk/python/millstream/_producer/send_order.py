"""Keeps the concurrent sends of an asyncio program in the order in which they were started.

A send that must wait joins the line of its topic, and so does every later send while that line
exists. Only the first in a line waits for metadata, a schema or buffer memory. When it leaves, it
appends the records of the sends behind it for as long as they fit. If each had to wake up for
that, tasks that send in a loop would keep the line from ever becoming empty.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from contextvars import copy_context
from functools import partial

from millstream._producer.intake import BatchSlot

# Appends a record without waiting, or returns None.
TryAppend = Callable[[], BatchSlot | None]
_Line = deque[tuple["asyncio.Future[BatchSlot | None]", TryAppend]]


class SendOrder:
    """The lines of one producer. Each event loop has its own, so a line needs no lock."""

    def __init__(self) -> None:
        # The sends behind the first of each line. This is empty unless a send is waiting.
        self.lines: dict[tuple[asyncio.AbstractEventLoop, str], _Line] = {}

    def has_line(self, topic: str) -> bool:
        """Return True if an earlier send to this topic is waiting."""
        with suppress(RuntimeError):  # The caller's thread has no event loop.
            return bool(self.lines) and (asyncio.get_running_loop(), topic) in self.lines
        return False

    @asynccontextmanager
    async def turn(
        self, topic: str, try_append: TryAppend = lambda: None
    ) -> AsyncIterator[BatchSlot | None]:
        """Wait for the earlier sends, and make later ones wait until the block ends.

        Yields the result of ``try_append`` if an earlier send has called it with success.
        """
        key = asyncio.get_running_loop(), topic
        turn: asyncio.Future[BatchSlot | None] = key[0].create_future()
        if key in self.lines:
            self.lines[key].append((turn, partial(copy_context().run, try_append)))
        else:
            self.lines[key] = deque()
            turn.set_result(None)
        try:
            yield await turn
        finally:
            turn.cancel()
            # A task may be cancelled after it has received the turn, but before it runs.
            if not turn.cancelled() and turn.result() is None and not key[0].is_closed():
                self._pass_on(key)

    def _pass_on(self, key: tuple[asyncio.AbstractEventLoop, str]) -> None:
        line = self.lines[key]
        while line:
            turn, try_append = line.popleft()
            if turn.cancelled():
                continue
            place = None
            try:
                with suppress(Exception):  # The send tries again, and raises this in its own task.
                    place = try_append()
            finally:
                turn.set_result(place)
            if place is None:
                return
        del self.lines[key]
