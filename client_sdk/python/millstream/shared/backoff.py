"""Exponential backoff: the delay before a retry doubles with each failure. This module is pure.

A task that retries in a loop sleeps for ``next_s()`` after each failure. Work that a scheduler
polls records its failure with ``fail``, and is skipped until ``retry_at_ms``. Both call ``reset``
after a success.
"""

from typing import Protocol

# Without a limit of its own, a delay grows to this multiple of the first delay.
_DEFAULT_GROWTH = 64
# Every limit is reached sooner, so the exponent need not grow with a long outage.
_DOUBLINGS_MAX = 32


class RandomSource(Protocol):
    """A random generator, such as ``random.Random``."""

    def random(self) -> float:
        """Return a number from 0 to 1."""


class Backoff:
    """The consecutive failures of one kind of work. With ``random``, each delay is multiplied by a
    factor within ``jitter``, so that callers that failed together do not retry together."""

    __slots__ = ("_first_ms", "_jitter", "_ms_max", "_random", "failures", "reason", "retry_at_ms")

    def __init__(
        self,
        first_ms: int,
        ms_max: int | None = None,
        random: RandomSource | None = None,
        *,
        jitter: tuple[float, float] = (0.5, 1.0),
    ) -> None:
        self._first_ms = first_ms
        self._ms_max = _DEFAULT_GROWTH * first_ms if ms_max is None else max(first_ms, ms_max)
        self._random = random
        self._jitter = jitter
        self.failures = 0
        #: The arguments and the result of the last call of ``fail``.
        self.reason = ""
        self.retry_at_ms = 0

    @property
    def is_at_limit(self) -> bool:
        """True if the next delay is the longest."""
        return self._full_delay_ms() == self._ms_max

    def _full_delay_ms(self) -> int:
        return min(self._first_ms << min(self.failures, _DOUBLINGS_MAX), self._ms_max)

    def next_ms(self) -> float:
        """Count a failure, and return the delay before the retry."""
        delay_ms = self._full_delay_ms()
        self.failures += 1
        if self._random is None:
            return delay_ms
        low, high = self._jitter
        return delay_ms * (low + (high - low) * self._random.random())

    def next_whole_ms(self) -> int:
        """Like ``next_ms``, rounded down."""
        return int(self.next_ms())

    def next_s(self) -> float:
        """Like ``next_ms``, in seconds."""
        return self.next_ms() / 1000

    def fail(self, reason: str, now_ms: int) -> None:
        """Count a failure, and schedule the retry on the monotonic clock."""
        self.reason = reason
        self.retry_at_ms = now_ms + self.next_whole_ms()

    def reset(self) -> None:
        """Forget the failures."""
        self.failures = 0
        self.reason = ""
        self.retry_at_ms = 0
