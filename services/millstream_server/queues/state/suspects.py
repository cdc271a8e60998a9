"""Decides how many suspects a member may hold at the same time.

A record that kills its worker also fails the other records that the worker holds. The records whose
locks keep expiring are therefore *suspects*. A member begins with one at a time, and its window
grows with each suspect that it survives, as in TCP's slow start. A suspect's last delivery is never
shared with another suspect, so only the record that kills its workers becomes a dead letter.
"""

from collections.abc import Iterable, Sequence

from millstream_server.queues.state.partition import SharePartition

# Each suspect that a member survives adds this many to its window.
_GROWTH = 3


class SuspectQuota:
    """The suspects that one response may still add to those of a member."""

    def __init__(self, window: int, held: Sequence[int], delivery_count_limit: int) -> None:
        """``held`` has the delivery count of each suspect that the member holds."""
        self._limit = delivery_count_limit
        self._holds_any = bool(held)
        self._left = 0 if max(held, default=0) >= self._limit else window - len(held)

    def claim(self, delivery_count: int) -> bool:
        """Count a suspect for this delivery, or return False if the member must not get it."""
        is_last = delivery_count >= self._limit
        if self._left <= 0 or (is_last and self._holds_any):
            return False
        self._holds_any = True
        self._left = 0 if is_last else self._left - 1
        return True


class SuspectWindows:
    """The windows of a queue's members. They are not stored, and begin again after a failover."""

    def __init__(self) -> None:
        self._sizes: dict[str, int] = {}

    def note_survived(self, member_id: str, count: int) -> None:
        """Note that a member has reported the outcomes of suspects."""
        if count:
            self._sizes[member_id] = self._sizes.get(member_id, 1) + _GROWTH * count

    def note_lost(self, member_id: str) -> None:
        """Note that a member has lost a worker process, which a record may have killed."""
        self._sizes.pop(member_id, None)

    def quota(
        self, member_id: str, partitions: Iterable[SharePartition], delivery_count_limit: int
    ) -> SuspectQuota:
        """Return a member's quota, given all partitions of the queue."""
        affected = [state for state in partitions if state.suspects]
        if not affected:  # Past successes say nothing about future suspects.
            self._sizes.clear()
        held = [count for state in affected for count in state.suspects_of(member_id)]
        return SuspectQuota(self._sizes.get(member_id, 1), held, delivery_count_limit)
