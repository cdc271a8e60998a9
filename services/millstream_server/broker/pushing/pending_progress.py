"""Tracks the high watermarks and log start offsets that a peer has not received yet.

These offsets are normally sent with records. If no records follow, they are sent on their own after
one or two delays, for all partitions at once.
"""

import asyncio
from collections.abc import Callable

from millstream_server.broker.pushing.push_queue import PushedPartition


class PendingProgress[P: PushedPartition]:
    """The partitions whose offsets have changed since they were last sent to one peer. All methods
    run on the event loop."""

    __slots__ = ("_call_later", "_delay_s", "_stale", "_timer", "_wake", "due")

    def __init__(
        self,
        call_later: Callable[[float, Callable[[], None]], asyncio.TimerHandle],
        delay_ms: int,
        wake: Callable[[], None],
    ) -> None:
        """``wake`` is called when it is time to ``take``."""
        self._call_later = call_later
        self._delay_s = delay_ms / 1000
        self._wake = wake
        # The high watermark and log start offset that the peer had when a partition was noted.
        self._stale: dict[P, tuple[int, int]] = {}
        self._timer: asyncio.TimerHandle | None = None
        # The partitions for the next ``take``.
        self.due: dict[P, None] = {}

    def note(self, cursor: P) -> None:
        """Schedule a partition's offsets to be sent, unless records carry them first."""
        if cursor not in self._stale:
            self._stale[cursor] = (cursor.sent_watermark, cursor.sent_start)
            if self._timer is None:
                self._timer = self._call_later(self._delay_s, self._elapsed)

    def take(self) -> list[P]:
        """Remove and return the partitions whose offsets must be sent now."""
        due = self.due
        self.due = {}
        return [cursor for cursor in due if not cursor.closed and cursor.progress_unknown]

    def close(self) -> None:
        """Stop the timer, and release the partitions."""
        self._stale = {}
        self.due = {}
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _elapsed(self) -> None:
        self._timer = None
        stale = self._stale
        self._stale = {}
        for cursor, sent in stale.items():
            if cursor.closed or not cursor.progress_unknown:
                continue
            if sent == (cursor.sent_watermark, cursor.sent_start):
                self.due[cursor] = None
            else:  # Records have carried newer offsets, and the next records probably will too.
                self.note(cursor)
        if self.due:
            self._wake()
