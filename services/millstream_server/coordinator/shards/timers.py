"""Timers with keys, kept in a heap of due times. The owner passes in the time."""

from collections.abc import Hashable, Iterator
from heapq import heapify, heappop, heappush
from itertools import count

# A timer that was moved or cancelled stays in the heap until its old due time, or until there are
# too many of them.
_STALE_SHARE_MAX = 4
_HEAP_SIZE_KEPT = 64


class Timers[K: Hashable]:
    """The timers of one owner. They do not fire on their own: ``take_due`` returns those that are
    due."""

    def __init__(self) -> None:
        self._due_ms: dict[K, int] = {}
        self._heap: list[tuple[int, int, K]] = []
        # Sorts timers with the same due time by when they were set, so that keys are never
        # compared.
        self._order = count()

    def __len__(self) -> int:
        return len(self._due_ms)

    def set(self, key: K, due_ms: int) -> None:
        """Start the timer of a key, or move it."""
        if self._due_ms.get(key) == due_ms:
            return
        self._due_ms[key] = due_ms
        heappush(self._heap, (due_ms, next(self._order), key))
        if len(self._heap) > max(_HEAP_SIZE_KEPT, _STALE_SHARE_MAX * len(self._due_ms)):
            self._heap = [entry for entry in self._heap if self._is_live(entry)]
            heapify(self._heap)

    def cancel(self, key: K) -> None:
        """Cancel the timer of a key, if there is one."""
        self._due_ms.pop(key, None)

    def due_ms(self, key: K) -> int | None:
        """When the timer of a key is due; None if it is not set."""
        return self._due_ms.get(key)

    def next_due_ms(self) -> int | None:
        """When the next timer is due; None if there are no timers."""
        while self._heap and not self._is_live(self._heap[0]):
            heappop(self._heap)
        return self._heap[0][0] if self._heap else None

    def take_due(self, now_ms: int) -> Iterator[tuple[K, int]]:
        """Remove the timers that are due and yield them with their due times, earliest first."""
        while (due_ms := self.next_due_ms()) is not None and due_ms <= now_ms:
            key = heappop(self._heap)[2]
            del self._due_ms[key]
            yield key, due_ms

    def _is_live(self, entry: tuple[int, int, K]) -> bool:
        return self._due_ms.get(entry[2]) == entry[0]
