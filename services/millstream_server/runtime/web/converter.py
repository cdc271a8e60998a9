"""Converts large messages on threads: JSON takes long, and heartbeats must not wait for it."""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from functools import partial

from millstream.transport.serial_thread import SerialThread
from millstream_protocol.errors import Reason, ServiceError

_ON_LOOP_BYTES_MAX = 4 * 1024
# The sizes that separate small, medium and large messages. There are only three classes, because
# each busy thread competes with the event loop for the GIL.
_CLASS_BOUNDS_BYTES = (512 * 1024, 6 * 1024 * 1024)


class ThreadedConverter:
    """Has a thread and a queue for each class of sizes, so that a message is neither delayed nor
    rejected because of a much larger one."""

    def __init__(
        self,
        waiting_bytes_max: int = 64 * 1024 * 1024,
        class_bounds_bytes: Sequence[int] = _CLASS_BOUNDS_BYTES,
    ) -> None:
        """``waiting_bytes_max`` applies to each class."""
        self._bounds = class_bounds_bytes
        self._threads = [SerialThread("web-converter") for _ in range(len(self._bounds) + 1)]
        self._free_bytes = dict.fromkeys(self._threads, waiting_bytes_max)

    async def request[Result](
        self, convert: Callable[[bytes], Result], data: bytes, *, slow: bool = False
    ) -> Result:
        """Convert a request; a ``slow`` one uses a thread even if it is small. Raises
        ServiceError THROTTLED if too many requests are queued (invariant 40, bounded memory)."""
        if len(data) > _ON_LOOP_BYTES_MAX and len(data) > self._free_bytes[self._thread_for(data)]:
            raise ServiceError(Reason.THROTTLED, "too many large requests are waiting: try again")
        return await (self._on_thread if slow else self.run)(convert, data)

    async def run[Result](self, convert: Callable[[bytes], Result], data: bytes) -> Result:
        """Convert a message, regardless of the length of the queue."""
        if len(data) <= _ON_LOOP_BYTES_MAX:
            return convert(data)
        return await self._on_thread(convert, data)

    def _thread_for(self, data: bytes) -> SerialThread:
        return self._threads[bisect_left(self._bounds, len(data))]

    async def _on_thread[Result](self, convert: Callable[[bytes], Result], data: bytes) -> Result:
        thread = self._thread_for(data)
        self._free_bytes[thread] -= len(data)
        try:
            return await thread.run(partial(convert, data))
        finally:
            self._free_bytes[thread] += len(data)

    def close(self) -> None:
        """Stop the threads."""
        for thread in self._threads:
            thread.close()
