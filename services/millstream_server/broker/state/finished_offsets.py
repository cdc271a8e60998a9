"""How far the queues of a protected topic have finished a partition, as far as its leader knows."""

from collections.abc import Iterable


class FinishedOffsets:
    """The coordinators' reports are kept only in memory. A report counts only in the leader epoch
    in which it arrived, because a truncation gives offsets to other records. Without a report, a
    queue has finished nothing."""

    def __init__(self) -> None:
        self._leader_epoch = -1
        self._by_group: dict[str, int] = {}

    def note(self, leader_epoch: int, group_id: str, offset: int) -> None:
        """Store a report. The offset is lower than before if the queue was reset."""
        if leader_epoch != self._leader_epoch:
            self._leader_epoch = leader_epoch
            self._by_group = {}
        self._by_group[group_id] = offset

    def limit(self, offset: int, leader_epoch: int, group_ids: Iterable[str]) -> int:
        """Lower an offset to the oldest record that one of these queues may not have finished."""
        reports = self._by_group if leader_epoch == self._leader_epoch else {}
        return min([offset, *(reports.get(group_id, 0) for group_id in group_ids)])
