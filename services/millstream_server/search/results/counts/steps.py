"""Divides long work into steps, between which the caller lets its event loop run."""

from collections import deque
from collections.abc import Generator, Iterable, Iterator
from typing import Any

#: Yields after each step, and then returns a result.
type Steps[T] = Generator[None, None, T]

_STEP_BYTES = 64 * 1024
# A group takes about as long as this many bytes of its partial statistics.
_GROUP_BYTES = 200
#: A step has this many items if each takes about a microsecond.
ITEMS_PER_STEP = 2000


class Pace:
    """Measures the work of the current step."""

    def __init__(self) -> None:
        self._bytes = 0

    def ends_step(self, partial_bytes: int = 0) -> bool:
        """Note the work for one group, and return True if the step is complete."""
        steps, self._bytes = divmod(self._bytes + _GROUP_BYTES + partial_bytes, _STEP_BYTES)
        return steps > 0


def in_portions[T](items: Iterable[T]) -> Iterator[list[T]]:
    """Yield a copy of some items, in lists that each take one step."""
    copy = list(items)
    for start in range(0, len(copy), ITEMS_PER_STEP):
        yield copy[start : start + ITEMS_PER_STEP]


def sorted_in_steps[Sorted: tuple[Any, ...]](items: list[Sorted]) -> Steps[list[Sorted]]:
    """Sort tuples."""
    if len(items) <= ITEMS_PER_STEP:
        return sorted(items)
    runs: deque[list[Sorted]] = deque()
    for portion in in_portions(items):
        runs.append(sorted(portion))
        yield
    while len(runs) > 1:
        # Sorting two sorted runs only merges them.
        runs.append(sorted(runs.popleft() + runs.popleft()))
        yield
    return runs[0]
