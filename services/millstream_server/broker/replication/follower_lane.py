"""The follower's state for one lane, which is one of the two streams of a replication session."""

from collections.abc import Callable


class FollowerLane:
    """Tracks the credit to return to the leader, and wakes the lane's stream. It is used only on
    the event loop."""

    def __init__(self, credit_bytes: int, *, bulk: bool = False) -> None:
        # The number of bytes that the leader may have in flight.
        self.credit_bytes = credit_bytes
        # True if the lane carries large amounts of data that are not urgent (see ``BulkWrites``).
        self.bulk = bulk
        # Called when the lane may have a message to send. The lane's stream replaces it.
        self.wake: Callable[[], None] = lambda: None
        self._credit_due = 0

    def give_back(self, size: int) -> None:
        """Return ``size`` bytes of credit to the leader. The credit is sent with the next message,
        or by itself once enough has accumulated. After the session has ended, it is dropped."""
        if not size:
            return
        self._credit_due += size
        if self._credit_due >= self.credit_bytes // 8:
            self.wake()

    def take_credit(self) -> int:
        """Return the credit to send with the next message, and reset it."""
        due = self._credit_due
        self._credit_due = 0
        return due
