"""Runs one voter in steps: each takes the events that arrived, and returns the outcomes.

It uses neither threads nor the event loop, so that tests and the simulator can run each step
themselves. The outcomes of a step must take effect in the order of the list.
"""

from collections.abc import Sequence

from msgspec import Struct

from millstream_raft.adapter.core import RaftCore
from millstream_raft.consensus import (
    ConsensusError,
    ConsensusStatus,
    NotProposed,
    OutcomeUnknown,
    StateMachine,
    VoterStatus,
)
from millstream_raft.joining.disk_recovery import RecoveryPoint
from millstream_raft.membership.members import Membership
from millstream_raft.node.group_commit import Proposal, ProposalQueue, decode_batch, encode_batch
from millstream_raft.raft_messages import RaftEnvelope
from millstream_raft.storage.journal import Journal
from millstream_raft.storage.snapshot_file import SnapshotFile

#: Longest wait between two steps. Limits the delay if a wake-up is missed.
_WAIT_MS_MAX = 1_000


class MessageArrived(Struct, frozen=True):
    """A message from another voter."""

    sender: int
    envelope: RaftEnvelope


class PeerConnected(Struct, frozen=True):
    """Messages can be sent to a voter."""

    peer: int


class PeerDisconnected(Struct, frozen=True):
    """Messages can no longer be sent to a voter."""

    peer: int


class ResignRequest(Struct, frozen=True):
    """This node is stopping, so another voter should become the leader."""


class StepDownRequest(Struct, frozen=True):
    """Another voter should become the leader, while this node keeps running."""


class Admitted(Struct, frozen=True):
    """The other voters have admitted this node, which awaited that."""

    point: RecoveryPoint


Event = (
    MessageArrived | PeerConnected | PeerDisconnected | ResignRequest | StepDownRequest | Admitted
)


class OutgoingMessage(Struct, frozen=True):
    """A message to send to a voter. All state that the message relies on is already on disk."""

    peer: int
    envelope: RaftEnvelope


class Committed(Struct, frozen=True):
    """An entry was applied."""

    index: int
    entry: bytes
    result: bytes


class Restored(Struct, frozen=True):
    """A snapshot replaced the state."""

    index: int
    snapshot: bytes


class Answered(Struct, frozen=True):
    """The result of a proposal, or the error if there is none."""

    proposal: Proposal
    index: int
    result: bytes
    error: ConsensusError | None


class LeadershipSeen(Struct, frozen=True):
    """The leader, and whether this node leads and has applied all entries of earlier terms."""

    is_leader: bool
    leader_id: int | None
    term: int


class MembersSeen(Struct, frozen=True):
    """The newest membership in the log, and the newest that is known to be committed."""

    latest: Membership
    committed: Membership


Outcome = OutgoingMessage | Committed | Restored | Answered | LeadershipSeen | MembersSeen


class RaftReplica:
    """Connects the state machine to the ``RaftCore``, and collects the outcomes."""

    def __init__(self, state_machine: StateMachine) -> None:
        self._state_machine = state_machine
        self.outcomes: list[Outcome] = []

    def apply(self, index: int, content: bytes) -> list[bytes]:
        """Apply all proposals in one log entry."""
        results: list[bytes] = []
        for entry in decode_batch(content):
            result = self._state_machine.apply(index, entry)
            results.append(result)
            self.outcomes.append(Committed(index, entry, result))
        return results

    def dump(self) -> bytes:
        """The state."""
        return self._state_machine.dump()

    def restore(self, index: int, state: bytes) -> None:
        """Replace the state."""
        self._state_machine.restore(state)
        self.outcomes.append(Restored(index, state))

    def send(self, peer: int, envelope: RaftEnvelope) -> bool:
        """Collect a message, to be sent after the step."""
        self.outcomes.append(OutgoingMessage(peer, envelope))
        return True

    def take_outcomes(self) -> list[Outcome]:
        """The outcomes since the last call."""
        taken, self.outcomes = self.outcomes, []
        return taken


class RaftDriver:
    """Runs one voter and its proposals. Used on one thread at a time."""

    def __init__(
        self,
        core: RaftCore,
        replica: RaftReplica,
        queue: ProposalQueue,
        journal: Journal,
        snapshots: SnapshotFile,
    ) -> None:
        self._core = core
        self._replica = replica
        self._queue = queue
        self._journal = journal
        self._snapshots = snapshots
        #: As of the last ``MembersSeen`` outcome, or else the start.
        self.members = MembersSeen(core.membership, core.committed_membership)
        self._under_way: list[Proposal] | None = None
        self._seen = LeadershipSeen(False, None, 0)
        if core.is_only_voter:
            core.campaign()  # a single voter need not wait for an election timeout

    def step(self, events: Sequence[Event]) -> list[Outcome]:
        """Process the events, and do everything that is due."""
        for event in events:
            match event:
                case MessageArrived(sender, envelope):
                    self._core.receive(sender, envelope)
                case PeerConnected(peer):
                    self._core.connected(peer)
                case PeerDisconnected(peer):
                    self._core.disconnected(peer)
                case ResignRequest():
                    self._core.leave()
                case StepDownRequest():
                    self._core.step_down()
                case Admitted(point) if self._core.awaits_admission:
                    self._core.admit(point)
        self._core.tick()
        self._observe_leadership()
        if self._may_propose():
            self._propose_waiting()
            self._core.tick()  # writes the entry and sends it
            if self._core.is_only_voter:
                self._core.tick()  # a single voter commits an entry once it is on disk
            self._observe_leadership()
        members = MembersSeen(self._core.membership, self._core.committed_membership)
        if members != self.members:
            self.members = members
            # First, because the other outcomes may name a new member.
            self._replica.outcomes.insert(0, members)
        return self._replica.take_outcomes()

    def wait_ms(self) -> int:
        """How long to wait for events before the next step."""
        if self._may_propose():
            return 0
        due_ms = self._core.due_ms()
        return _WAIT_MS_MAX if due_ms is None else min(due_ms, _WAIT_MS_MAX)

    def status(self) -> ConsensusStatus:
        """The quorum as this node sees it."""
        core = self._core
        voters, learners = (
            {
                peer: VoterStatus(peer, *core.peer(peer), silent=core.is_silent(peer))
                for peer in members
                if peer != core.node_id
            }
            for members in (core.membership.voters, core.membership.learners)
        )
        last = self._snapshots.last
        return ConsensusStatus(
            node_id=self._core.node_id,
            leader_id=self._seen.leader_id,
            is_leader=self._seen.is_leader,
            term=self._core.term,
            commit_index=self._core.commit_index,
            applied_index=self._core.applied_index,
            last_index=self._journal.last_index,
            snapshot_index=0 if last is None else last.index,
            journal_bytes=self._journal.size_bytes,
            proposals_pending=len(self._queue) + len(self._under_way or ()),
            journal_syncs=self._journal.syncs,
            voters=voters,
            non_voting_until=self._core.non_voting_until,
            unseen=self._core.unseen,
            learners=learners,
            is_member=core.node_id in core.membership.members,
            history_id=core.history_id,
            awaits_admission=core.awaits_admission,
            awaited_voters=core.awaited_voters,
            strangers=core.strangers,
        )

    def close(self) -> list[Outcome]:
        """Sync and close. Proposals in progress fail with OutcomeUnknown."""
        self._end_under_way(OutcomeUnknown("the node is stopping"))
        self._refuse_waiting("the node is stopping")
        self._core.close()
        return self._replica.take_outcomes()

    def _may_propose(self) -> bool:
        return self._seen.is_leader and self._under_way is None and len(self._queue) > 0

    def _is_only_member(self) -> bool:
        """Return True if a barrier needs no log entry, which would cost a sync for every heartbeat.
        A learner needs the entry, because it proves that it is running by acknowledging it."""
        core = self._core
        is_alone = core.membership.members.keys() == {core.node_id}
        return is_alone and core.membership == core.committed_membership

    def _propose_waiting(self) -> None:
        batch = self._queue.take_batch()
        if self._is_only_member() and all(proposal.is_barrier for proposal in batch):
            index = self._core.applied_index
            self._replica.outcomes += (Answered(proposal, index, b"", None) for proposal in batch)
            return
        self._under_way = batch

        def done(results: list[bytes] | None) -> None:
            if self._under_way is not batch:
                return  # it failed with OutcomeUnknown when the leadership was lost
            if results is None:
                hint = self._core.leader_id
                self._end_under_way(NotProposed("a new leader overwrote the entry", hint))
            else:
                self._answer(batch, results)

        if batch[0].membership is None:
            self._core.propose(encode_batch(batch), done)
            return
        try:
            self._core.change_membership(batch[0].membership, done)
        except NotProposed as error:
            self._end_under_way(error)

    def _answer(self, batch: list[Proposal], results: list[bytes]) -> None:
        self._under_way = None
        index = self._core.applied_index + 1  # PySyncObj increments it after the callbacks
        left = iter(results)
        for proposal in batch:
            result = b"" if proposal.entry is None else next(left)
            self._replica.outcomes.append(Answered(proposal, index, result, None))

    def _observe_leadership(self) -> None:
        core = self._core
        is_leader = core.leads_and_is_current
        leader_id = core.leader_id
        if leader_id == core.node_id and not is_leader:
            leader_id = None  # elected, but not ready yet
        seen = LeadershipSeen(is_leader, leader_id, core.term)
        if seen != self._seen:
            if self._seen.is_leader:
                if is_leader and seen.term != self._seen.term:
                    lost = LeadershipSeen(False, None, seen.term)
                    self._replica.outcomes.append(lost)
                if not is_leader or seen.term != self._seen.term:
                    core.forget_proposals()
                    self._end_under_way(OutcomeUnknown("this node lost the leadership", leader_id))
            self._seen = seen
            self._replica.outcomes.append(seen)
        if not is_leader and len(self._queue):
            self._refuse_waiting("this node is not the leader")

    def _refuse_waiting(self, why: str) -> None:
        for proposal in self._queue.take_all():
            error = NotProposed(why, self._seen.leader_id)
            self._replica.outcomes.append(Answered(proposal, 0, b"", error))

    def _end_under_way(self, error: ConsensusError) -> None:
        batch, self._under_way = self._under_way, None
        for proposal in batch or ():
            self._replica.outcomes.append(Answered(proposal, 0, b"", error))
