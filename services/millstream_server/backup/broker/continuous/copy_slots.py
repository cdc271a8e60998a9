"""Limits how many partitions a broker copies at once.

A copy of a few records spends its time waiting for the archive, so many of them can overlap. A
large copy keeps several chunks in memory throughout.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext

_COPIES_AT_ONCE = 16
_LARGE_COPIES_AT_ONCE = 4
# With a quarter of a chunk each, all small copies read as much at once as the large ones.
_LARGE_BYTES = 1024 * 1024


class CopySlots:
    """The slots of one broker. Small copies do not queue behind large ones."""

    def __init__(self) -> None:
        self._all = asyncio.Semaphore(_COPIES_AT_ONCE)
        self._large = asyncio.Semaphore(_LARGE_COPIES_AT_ONCE)

    @asynccontextmanager
    async def holding(self, size_bytes: int | None) -> AsyncIterator[None]:
        """Wait for a slot for a copy of about this size. An unknown size counts as large."""
        is_large = size_bytes is None or size_bytes > _LARGE_BYTES
        async with self._large if is_large else nullcontext(), self._all:
            yield
