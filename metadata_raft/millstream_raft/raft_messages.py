"""The messages between voters, and the entries of the log."""

from collections.abc import Sequence
from typing import NamedTuple

from msgspec import Struct

#: First byte of a command: its kind. ``membership.members`` defines a third kind.
KIND_BATCH = 0
KIND_NOTHING = 1


class LogEntry(NamedTuple):
    """An entry of the log. The fields are in PySyncObj's order."""

    command: bytes
    index: int  # type: ignore[assignment]  # hides tuple.index, which is not used
    term: int


#: The first entry of every log, written by ``format``. So any two logs have an entry in common.
FIRST_ENTRY = LogEntry(bytes([KIND_NOTHING]), 1, 0)


def is_unused(entries: Sequence[LogEntry]) -> bool:
    """Return True if a log has only empty entries, and none of them is in a snapshot."""
    is_whole = entries[0].index == FIRST_ENTRY.index
    return is_whole and all(entry.command[0] == KIND_NOTHING for entry in entries)


class RaftPosition(NamedTuple):
    """Index and term of an entry. They identify the entry and all entries before it (Raft §5.3)."""

    index: int  # type: ignore[assignment]  # hides tuple.index, which is not used
    term: int


class RequestVote(Struct, frozen=True):
    """A candidate asks for a vote."""

    term: int
    last_log_index: int
    last_log_term: int


class VoteGranted(Struct, frozen=True):
    """The vote is given."""

    term: int


class AppendEntries(Struct, frozen=True):
    """The leader sends entries, or a heartbeat without entries."""

    term: int
    commit_index: int
    #: The entry before the first of ``entries``, or None if the leader no longer has it.
    previous: RaftPosition | None
    entries: tuple[LogEntry, ...]


class SnapshotPart(Struct, frozen=True):
    """A part of a snapshot file."""

    last: RaftPosition
    #: Position of ``data`` in the file, in bytes.
    position: int
    data: bytes
    complete: bool


class InstallSnapshot(Struct, frozen=True):
    """The leader sends a part of its snapshot, or a heartbeat without one."""

    term: int
    commit_index: int
    part: SnapshotPart | None


class AppendReply(Struct, frozen=True):
    """A follower's response: the index that the leader should send next, and whether all earlier
    entries are on the follower's disk."""

    next_index: int
    success: bool
    reset: bool


class TermNotice(Struct, frozen=True):
    """Notifies the receiver that its term is outdated, that its folder is superseded, or of the
    sender's history. The envelope has these facts."""


class EntriesLost(Struct, frozen=True):
    """Notifies the receiver that it rejected entries as if its log lacked entries that it had
    acknowledged in this term."""

    leader_last_index: int


class LeaderLeaves(Struct, frozen=True):
    """The leader of this term is stopping. If ``stand`` is true, the receiver should start an
    election."""

    stand: bool


Message = (
    RequestVote
    | VoteGranted
    | AppendEntries
    | InstallSnapshot
    | AppendReply
    | TermNotice
    | EntriesLost
    | LeaderLeaves
)


class History(Struct, frozen=True):
    """The history of a sender's log; see ``own_history``."""

    #: None if the log is empty, unless the sender is a candidate, which proposes an id.
    history_id: int | None
    is_established: bool
    #: True if a voter of a release up to 0.6.0 has taken part in it.
    had_old_voters: bool = False


class RaftEnvelope(Struct, frozen=True):
    """A message with the current term of its sender, which PySyncObj leaves out of replies."""

    sender_term: int
    message: Message
    history: History | None = None
    #: The index of the sender's newest membership, and that membership's minimum index for the
    #: receiver; see ``superseded``.
    membership_index: int = 0
    receiver_minimum_index: int = 0
