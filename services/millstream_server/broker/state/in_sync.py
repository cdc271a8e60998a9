"""The ISR and the high watermark (invariants 8, 10 and 12, and KIP-497).

A leader asks the controller to change the ISR, and must stay safe while the request is in flight.
So a joining replica counts for the high watermark as soon as it is proposed, and a leaving replica
counts until the change appears in the leader's own image.
"""

from collections.abc import Iterable, Mapping

_NO_REPLICAS: frozenset[int] = frozenset()
_ABOVE_ALL = 1 << 64


class InSyncSet:
    """The committed ISR of one partition, and the pending proposals to change it."""

    __slots__ = (
        "_joiners",
        "_proposed",
        "committed",
        "enough",
        "in_doubt",
        "maximal",
        "min_size",
        "partition_epoch",
    )

    def __init__(self) -> None:
        self.committed = _NO_REPLICAS
        # The maximal ISR, for which the high watermark must wait: the replicas that are committed,
        # proposed, or about to be proposed.
        self.maximal = _NO_REPLICAS
        self.min_size = 1
        # True if the committed ISR has at least ``min.insync.replicas`` members.
        self.enough = False
        self.partition_epoch = -1
        # The members of all proposals for the current partition epoch. The controller accepts at
        # most one of these proposals, and none for an older epoch.
        self._proposed = _NO_REPLICAS
        # True if the outcome of a proposal is unknown. Only the image will show it.
        self.in_doubt = False
        self._joiners = _NO_REPLICAS

    @property
    def proposed(self) -> bool:
        """True while a proposal is pending, or is accepted but not in the image yet."""
        return bool(self._proposed)

    def propose(self, members: Iterable[int]) -> int:
        """Record a proposal for the current partition epoch, and return that epoch."""
        self._proposed |= frozenset(members)
        self._recompute()
        return self.partition_epoch

    def withdraw(self, partition_epoch: int) -> None:
        """Forget a proposal that was definitely rejected. Nothing is forgotten while another
        proposal for the same epoch is in doubt, because its success may have caused the rejection.
        """
        if partition_epoch == self.partition_epoch and not self.in_doubt:
            self._proposed = _NO_REPLICAS
            self._recompute()

    def mark_in_doubt(self, partition_epoch: int) -> None:
        """Record that a proposal's outcome is unknown. It counts until the image has a newer
        partition epoch."""
        if partition_epoch == self.partition_epoch and self._proposed:
            self.in_doubt = True

    def set_joiners(self, node_ids: frozenset[int]) -> None:
        """Make the high watermark wait for followers that are about to be proposed, as Kafka does.
        Otherwise it would stay ahead of them whenever the other members are faster."""
        if node_ids != self._joiners:
            self._joiners = node_ids
            self._recompute()

    def committed_change(self, members: Iterable[int], partition_epoch: int, min_size: int) -> bool:
        """Apply the ISR from the image. Return False if the image has an older partition epoch."""
        if partition_epoch < self.partition_epoch:
            return False
        if partition_epoch > self.partition_epoch:
            # A proposal for an older epoch either caused this change or can never be accepted.
            self._proposed = _NO_REPLICAS
            self.in_doubt = False
        self.committed = frozenset(members)
        self.partition_epoch = partition_epoch
        self.min_size = min_size
        self.enough = len(self.committed) >= min_size
        self._recompute()
        return True

    def _recompute(self) -> None:
        self.maximal = self.committed | self._proposed | self._joiners


def high_watermark(current: int, ends: Mapping[int, int], in_sync: InSyncSet) -> int:
    """Return the new high watermark for the members' end offsets. It is never below ``current``.

    In fsync mode, ``ends`` are the *synced* end offsets. The high watermark does not advance while
    the end offset of a member is unknown.
    """
    if not in_sync.enough or not in_sync.maximal:
        return current
    lowest = _ABOVE_ALL
    for member in in_sync.maximal:
        end = ends.get(member, -1)
        if end <= current:
            return current
        if end < lowest:
            lowest = end
    return lowest


def may_join(end_offset: int, high_watermark: int, epoch_start: int) -> bool:
    """Return True if a follower with this effective end offset may be proposed for the ISR
    (invariant 12, joining the ISR)."""
    return end_offset >= high_watermark and end_offset >= epoch_start
