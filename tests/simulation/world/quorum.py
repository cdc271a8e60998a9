"""A model of the metadata quorum, with every behavior that its users must tolerate.

There is one committed log, which no fault affects, and voters apply it with a lag. There is one
true leader at a time, although deposed leaders may still believe that they lead. The seed draws
these faults: two apparent leaders, late commits of a deposed leader's entries, lost outcomes of
both committed and dropped entries, lagging voters, elections, and loss of the majority.

Production's ``FirstElection`` decides when the first leader may be elected.
"""

from dataclasses import dataclass
from itertools import permutations
from random import Random
from typing import Protocol

from millstream_raft.protocol.first_election import FirstElection
from millstream_raft.raft_messages import History, RaftEnvelope, TermNotice
from tests.simulation.world.loop import SimLoop
from tests.simulation.world.network import Network

TICK_S = 0.05
_EMPTY_REPORT = RaftEnvelope(0, TermNotice(), History(None, is_established=False))


@dataclass(slots=True)
class QuorumFaults:
    """Probabilities, each drawn once per seed."""

    # A proposal is committed, but its proposer never learns the outcome.
    lose_outcome: float = 0.0
    # A proposal is dropped, and its proposer never learns the outcome.
    lose_entry: float = 0.0
    # A deposed leader's proposal is still committed later.
    forward_late: float = 0.5
    # Longest time that a voter lags behind, seconds.
    lag_s: float = 0.02
    # Longest time that a deposed leader still believes that it leads, in seconds.
    belief_s: float = 2.0
    # Time without a leader before the next is elected, seconds.
    election_s: tuple[float, float] = (0.15, 1.0)
    # Probability that a voter that starts is given a snapshot.
    snapshot: float = 0.3


class Voter(Protocol):
    """The interface of a running voter that the model uses."""

    node_id: int
    applied: int
    first_election: FirstElection

    @property
    def host(self) -> str:
        """The voter's host."""

    def elected(self, term: int, reach: int) -> None:
        """The voter was elected. It leads once it has applied the first ``reach`` entries."""

    def follows(self, leader_id: int | None, term: int) -> None:
        """Another voter is the leader, or there is none."""

    def log_grew(self) -> None:
        """The log has entries that the voter has not applied."""


class Quorum:
    """The committed log and the true leader."""

    def __init__(
        self,
        loop: SimLoop,
        network: Network,
        random: Random,
        voter_ids: list[int],
        faults: QuorumFaults,
    ) -> None:
        self.loop = loop
        self.network = network
        self.random = random
        self.voter_ids = voter_ids
        self.faults = faults
        # Committed entries: (index, entry). Those committed together share an index.
        self.log: list[tuple[int, bytes]] = []
        self.history_id = 1
        self.term = 0
        self.leader_id: int | None = None
        self.running: dict[int, Voter] = {}
        # How often a leader was elected while another voter still believed that it led.
        self.leaders_at_once = 0
        self.counts: dict[str, int] = {}
        # The newest snapshot of any voter: (number of entries, bytes).
        self.snapshot: tuple[int, bytes] | None = None
        self._index = 1
        self._lost_majority_at: float | None = None
        self._election_at: float | None = None
        loop.call_in(0.0, self._tick)

    def load(self, log: list[tuple[int, bytes]], term: int) -> None:
        """Begin with the log and the term of another quorum, before any voter starts."""
        self.log = list(log)
        self.term = term
        self._index = log[-1][0]

    # Membership

    def join(self, voter: Voter) -> None:
        """A voter starts."""
        self.running[voter.node_id] = voter

    def leave(self, voter: Voter) -> None:
        """A voter stopped or died."""
        if self.running.get(voter.node_id) is voter:
            del self.running[voter.node_id]
            if self.leader_id == voter.node_id:
                self._depose()

    def has_majority(self, voter: Voter) -> bool:
        """Return True if the voter and the voters that it can reach form a majority."""
        reached = sum(
            other is voter or self.network.reaches(voter.host, other.host)
            for other in self.running.values()
        )
        return reached * 2 > len(self.voter_ids)

    # Elections

    def step_down(self) -> None:
        """Depose the leader although it is healthy."""
        if self.leader_id is not None:
            self._depose()

    def _depose(self) -> None:
        self.leader_id = None
        self._election_at = self.loop.now + self.random.uniform(*self.faults.election_s)

    def _tick(self) -> None:
        self.loop.call_in(TICK_S, self._tick)
        leader = self.running.get(self.leader_id) if self.leader_id is not None else None
        if leader is not None:
            if self.has_majority(leader):
                self._lost_majority_at = None
            elif self._lost_majority_at is None:
                self._lost_majority_at = self.loop.now
            elif self.loop.now - self._lost_majority_at > 0.5:
                self._lost_majority_at = None
                self._depose()
            return
        if not self.term:
            self._exchange_reports()
        if self._election_at is None:
            self._election_at = self.loop.now + self.random.uniform(*self.faults.election_s)
        if self.loop.now >= self._election_at:
            self._elect()

    def _exchange_reports(self) -> None:
        for sender, receiver in permutations(self.running.values(), 2):
            if self.network.reaches(sender.host, receiver.host):
                receiver.first_election.note_message(sender.node_id, _EMPTY_REPORT)

    def _elect(self) -> None:
        able = [voter for _, voter in sorted(self.running.items()) if self.has_majority(voter)]
        if not self.term:
            able = [voter for voter in able if not voter.first_election.awaited]
            if 2 * len(able) <= len(self.voter_ids):
                self._election_at = None  # The last report will precede the election by a timeout.
                return
        if not able:
            return
        leader = self.random.choice(able)
        self._election_at = None
        self.term += 1
        self.leader_id = leader.node_id
        self._count("elections")
        leader.elected(self.term, len(self.log))
        for voter in self.running.values():
            if voter is not leader:
                delay = self.random.uniform(0.01, 0.1)
                self.loop.call_in(delay, self._tell, voter, leader, self.term)

    def _tell(self, voter: Voter, leader: Voter, term: int) -> None:
        if term != self.term or self.running.get(voter.node_id) is not voter:
            return
        if not self.network.reaches(leader.host, voter.host):
            self.loop.call_in(TICK_S, self._tell, voter, leader, term)
            return
        voter.follows(leader.node_id, term)

    # The log

    def is_leader(self, voter: Voter) -> bool:
        """Return True if the voter is the true leader and can commit."""
        return self.leader_id == voter.node_id and self.has_majority(voter)

    def commit(self, entries: list[bytes]) -> int:
        """Append entries that share an index, and return that index."""
        self._index += 1
        for entry in entries:
            self.log.append((self._index, entry))
        for voter in self.running.values():
            voter.log_grew()
        return self._index

    def commit_late(self, entry: bytes) -> None:
        """Commit an entry that a deposed leader forwarded, after a random delay."""
        delay = self.random.uniform(0.05, 5.0)
        self.loop.call_in(delay, self._committed_late, entry)

    def _committed_late(self, entry: bytes) -> None:
        if self.leader_id is not None:
            self._count("late_forwards")
            self.commit([entry])

    def _count(self, what: str) -> None:
        self.counts[what] = self.counts.get(what, 0) + 1

    def count(self, what: str) -> None:
        """Count a fault of the model."""
        self._count(what)
