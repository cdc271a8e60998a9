"""Lets the calls of a consumer wait for its next event."""

import asyncio


class Waiters:
    """The futures of waiting calls. A call may be woken early, so it must check its condition.

    All calls share one timer. It is not cancelled when an event arrives, so a consumer that
    receives records does not create a timer for every poll.
    """

    def __init__(self) -> None:
        self._futures: list[asyncio.Future[None]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at_s = 0.0

    def add(self, timeout_ms: int | None) -> "asyncio.Future[None]":
        """Return a future that completes at the next ``wake``, or within ``timeout_ms``."""
        loop = asyncio.get_running_loop()
        if timeout_ms is not None:
            at_s = loop.time() + timeout_ms / 1000
            if self._timer is None or at_s < self._timer_at_s:
                self._cancel_timer()
                self._timer, self._timer_at_s = loop.call_at(at_s, self._expire), at_s
        if self._futures:  # Drop the futures of cancelled calls.
            self._futures = [future for future in self._futures if not future.done()]
        made: asyncio.Future[None] = loop.create_future()
        self._futures.append(made)
        return made

    def wake(self) -> None:
        """Wake all waiting calls."""
        for future in self._futures:
            if not future.done():
                future.set_result(None)
        self._futures.clear()

    def close(self) -> None:
        """Wake all waiting calls, and cancel the timer."""
        self._cancel_timer()
        self.wake()

    def _expire(self) -> None:
        self._timer = None
        self.wake()

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
