"""Tracks the high watermarks and log start offsets that a peer has not received yet.

These offsets are normally sent with records. If no records follow, they are sent on their own after
a short delay, for all partitions at once (``watermark_push_ms``).
"""

import asyncio
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class PendingProgress(Generic[T]):
    """The partitions whose offsets have changed since they were last sent to one peer. All methods
    run on the event loop."""

    __slots__ = ("_call_later", "_stale", "_timer", "_wake", "due")

    def __init__(
        self,
        call_later: Callable[[float, Callable[[], None]], asyncio.TimerHandle],
        wake: Callable[[], None],
    ) -> None:
        """``wake`` is called when it is time to ``take``."""
        self._call_later = call_later
        self._wake = wake
        self._stale: dict[T, None] = {}
        self._timer: asyncio.TimerHandle | None = None
        # True from ``wake`` until ``take``.
        self.due = False

    def note(self, one: T, delay_s: float) -> None:
        """Schedule a partition's offsets to be sent within ``delay_s``."""
        self._stale[one] = None
        if self._timer is None and not self.due:
            self._timer = self._call_later(delay_s, self._elapsed)

    def sent(self, one: T) -> None:
        """Remove a partition whose offsets were sent with records, or are no longer needed."""
        self._stale.pop(one, None)
        if not self._stale:
            self.close()

    def take(self) -> list[T]:
        """Remove and return the partitions whose offsets must be sent now."""
        self.due = False
        taken, self._stale = list(self._stale), {}
        return taken

    def close(self) -> None:
        """Stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _elapsed(self) -> None:
        self._timer = None
        self.due = True
        self._wake()
