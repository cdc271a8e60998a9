"""One limit for the memory of all caches of a worker process. No I/O, and for one thread.

Any cache may use the whole budget while the others do not need it. When the budget is full, the
cache with the most bytes for its *weight* loses its oldest entry. Each cache is thus guaranteed a
share, so a long scan, which fills the cache of columns, cannot evict all summaries.
"""

from collections import OrderedDict
from collections.abc import Callable, Hashable
from typing import Protocol
from weakref import WeakKeyDictionary


class BudgetedCache(Protocol):
    """A cache that shares a budget."""

    #: An estimate of the memory.
    size_bytes: int

    def evict(self) -> None:
        """Drop the least useful content. The cache is not empty."""


class CacheBudget:
    """Limits the total size of some caches."""

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self._weights: WeakKeyDictionary[BudgetedCache, int] = WeakKeyDictionary()

    @property
    def size_bytes(self) -> int:
        """The total size of the caches."""
        return sum(cache.size_bytes for cache in self._weights)

    def add(self, cache: BudgetedCache, weight: int) -> None:
        """Count a cache for as long as it exists."""
        self._weights[cache] = weight

    def enforce(self) -> None:
        """Evict entries until the caches are within the limit."""
        while self.size_bytes > self.bytes_max:
            max(self._weights, key=lambda cache: cache.size_bytes / self._weights[cache]).evict()


#: The budget of this process. Workers that rarely read anything twice lower it.
PROCESS_BUDGET = CacheBudget(80 << 20)


class LruCache[T]:
    """The most recently used values."""

    def __init__(self, weight: int = 1, budget: CacheBudget = PROCESS_BUDGET) -> None:
        self._budget = budget
        self._entries: OrderedDict[Hashable, tuple[T, int]] = OrderedDict()
        self.size_bytes = 0
        budget.add(self, weight)

    def get(self, key: Hashable, load: Callable[[], tuple[T, int]]) -> T:
        """Return a value. ``load`` returns a missing value and its size."""
        if key in self._entries:
            self._entries.move_to_end(key)
            value, _ = self._entries[key]
            return value
        value, size_bytes = load()
        self.put(key, value, size_bytes)
        return value

    def find(self, key: Hashable) -> T | None:
        """Return a value, or None if it is missing."""
        if key not in self._entries:
            return None
        self._entries.move_to_end(key)
        value, _ = self._entries[key]
        return value

    def put(self, key: Hashable, value: T, size_bytes: int) -> None:
        """Add a value, unless the key has one."""
        if key not in self._entries:
            self._entries[key] = (value, size_bytes)
            self.size_bytes += size_bytes
            self._budget.enforce()

    def evict(self) -> None:
        """Drop the least recently used value."""
        _, (_, size_bytes) = self._entries.popitem(last=False)
        self.size_bytes -= size_bytes
