"""Adapts the journal and the vote file to the interface that PySyncObj expects of its journal."""

from collections.abc import Callable
from typing import Any

from millstream_raft.raft_messages import LogEntry
from millstream_raft.storage.journal import Journal
from millstream_raft.storage.vote import VoteFile

#: Interval at which the synced length of the journal is stored in the vote file. It limits how much
#: of the journal's end can be lost undetected. Each update replaces the vote file, unless the
#: journal has not changed.
_MARK_EVERY_S = 10


class PySyncObjJournal:
    """Replaces PySyncObj's ``Journal``; the method names are PySyncObj's."""

    def __init__(
        self,
        journal: Journal,
        votes: VoteFile,
        committed_index: int,
        complete: Callable[[LogEntry], LogEntry],
    ) -> None:
        """``complete`` returns the entry to store for each entry that PySyncObj appends."""
        self._complete = complete
        self._journal = journal
        self._committed_index = committed_index
        self._votes = votes
        self._entries = journal.entries
        self._boundary: list[LogEntry] | None = None
        self._seconds = 0

    def add(self, command: bytes, idx: int, term: int) -> None:
        entry = LogEntry(command, idx, term)
        if self._boundary is None:
            self._journal.append(self._complete(entry))
            return
        # After a snapshot, PySyncObj calls ``clear`` and then adds the last two entries in it.
        self._boundary.append(entry)
        if len(self._boundary) == 2:
            previous, last = self._boundary
            self._boundary = None
            self._journal.restart_at(previous, last)

    def clear(self) -> None:
        self._boundary = []

    def deleteEntriesFrom(self, position: int) -> None:
        self._journal.truncate_from(position)

    def deleteEntriesTo(self, position: int) -> None:
        self._journal.trim_to(position)

    def __getitem__(self, item: Any) -> Any:
        return self._entries[item]

    def __len__(self) -> int:
        return len(self._entries)

    def setRaftCommitIndex(self, index: int) -> None:
        self._journal.sync()  # entries must be on disk before they count as committed

    def getRaftCommitIndex(self) -> int:
        # Everything in the snapshot is committed; the rest is learned from the leader. Starting at
        # 1 would be safe too, but a new leader counts up from this index, entry by entry.
        return self._committed_index

    def setCurrentTerm(self, term: int, voted_for: int | None) -> None:
        self._votes.store(term, voted_for, self._journal.mark)

    def getCurrentTerm(self) -> int:
        return self._votes.term

    def getVotedForNodeId(self) -> int | None:
        return self._votes.voted_for

    def onOneSecondTimer(self) -> None:
        if self._seconds % _MARK_EVERY_S == 0:  # also right after a start
            self._votes.mark_journal(self._journal.mark)
        self._seconds += 1

    def _destroy(self) -> None:
        self._journal.close()
        self._votes.mark_journal(self._journal.mark)
