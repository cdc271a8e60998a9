"""Delays the first election of a history until all voters have shown that they are blank.

After a power failure, two voters with empty folders may start a little earlier than the voter that
has the data. They would begin a second history, and accept writes that an operator must later merge
or discard. The wait is limited, so that a first installation tolerates a missing voter. It affects
no safety property.
"""

from collections.abc import Iterable


class FirstElectionWait:
    """The wait of one blank voter. Times are monotonic milliseconds."""

    def __init__(self, other_voter_ids: Iterable[int], wait_ms: int, now_ms: int) -> None:
        self._unheard = set(other_voter_ids)
        self._wait_ms = wait_ms
        self._until_ms = now_ms + wait_ms

    def note_message(self, sender: int, now_ms: int) -> None:
        """Begin the wait again when another voter appears, because the rest may start with it."""
        if sender in self._unheard:
            self._unheard.remove(sender)
            self._until_ms = now_ms + self._wait_ms

    def lasts(self, now_ms: int) -> bool:
        """Return True while the voter must not stand for election."""
        return bool(self._unheard) and now_ms < self._until_ms
