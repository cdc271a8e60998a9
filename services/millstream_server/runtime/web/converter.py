"""Converts large messages on a thread: JSON takes long, and heartbeats must not wait for it."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

from millstream_protocol.errors import Reason, ServiceError

_ON_LOOP_BYTES_MAX = 4 * 1024

_Result = TypeVar("_Result")


class Converter:
    """Uses one thread, because more threads would only compete with the event loop for the GIL."""

    def __init__(self, waiting_bytes_max: int = 64 * 1024 * 1024) -> None:
        self._thread = ThreadPoolExecutor(1, "web-converter")
        # Messages wait here, not in the thread's queue, which would retain the messages of
        # cancelled calls.
        self._turn = asyncio.Lock()
        self._free_bytes = waiting_bytes_max

    async def request(
        self, convert: Callable[[bytes], _Result], data: bytes, *, slow: bool = False
    ) -> _Result:
        """Convert a request; a ``slow`` one uses the thread even if it is small. Raises
        ServiceError THROTTLED if too many requests are queued (invariant 40, bounded memory)."""
        if len(data) > max(self._free_bytes, _ON_LOOP_BYTES_MAX):
            raise ServiceError(Reason.THROTTLED, "too many large requests are waiting: try again")
        return await (self._on_thread if slow else self.run)(convert, data)

    async def run(self, convert: Callable[[bytes], _Result], data: bytes) -> _Result:
        """Convert a message, regardless of the length of the queue."""
        if len(data) <= _ON_LOOP_BYTES_MAX:
            return convert(data)
        return await self._on_thread(convert, data)

    async def _on_thread(self, convert: Callable[[bytes], _Result], data: bytes) -> _Result:
        self._free_bytes -= len(data)
        try:
            async with self._turn:
                return await asyncio.get_running_loop().run_in_executor(self._thread, convert, data)
        finally:
            self._free_bytes += len(data)

    def close(self) -> None:
        """Stop the thread."""
        self._thread.shutdown(wait=False)
