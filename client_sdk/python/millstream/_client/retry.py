"""Retry rules: exponential backoff with jitter, and whether to retry a failed call.

This module does no I/O. It receives the time and random values as arguments.
"""

from typing import Protocol

from millstream._errors import (
    MillstreamError,
    PermissionDeniedError,
    TimedOutError,
    UnknownPartitionError,
    UnknownTopicError,
    UnstableOffsetCommitError,
)
from millstream.shared.backoff import Backoff, RandomSource

_DOUBLINGS_MAX = 30
# These retriable errors are final for a unary call. Streams retry the first two, because their
# metadata may be out of date. A consumer retries the last one itself, and reports a long wait.
_ANSWERS = (UnknownTopicError, UnknownPartitionError, UnstableOffsetCommitError)


# The longest pause between attempts to reach a server. It is short, because a restarted server does
# not announce that it is ready, and an attempt costs only a refused connection.
PAUSE_MS_MAX = 250


#: The pause before a long-running client retries a denied request. Each denial is audited.
DENIAL_PAUSE_MS = 2_000


def is_denial(error: BaseException | None) -> bool:
    """True for a missing permission, and for credentials that the client cannot replace."""
    return isinstance(error, PermissionDeniedError) and not error.retriable


def pause_ms(base_ms: int, attempts: int) -> int:
    """Return the pause after these failures, for a state machine that counts its own attempts.
    Unlike a ``Backoff``, it has neither state nor jitter."""
    return max(base_ms, min(PAUSE_MS_MAX, base_ms << min(attempts, _DOUBLINGS_MAX)))


class Random(RandomSource, Protocol):
    """A random generator, such as ``random.Random``."""

    def uniform(self, low: float, high: float) -> float:
        """Return a random number between the two bounds."""


def client_backoff(first_ms: int, ms_max: int, random: Random) -> Backoff:
    """Return delays that double from ``first_ms`` to ``ms_max``, each spread by ±20 %."""
    return Backoff(first_ms, ms_max, random, jitter=(0.8, 1.2))


def _hides(last: MillstreamError, earlier: MillstreamError) -> bool:
    """True if ``last`` says less than ``earlier``. The last attempt of a call may have had only a
    millisecond, so its timeout does not explain why the call failed."""
    return isinstance(last, TimedOutError) and not last.details and last.message != earlier.message


class Attempts:
    """The attempts of one call, up to its deadline and its number of retries."""

    def __init__(self, *, deadline_ms: int, retries: int, backoff: Backoff) -> None:
        self.deadline_ms = deadline_ms
        self._retries = retries
        self._backoff = backoff
        self._indeterminate = False
        self._last_error: MillstreamError | None = None

    def timeout_ms(self, now_ms: int, request_timeout_ms: int) -> int:
        """Return the timeout of the next attempt.

        If the deadline has passed, this raises the error of the last attempt, or TimedOutError if
        there was no attempt.
        """
        left = self.deadline_ms - now_ms
        if left <= 0:
            error = self._last_error or TimedOutError("the call timed out")
            error.indeterminate = self._indeterminate
            raise error
        return min(left, request_timeout_ms)

    def delay_ms(self, error: MillstreamError, now_ms: int, *, idempotent: bool) -> int:
        """Return the delay before the next attempt, or raise ``error`` if there must be no retry.

        ``idempotent`` calls are retried even if the failed attempt may have taken effect.
        """
        earlier = self._last_error
        if earlier is not None and now_ms >= self.deadline_ms and _hides(error, earlier):
            error = TimedOutError(
                f"{error.message}; the attempt before failed with {earlier}",
                indeterminate=error.indeterminate,
                details=earlier.details,
            )
        self._last_error = error
        self._indeterminate = self._indeterminate or error.indeterminate
        delay = max(self._backoff.next_whole_ms(), error.retry_after_ms)
        out_of_time = now_ms + delay >= self.deadline_ms
        spent = out_of_time or self._backoff.failures > self._retries
        if spent or not error.retriable or isinstance(error, _ANSWERS):
            error.indeterminate = self._indeterminate
            raise error
        if error.indeterminate and not idempotent:
            raise error
        return delay
