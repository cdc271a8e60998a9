"""The interface of the consensus: propose entries, be notified of committed ones, ask who leads.

Production uses ``PySyncObjConsensus``, unit tests an instant single node, and the simulator a model
with faults. So nothing here depends on a library, a thread or a network.

The states of a proposal::

    propose(entry) -> waiting -> taken into a batch -> committed and applied -> result
                        |              |
                        |              +-- leadership lost, deadline -> OutcomeUnknown
                        +-- not the leader, queue full, deadline -> NotProposed

One log entry may have several proposals (group commit), so several entries may share an index. An
index therefore only gives the order. Versions and epochs must be counters inside the state machine
(invariant 1a).
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Protocol

from millstream_protocol.v1.metadata_command_pb2 import MetadataVersionReport

#: Largest entry that may be proposed, bytes. Far below the size at which PySyncObj would send an
#: entry as a pickle.
ENTRY_BYTES_MAX = 1 << 20


class ConsensusError(Exception):
    """A proposal or a barrier has no result.

    ConsensusError
    ├── NotProposed     definite: the entry is not in the log and never will be
    └── OutcomeUnknown  the entry may have been applied, or may be applied later
    """

    def __init__(self, message: str, leader_id: int | None = None) -> None:
        super().__init__(message)
        #: The leader as far as this node knows, to try next.
        self.leader_id = leader_id


class NotProposed(ConsensusError):
    """The entry was not proposed and will never be applied: this node does not lead, its queue is
    full, the entry is too large, or the deadline passed while it waited. A retry is safe."""


class OutcomeUnknown(ConsensusError):
    """The entry was passed to the log, and the outcome is not known. A retry may apply it twice,
    unless the state machine recognises the repeated entry (invariant 1b)."""


class StateMachine(Protocol):
    """The replicated state. All calls come from one thread, which is not that of the event loop."""

    def apply(self, index: int, entry: bytes) -> bytes:
        """Apply a committed entry and return its result. The result must depend only on the state
        and the entry. Must not raise: a refusal is a result. An exception stops the process,
        because this copy of the state would then differ from the others.

        ``index`` never goes back; entries that were committed together share one."""

    def dump(self) -> bytes:
        """Return the whole state. Called between two entries. Must take less than 100 ms, because
        the node answers no messages during the call."""

    def restore(self, snapshot: bytes) -> None:
        """Replace the whole state with one that ``dump`` returned here or on another node. Raises
        if the input is damaged, which stops the process."""


class CommitListener(Protocol):
    """Is notified of every change of the state machine, in order. Called on the event loop."""

    def committed(self, index: int, entry: bytes, result: bytes) -> None:
        """An entry was applied with this result. Called before the ``propose`` of the entry
        returns. After a start it is called for every entry after the last snapshot."""

    def restored(self, index: int, snapshot: bytes) -> None:
        """The whole state was replaced with this snapshot of everything up to ``index``: at a
        start, or because the node was too far behind the leader."""


@dataclass(frozen=True, slots=True)
class VoterStatus:
    """Another voter as this node sees it."""

    node_id: int
    #: True while messages can be sent to it.
    connected: bool
    #: Highest index known to be on its disk. Known only to the leader; 0 elsewhere.
    match_index: int


@dataclass(frozen=True, slots=True)
class ConsensusStatus:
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
    #: This node may have lost entries that it had acknowledged. It does not vote until its log is
    #: committed up to this index; 0: it votes.
    non_voting_until: int
    #: Other voters that have never sent this one a message since its folder was formatted.
    unseen: frozenset[int] = frozenset()


LeadershipCallback = Callable[[bool, int], None]


class Consensus(Protocol):
    """One voter. All methods are called on the event loop that ran ``start``."""

    @property
    def node_id(self) -> int:
        """This voter."""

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
        """Current term; only grows."""

    @property
    def metadata_versions(self) -> Mapping[int, MetadataVersionReport]:
        """The metadata versions that the other voters reported, by node id. It has only the voters
        that are connected now."""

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
        """Hand the leadership to another voter, because this node is about to stop. True if another
        one leads now; False if this node did not lead, or no other took over within an election
        time-out. Nothing may be proposed here afterwards."""

    async def propose(self, entry: bytes, timeout_ms: int, *, marked: bool = False) -> bytes:
        """Commit an entry and return the result of ``apply``. Raises NotProposed or OutcomeUnknown.
        Always ends within ``timeout_ms``.

        A voter of release 0.2.0 or older skips an entry that it does not understand. If the entry
        is ``marked``, that voter exits instead."""

    async def barrier(self, timeout_ms: int) -> int:
        """Prove leadership by a majority round that begins after the call, and return the index
        applied here by then. The state then has everything that any node acknowledged before the
        call, and the listener was notified of it. Calls that wait at the same time share one round.
        Raises NotProposed or OutcomeUnknown; a failed barrier has no effect in either case."""

    def status(self) -> ConsensusStatus:
        """The quorum as this node sees it."""
