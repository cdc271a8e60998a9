"""Limits how long a caller waits, independently of all other callers.

Many threads of a web process may need the same slow step, such as the first connection. Behind a
lock, each would wait out an outage in turn. Instead the step runs once, in a thread of its own, and
every caller waits for it only until its own deadline.
"""

from collections.abc import Callable, Hashable
from queue import Empty
from typing import Any, NamedTuple, cast

from millstream._client.clock import Real
from millstream._errors import MillstreamError, TimedOutError
from millstream._threads import BackgroundThread, SimpleQueue

# The SDK notices its own timeouts within a second, and its errors give the better reason.
_GRACE_S = 1.5


class Deadline(NamedTuple):
    """The time at which a caller stops waiting."""

    expires_at: float
    seconds: float
    # True if the caller has chosen a limit, which the SDK's own timeouts may exceed.
    is_chosen: bool

    @classmethod
    def chosen(cls, seconds: float) -> "Deadline":
        """Return the deadline for a caller's own timeout."""
        return cls(Real.monotonic() + seconds, seconds, is_chosen=True)

    @classmethod
    def after_timeout(cls, seconds: float) -> "Deadline":
        """Return a deadline just after an SDK client with this timeout would fail."""
        return cls(Real.monotonic() + seconds + _GRACE_S, seconds, is_chosen=False)

    def left(self) -> float:
        """Return the remaining seconds."""
        return max(0.0, self.expires_at - Real.monotonic())

    def error(self, *, indeterminate: bool = False) -> TimedOutError:
        """Return the error for a caller that has waited in vain."""
        text = f"the cluster did not respond within {self.seconds:g} s"
        return TimedOutError(text, indeterminate=indeterminate)


class Call[T]:
    """A function that runs in a thread of its own. It continues after its callers have left."""

    def __init__(self, function: Callable[[], T]) -> None:
        self._function = function
        self._value: T | None = None
        self._error: Exception | None = None
        self._finished: SimpleQueue[None] = SimpleQueue()

    def start(self, then: Callable[[], object] = lambda: None) -> None:
        """Run the function, and afterwards ``then``, even if the function fails."""

        def run() -> None:
            try:
                self._value = self._function()
            except Exception as error:  # noqa: BLE001 - raised by ``result``
                self._error = error
            then()
            self._finished.put(None)

        try:
            BackgroundThread(run, "celery-call").start()
        except RuntimeError:  # An exiting program cannot start threads, but may send tasks.
            run()

    def wait(self, deadline: Deadline) -> bool:
        """Return True as soon as the function has finished, or False at the deadline."""
        try:
            self._finished.get(timeout=deadline.left())
        except Empty:
            return False
        self._finished.put(None)  # for the next caller
        return True

    def result(self) -> T:
        """Return the value of the finished function, or raise its error."""
        if self._error is not None:
            raise self._error
        return cast("T", self._value)


class SharedCalls:
    """Runs at most one call for each key at a time. It is thread-safe."""

    def __init__(self) -> None:
        self._running: dict[Hashable, Call[Any]] = {}

    def start[T](
        self, key: Hashable, function: Callable[[], T], then: Callable[[], object] = lambda: None
    ) -> tuple[Call[T], bool]:
        """Return the call with this key, and True if it is new. A new call ends with ``then``."""
        new = Call(function)
        call = self._running.setdefault(key, new)

        def finish() -> None:
            del self._running[key]
            then()

        if call is new:
            call.start(finish)
        return call, call is new

    def run[T](self, key: Hashable, function: Callable[[], T], deadline: Deadline) -> T:
        """Return the result of the call with this key, or raise TimedOutError at the deadline.

        If the call of an earlier caller fails temporarily, this caller uses the rest of its time.
        """
        failure: MillstreamError = deadline.error()
        while True:
            call, is_new = self.start(key, function)
            if not call.wait(deadline):
                raise failure
            try:
                return call.result()
            except MillstreamError as error:
                if is_new or not error.retriable or deadline.left() <= 2 * _GRACE_S:
                    raise
                failure = error
