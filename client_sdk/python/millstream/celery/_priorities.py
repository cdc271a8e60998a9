"""Maps the priorities of tasks to steps, as Kombu's Redis transport does. Zero is the most urgent.

Each step of a queue is a topic, and the coordinator serves the more urgent topics first.
"""

from bisect import bisect
from collections.abc import Sequence
from typing import Any

from millstream._errors import InvalidConfigError

DEFAULT_STEPS = (0, 3, 6, 9)
_PRIORITY_MAX = 9


def check_steps(given: object) -> tuple[int, ...]:
    """Return the steps that a task can reach, in ascending order. Raises InvalidConfigError.

    They always include 0, whose topic has the tasks of senders without priorities.
    """
    if not isinstance(given, list | tuple | range) or not all(
        type(step) is int and step >= 0 for step in given
    ):
        raise InvalidConfigError(
            f"priority_steps must be a list of whole numbers from 0 to {_PRIORITY_MAX}, "
            f"not {given!r}"
        )
    return tuple(sorted({0, *(step for step in given if step <= _PRIORITY_MAX)}))


def step_of(priority: Any, steps: Sequence[int]) -> int:
    """Return the highest step that does not exceed a priority. An invalid priority counts as 0."""
    try:
        number = max(0, int(priority))
    except TypeError, ValueError:
        return 0
    return steps[bisect(steps, number) - 1]
