"""Handles a voter that lost acknowledged entries: how the leader detects the loss, and the period
in which the voter is non-voting.

The voter neither votes nor stands for election until it has all entries again, because it could
elect a leader that lacks committed entries; ``disk_recovery`` explains why this is sufficient.
During this period it still acknowledges the entries that it stores.
"""

from millstream_raft.consensus import ConsensusStatus
from millstream_raft.directory_errors import REPLACE_DISK
from millstream_raft.interfaces import FailStop
from millstream_raft.membership.members import Membership
from millstream_raft.raft_messages import FIRST_ENTRY, AppendReply, RaftEnvelope
from millstream_raft.storage.vote import VoteFile


def shows_loss(envelope: RaftEnvelope, term: int, match_index: int) -> bool:
    """True if a voter has acknowledged ``match_index`` to this leader, but now rejects entries as
    if its log ended before that index. This proves that its disk lost synced entries: replies
    arrive in the order in which they were sent, and within a term a follower never removes entries
    that match the leader's log."""
    reply = envelope.message
    return (
        isinstance(reply, AppendReply)
        and reply.reset
        and envelope.sender_term == term
        and reply.next_index <= match_index
    )


def was_formatted_again(own: Membership, status: ConsensusStatus, peer_index: int) -> bool:
    """True if this node acts as an initial voter, but its folder cannot be trusted to be that
    voter's, because another node has the later membership ``peer_index``.

    This happens if ``format`` runs on an empty disk with outdated settings, and reaches no voter.
    An only voter writes the first change itself, so its log must have it. Any other initial voter
    may lag behind, but with an empty log it looks like a voter that lost its disk.
    """
    if own.index or not peer_index or status.node_id not in own.voters or status.non_voting_until:
        return False
    return len(own.voters) == 1 or status.last_index == FIRST_ENTRY.index


class NonVotingPeriod:
    """The period in which this node does not vote. It continues after a restart."""

    def __init__(self, node_id: int, votes: VoteFile, fail_stop: FailStop) -> None:
        self._node_id = node_id
        self._votes = votes
        self._fail_stop = fail_stop
        # A running node has its log in memory, so every notice refers to a loss before its start.
        # The leader sends a notice for each rejection, and the last may arrive after the period.
        self._is_loss_known = self.until > 0

    @property
    def until(self) -> int:
        """The index up to which the log must be committed before the node votes, or 0 if it may
        vote now."""
        return self._votes.non_voting_until

    def lasts(self, commit_index: int) -> bool:
        """True while the node must not vote. Ends the period once the log is committed far
        enough."""
        if self.until and commit_index >= self.until:
            self._votes.set_non_voting_until(0)
        return self.until > 0

    def begin_with_empty_log(self, index: int) -> None:
        """Begin the period of a running node that has been admitted, as if it had just started."""
        self._votes.set_non_voting_until(index)
        self._is_loss_known = True

    def begin(self, leader_id: int, leader_last_index: int, last_index: int) -> None:
        """Begin the period, because the leader found that this node lost entries. Unless the node
        was non-voting at its start, this stops the process, so that the operator learns that the
        disk lost data."""
        self._votes.set_non_voting_until(max(self.until, leader_last_index))
        if not self._is_loss_known:
            self._fail_stop(
                f"voter {self._node_id} lost entries that it had acknowledged to leader "
                f"{leader_id}: its log now ends at index {last_index}, but later entries had been "
                f"synced. After a restart it does not vote until it has all entries up to index "
                f"{leader_last_index}. Replace a disk that loses data: {REPLACE_DISK}"
            )
