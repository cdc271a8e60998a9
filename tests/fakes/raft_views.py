"""The views of voters that a witness of a simulated quorum receives before and after each step."""

from dataclasses import dataclass
from typing import Protocol

from millstream_raft.raft_messages import LogEntry, RaftEnvelope, RaftPosition


@dataclass(frozen=True, slots=True)
class View:
    """A voter at one moment."""

    term: int
    leads: bool
    #: The journal, from the last two entries of the snapshot on.
    entries: list[LogEntry]
    commit_index: int
    applied_index: int
    #: For a leader, the match index of each other voter.
    matches: dict[int, int]
    #: For a leader, the index of the next entry to send to each other voter.
    nexts: dict[int, int]

    @property
    def last_index(self) -> int:
        """Index of the last entry."""
        return self.entries[-1].index if self.entries else 0

    def term_at(self, index: int) -> int | None:
        """Term of the entry at an index; None if the journal does not hold one."""
        offset = index - self.entries[0].index if self.entries else -1
        return self.entries[offset].term if 0 <= offset < len(self.entries) else None

    def holds(self, position: RaftPosition) -> bool:
        """Return True if an entry is in the journal, or precedes it and is in the snapshot."""
        # The library empties a journal that it trims beyond its end.
        first_index = self.entries[0].index if self.entries else self.applied_index + 1
        if position.index < first_index:
            return True
        return self.term_at(position.index) == position.term


class Witness(Protocol):
    """An observer of every step."""

    def stepped(self, node: int, after: View, sender: int, envelope: RaftEnvelope | None) -> None:
        """A voter ticked (no envelope) or received a message. May raise."""
