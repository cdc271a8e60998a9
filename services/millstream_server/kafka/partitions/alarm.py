"""A deadline that is cheap to set and to clear.

The fetches of a busy consumer complete long before their deadlines, so a timer per fetch would
almost always be cancelled. Instead, each connection keeps one timer running, which checks the
current deadline when it fires.
"""

import asyncio
from collections.abc import Callable


class Alarm:
    """Calls one callback at its deadline. Times are seconds on the event loop's clock."""

    __slots__ = ("_call_later", "_deadline_s", "_time", "_timer", "_timer_s", "callback")

    def __init__(
        self,
        time: Callable[[], float],
        call_later: Callable[[float, Callable[[], None]], asyncio.TimerHandle],
    ) -> None:
        self._time = time
        self._call_later = call_later
        #: Set this to None to clear the alarm.
        self.callback: Callable[[], None] | None = None
        self._deadline_s = self._timer_s = 0.0
        self._timer: asyncio.TimerHandle | None = None

    def set(self, deadline_s: float, callback: Callable[[], None]) -> None:
        """Replace the deadline and the callback."""
        self._deadline_s = deadline_s
        self.callback = callback
        if self._timer is not None:
            if self._timer_s <= deadline_s:
                return
            self._timer.cancel()
        self._timer_s = deadline_s
        self._timer = self._call_later(max(0.0, deadline_s - self._time()), self._fire)

    def _fire(self) -> None:
        self._timer = None
        if (callback := self.callback) is None:
            return
        if self._deadline_s > self._timer_s:
            self.set(self._deadline_s, callback)
        else:
            self.callback = None
            callback()
