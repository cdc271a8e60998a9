"""Exponential backoff between retries, with a limit and jitter."""

import random


class Backoff:
    """The backoff doubles with each call of ``next_ms``, up to the limit, until ``reset``."""

    def __init__(self, ms_min: int, ms_max: int, random: random.Random) -> None:
        self._ms_min, self._ms_max = ms_min, ms_max
        self._random = random
        self._ms = ms_min

    def next_ms(self) -> float:
        """Milliseconds to wait before the next attempt: between half and all of the current
        pause."""
        pause = self._ms
        self._ms = min(self._ms * 2, self._ms_max)
        return pause * (0.5 + self._random.random() / 2)

    def reset(self) -> None:
        """An attempt succeeded: start again with the shortest pause."""
        self._ms = self._ms_min
