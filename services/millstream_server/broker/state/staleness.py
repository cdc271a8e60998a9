"""Decides whether a stale log is replaced, and whether it is kept (invariant 64, missed deletions).

A follower's log is stale if compaction has made it impossible to continue with the leader's
records. This module does no I/O.
"""

from msgspec import Struct

from millstream_metadata.image import PartitionState


class Staleness(Struct, frozen=True):
    """A follower's finding that its log is stale."""

    # The epoch of the leader with whose log it was compared.
    leader_epoch: int
    reason: str
    # True if the log may have committed records that the leader lacks.
    has_lost_records: bool

    def allows_replacing(self, state: PartitionState, node_id: int) -> bool:
        """Return True if that leader still leads, and the replica cannot be elected. A stale
        replica is in neither the ISR nor the ELR, so an image that lists it there is outdated."""
        is_same_leader = state.leader_id is not None and state.leader_epoch == self.leader_epoch
        return is_same_leader and node_id not in (*state.isr, *state.elr)

    def may_be_last_copy(self, state: PartitionState) -> bool:
        """Return True unless ``min.insync.replicas`` other replicas have the log's records."""
        return self.has_lost_records or len(state.isr) < state.min_isr
