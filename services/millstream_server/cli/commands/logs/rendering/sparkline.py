"""Draws a series of numbers as one row of bars."""

from collections.abc import Sequence
from math import ceil

_BARS = "·▁▂▃▄▅▆▇█"


def sparkline(numbers: Sequence[int], width_max: int) -> str:
    """Return a bar for each number, or for the average of neighbours if there are too many."""
    step = ceil(len(numbers) / width_max)
    parts = [numbers[max(0, end - step) : end] for end in range(len(numbers), 0, -step)]
    rates = [sum(part) / len(part) for part in reversed(parts)]
    highest = max(rates) or 1
    return "".join(_BARS[ceil(rate / highest * (len(_BARS) - 1))] for rate in rates)
