"""Decides how long a request may wait for the requests of other senders. This module does no I/O.

A sender that pauses between its requests hardly notices a delay of a part of that pause. A sender
without pauses would lose throughput, so it never waits. A request may therefore wait for a quarter
of the time for which its connection has been idle.

A busy sender can look idle, if it takes turns among the connections of a pool or a proxy. Its waits
would then lengthen its idle times, and so its next waits. But no other request joins such a wait,
so after a wait in vain the next requests do not wait. This also spares the only sender of a node.
"""

import math

from msgspec import Struct

# The part of its connection's idle time, and of its own timeout, for which a request may wait.
_PART = 0.25
# A shorter wait would rarely save as much as its timer costs.
_WAIT_S_MIN = 0.002
# A larger request has little to gain, because its own lines cost far more than a sync.
_REQUEST_BYTES_MAX = 64 * 1024
# This many requests need less than one time budget of the event loop, and more would save little.
_REQUESTS_MAX = 32
_SKIPPED_AFTER_VAIN_WAIT = 8


class Sender(Struct, gc=False):
    """The requests of one connection."""

    #: The requests that have not ended, and those of them that have not begun.
    open_count: int = 0
    waiting_count: int = 0
    #: When the last request ended. A new connection has not been idle.
    ended_s: float = math.inf


class WaitRules:
    """The state of the current wait, which ends for all its requests at once."""

    def __init__(self, wait_s_max: float) -> None:
        #: The earliest time at which a waiting request must begin.
        self.due_s = math.inf
        self._wait_s_max = wait_s_max
        self._count = 0
        self._skips_left = 0

    def joins(self, sender: Sender, size_bytes: int, timeout_s: float | None, now_s: float) -> bool:
        """Return True if a new request joins the wait. It may then have moved ``due_s``."""
        if sender.waiting_count:  # It must not overtake its predecessor, and must not wait either.
            wait_s = 0.0
        else:
            wait_s = self._wait_s(sender, size_bytes, timeout_s, now_s)
            if wait_s < _WAIT_S_MIN:
                return False
            if self._skips_left:
                self._skips_left -= 1
                return False
        self._count += 1
        self.due_s = min(self.due_s, now_s + wait_s if self._count < _REQUESTS_MAX else now_s)
        return True

    def end_wait(self) -> None:
        """Note that all waiting requests begin."""
        if self._count == 1:
            self._skips_left = _SKIPPED_AFTER_VAIN_WAIT
        self._count = 0
        self.due_s = math.inf

    def turn_off(self) -> None:
        """Let no further request wait."""
        self._wait_s_max = 0.0

    def _wait_s(
        self, sender: Sender, size_bytes: int, timeout_s: float | None, now_s: float
    ) -> float:
        if sender.open_count or size_bytes > _REQUEST_BYTES_MAX:
            return 0.0
        idle_s = now_s - sender.ended_s
        patience_s = idle_s if timeout_s is None else min(idle_s, timeout_s)
        return min(self._wait_s_max, _PART * patience_s)
