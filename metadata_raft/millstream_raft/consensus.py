"""The interface of the consensus: proposals, commit notifications and the current leader.

Production uses ``PySyncObjConsensus``, unit tests an instant single node, and the simulator a model
with faults. So nothing here depends on a library, a thread or a network.

The states of a proposal::

    propose(entry) -> waiting -> taken into a batch -> committed and applied -> result
                        |              |
                        |              +-- leadership lost, deadline -> OutcomeUnknown
                        +-- not the leader, queue full, deadline -> NotProposed

One log entry may have several proposals (group commit), so several entries may share an index. An
index therefore only gives the order. Versions and epochs must be counters inside the state machine
(invariant 1a, the source of epochs).
"""

from collections.abc import Callable, Mapping
from typing import Protocol

from msgspec import Struct

from millstream_protocol.v1.metadata_command_pb2 import MetadataVersionReport
from millstream_raft.membership.members import Membership

#: Maximum size of a proposed entry, in bytes. It is far below the size at which PySyncObj would
#: send an entry as a pickle.
ENTRY_BYTES_MAX = 1 << 20


class ConsensusError(Exception):
    """A proposal or a barrier has no result.

    ConsensusError
    ├── NotProposed     definite: the entry is not in the log and never will be
    └── OutcomeUnknown  the entry may have been applied, or may be applied later
    """

    def __init__(self, message: str, leader_id: int | None = None) -> None:
        super().__init__(message)
        #: The leader as far as this node knows, which the caller should try next.
        self.leader_id = leader_id


class NotProposed(ConsensusError):
    """The entry was not proposed and will never be applied: this node does not lead, its queue is
    full, the entry is too large, or the deadline passed while it waited. A retry is safe."""


class OutcomeUnknown(ConsensusError):
    """The entry was passed to the log, and the outcome is unknown. A retry may apply it twice,
    unless the state machine recognises the duplicate (invariant 1b, request ids)."""


class StateMachine(Protocol):
    """The replicated state. All calls come from one thread, which is not that of the event loop."""

    def apply(self, index: int, entry: bytes) -> bytes:
        """Apply a committed entry and return its result, which must depend only on the state and
        the entry.

        This method must not raise: it reports a rejected entry in its result. An exception stops
        the process, because this node's state would then differ from that of the other voters.

        ``index`` never decreases. Entries that were committed together have the same index.
        """

    def dump(self) -> bytes:
        """Return the whole state. Called between two entries. Must take less than 100 ms, because
        the node responds to no messages during the call."""

    def restore(self, snapshot: bytes) -> None:
        """Replace the whole state with a snapshot that ``dump`` returned on this or another node.
        Raises if the snapshot is corrupt, which stops the process."""


class CommitListener(Protocol):
    """Receives every change of the state machine, in order. Called on the event loop."""

    def committed(self, index: int, entry: bytes, result: bytes) -> None:
        """An entry was applied with this result. Called before the ``propose`` of the entry
        returns. After a start it is called for every entry after the last snapshot."""

    def restored(self, index: int, snapshot: bytes) -> None:
        """The whole state was replaced with this snapshot, which covers all entries up to
        ``index``. This happens at startup, or when the node was too far behind the leader."""


class VoterStatus(Struct, frozen=True):
    """Another voter or learner as this node sees it."""

    node_id: int
    #: True while messages can be sent to it.
    connected: bool
    #: Highest index known to be on its disk. Known only to the leader; 0 elsewhere.
    match_index: int
    #: True if it has not responded for several seconds. The connection to a frozen process stays
    #: open for much longer. Known only to the leader; False elsewhere.
    silent: bool = False

    @property
    def is_up(self) -> bool:
        """True if it is connected, and is not known to have stopped responding."""
        return self.connected and not self.silent


class ConsensusStatus(Struct, frozen=True):
    """The quorum as one node sees it at one moment. Nodes may disagree for a while."""

    node_id: int
    #: None while no leader is known.
    leader_id: int | None
    is_leader: bool
    term: int
    #: Highest index known to be committed; after a start, learned from the leader.
    commit_index: int
    applied_index: int
    last_index: int
    #: Last index in the newest snapshot on disk; 0 without one.
    snapshot_index: int
    #: Bytes of the journal on disk.
    journal_bytes: int
    #: Proposals that are waiting or in progress.
    proposals_pending: int
    #: fdatasync calls on the journal since the start.
    journal_syncs: int
    #: The other voters by node id.
    voters: Mapping[int, VoterStatus]
    #: If not 0, this node may have lost entries that it had acknowledged, and does not vote until
    #: its log is committed up to this index.
    non_voting_until: int
    #: The other voters from which this node has received no message since it was formatted.
    unseen: frozenset[int] = frozenset()
    #: The other learners by node id.
    learners: Mapping[int, VoterStatus] = {}
    #: False before this node is added to the quorum, and after it has been removed.
    is_member: bool = True
    #: The id of the history of this node's log, or None while the node is blank (``own_history``).
    history_id: int | None = None
    #: True if this blank node takes no part until the other voters have admitted it.
    awaits_admission: bool = False
    #: The voters whose reports this empty node still needs for a first election.
    awaited_voters: frozenset[int] = frozenset()
    #: The other history of each voter that has sent this node a message from one.
    strangers: Mapping[int, int] = {}


LeadershipCallback = Callable[[bool, int], None]


class Consensus(Protocol):
    """One voter. All methods are called on the event loop that ran ``start``."""

    @property
    def node_id(self) -> int:
        """The node id of this voter."""

    @property
    def leader_id(self) -> int | None:
        """The leader as far as this node knows; None while there is none."""

    @property
    def is_leader(self) -> bool:
        """True while this node believes that it leads **and** has applied every entry committed
        before its term. Another node may already have been elected: only a committed entry or a
        barrier proves leadership."""

    @property
    def term(self) -> int:
        """The current term, which never decreases."""

    @property
    def membership(self) -> Membership:
        """The newest membership in this node's log, with the addresses that this node uses."""

    @property
    def committed_membership(self) -> Membership:
        """Like ``membership``, but the newest one that this node knows to be committed."""

    @property
    def initial_voter_ids(self) -> frozenset[int]:
        """The voters with which the quorum was formed."""

    @property
    def metadata_versions(self) -> Mapping[int, MetadataVersionReport]:
        """The metadata versions that the other members reported, by node id. It has only the
        members that are connected now."""

    def on_leadership(self, callback: LeadershipCallback) -> None:
        """Call ``callback(is_leader, term)`` on the event loop at every change of ``is_leader``,
        in order with the commit listener's calls."""

    def on_commit(self, listener: CommitListener) -> None:
        """Set the listener. Must be called before ``start``."""

    async def start(self) -> None:
        """Load the state from disk and join the quorum. Raises a RaftDirectoryError (see
        ``directory_errors.py``) if the folder must not be used."""

    async def stop(self) -> None:
        """Stop cleanly. Waiting proposals fail with NotProposed, those in progress with
        OutcomeUnknown."""

    async def resign(self) -> bool:
        """Transfer the leadership to another voter, because this node is about to stop. Returns
        True if another voter is now the leader, and False if this node was not the leader or no
        voter was elected within an election timeout. Nothing may be proposed here afterwards."""

    async def propose(self, entry: bytes, timeout_ms: int) -> bytes:
        """Commit an entry and return the result of ``apply``. Raises NotProposed or OutcomeUnknown.
        Always ends within ``timeout_ms``."""

    async def change_membership(self, wanted: Membership, timeout_ms: int) -> None:
        """Commit a membership that differs from ``membership`` by at most one voter, has this node
        as a voter, and has the index of the membership that it replaces. Raises NotProposed or
        OutcomeUnknown."""

    def step_down(self) -> None:
        """Ask another voter to become the leader, and continue as a follower."""

    def admit(self, leader_id: int, term: int, index: int) -> None:
        """Let a node that awaits its admission join the history of this leader. It does not vote
        until its log is committed up to ``index``."""

    async def barrier(self, timeout_ms: int) -> int:
        """Prove leadership with a round trip to a majority that begins after the call, and return
        the index that this node has applied by then.

        The state then contains every entry that any node acknowledged before the call, and the
        listener has been notified of these entries. Concurrent calls share one round trip, which
        is a new log entry if the quorum has other members. Raises NotProposed or OutcomeUnknown; a
        failed barrier has no effect in either case.
        """

    def status(self) -> ConsensusStatus:
        """The quorum as this node sees it."""
