"""A queue that divides the workers' time among the owners of its tasks. No I/O.

The owner that has recently used the least time goes first, as in the decay-usage schedulers of
Unix. Taking turns would not be fair: a search with 60 tasks of 2 ms would wait for 60 tasks of a
long search, each of 100 ms.
"""

from collections import deque
from collections.abc import Hashable

# Usage counts half after this much further work. A new owner has precedence for about as long.
_HALF_LIFE_S = 1.0
# Less usage is forgotten, so even a constant stream of new owners cannot starve an old one.
_NEGLIGIBLE_S = 0.0001


class FairQueue[T]:
    """The tasks of one owner keep their order."""

    def __init__(self) -> None:
        self._tasks: dict[Hashable, deque[T]] = {}
        self._usage_s: dict[Hashable, float] = {}

    def put(self, owner: Hashable, task: T) -> None:
        """Add a task."""
        self._tasks.setdefault(owner, deque()).append(task)

    def pop(self) -> T:
        """Remove and return the next task. The queue must not be empty."""
        owner = min(self._tasks, key=lambda each: self._usage_s.get(each, 0))
        tasks = self._tasks.pop(owner)
        if len(tasks) > 1:
            self._tasks[owner] = tasks
        return tasks.popleft()

    def charge(self, owner: Hashable, duration_s: float) -> None:
        """Record the time that a task has taken."""
        decay = 0.5 ** (duration_s / _HALF_LIFE_S)
        self._usage_s = {
            each: decay * usage_s
            for each, usage_s in self._usage_s.items()
            if usage_s > _NEGLIGIBLE_S
        }
        self._usage_s[owner] = self._usage_s.get(owner, 0) + duration_s
