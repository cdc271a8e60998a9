"""Keeps a voter out of every history of the log except its own (invariant 69, histories).

A voter cannot know whether its empty folder is new, or replaces a lost disk. It therefore takes
part only in a history that began **after** its folder was formatted, in which it cannot have lost
anything. Every other history must admit it first; see ``late_voter``.

1. A candidate with an empty log proposes a random history id. Each voter with an empty log that
   receives its request durably *witnesses* that id.
2. The winner writes the id into entry 2, its first. Until that entry is committed, the history
   exists only for the voters that have the entry, or that have an empty log and witnessed the id.
   The majority that elected the latest leader is always among them, so it can finish the start.
3. A voter is *blank* until it learns that entry 2 is committed. Its history is then *established*,
   and never changes. A blank voter has only empty entries.

An empty voter thus never helps a voter with a log, however outdated that is, and whether or not the
two have ever exchanged a message. A second history begins only if all voters are empty; see
``first_election``. A node stops when it meets another history that has a leader.

A history that a release up to 0.6.0 began has the id 0. So has the log of a voter that ran such a
release in a newer history, once a snapshot has replaced entry 2. That voter takes the id of a
history that is known to have had old voters.
"""

import enum
from collections.abc import Mapping

from millstream_raft.interfaces import Random
from millstream_raft.raft_messages import (
    FIRST_ENTRY,
    KIND_NOTHING,
    History,
    Message,
    RequestVote,
    TermNotice,
    is_unused,
)
from millstream_raft.storage.history_file import HistoryFile
from millstream_raft.storage.journal import Journal

#: The index of the entry that begins a history.
FOUNDING_INDEX = FIRST_ENTRY.index + 1
_UNNAMED = 0
_ID_BYTES = 8
# ``Random`` yields this many different numbers.
_IDS = 1 << 53


class Meeting(enum.Enum):
    """How a voter reacts to a message, given the history of its sender."""

    ACCEPT = enum.auto()
    IGNORE = enum.auto()
    #: Ignore the message, and respond with this node's history.
    NOTIFY = enum.auto()
    #: Take no part in the quorum until the other voters have admitted this node.
    AWAIT_ADMISSION = enum.auto()
    #: Stop the node, because the sender belongs to another history, which has a leader.
    STOP = enum.auto()


class OwnHistory:
    """The history of one voter. Used on the Raft thread."""

    def __init__(self, file: HistoryFile, journal: Journal, random: Random) -> None:
        self._file = file
        self._entries = journal.entries
        self._random = random
        # The term of this node's latest candidacy with an empty log, and the id that it proposed.
        self._proposal = (0, _UNNAMED)
        #: The other history of each voter that has sent a message from one.
        self.strangers: Mapping[int, int] = {}
        if not is_unused(self._entries):
            self.note_committed(FOUNDING_INDEX)  # An earlier release has written the log.

    @property
    def established_id(self) -> int | None:
        """The id of this voter's history, or None while the voter is blank."""
        return self._file.established_id

    @property
    def is_empty(self) -> bool:
        """True while this voter is blank, and does not have the first entry of any history."""
        return self.established_id is None and self._logged_id() is None

    def note_committed(self, index: int) -> None:
        """Establish the history once its first entry is committed."""
        if index >= FOUNDING_INDEX and self.established_id is None:
            self._file.establish(self._logged_id() or _UNNAMED)

    def founding_command(self, term: int) -> bytes:
        """Return entry 2 of the history that this node begins as the leader of a term."""
        history_id = self._proposed_id(term) if self.established_id is None else self.established_id
        return bytes([KIND_NOTHING]) + history_id.to_bytes(_ID_BYTES)

    def sent_with(self, message: Message, term: int) -> History:
        """Return the history that accompanies a message of this node."""
        if self.established_id is not None:
            return History(self.established_id, True, self._file.had_old_voters)
        if proposes_history(message):
            return History(self._proposed_id(term), is_established=False)
        return History(self._logged_id(), is_established=False)

    def meet(
        self,
        sender: int,
        other: History | None,
        message: Message,
        *,
        is_admitted: bool,
        has_leader: bool,
    ) -> Meeting:
        """Decide on a message, after storing what it shows about the history. ``is_admitted`` is
        true if the other voters have let this node join with an empty log."""
        if other is None:
            return Meeting.ACCEPT
        own_id = self.established_id
        if own_id is None:
            return self._meet_while_blank(sender, other, message, is_admitted=is_admitted)
        if not other.is_established:
            return Meeting.NOTIFY
        other_id = other.history_id or _UNNAMED
        if other_id == own_id or (other.had_old_voters and own_id == _UNNAMED):
            if other.had_old_voters:
                self._note_old_voters(other_id)
            return Meeting.ACCEPT
        if other_id == _UNNAMED and self._file.had_old_voters:
            return Meeting.NOTIFY  # The sender then takes this history's id.
        is_known = sender in self.strangers
        self.strangers = {**self.strangers, sender: other_id}
        meeting = _meet_other_history(message, has_leader=has_leader)
        # Respond once before stopping, so that the other history logs the conflict too.
        return Meeting.NOTIFY if meeting is Meeting.STOP and not is_known else meeting

    def _note_old_voters(self, history_id: int) -> None:
        if history_id != _UNNAMED and not self._file.had_old_voters:
            self._file.establish(history_id, had_old_voters=True)

    def _meet_while_blank(
        self, sender: int, other: History, message: Message, *, is_admitted: bool
    ) -> Meeting:
        if other.history_id is None:  # A response of an empty voter, which has checked this node.
            return Meeting.IGNORE if is_admitted else Meeting.ACCEPT
        if other.is_established:
            if not (is_admitted or self._belongs_to(other.history_id)):
                return Meeting.AWAIT_ADMISSION
            self._file.establish(other.history_id)
            return Meeting.ACCEPT
        if is_admitted:
            return Meeting.IGNORE
        if proposes_history(message):
            if self._logged_id() is None:
                self._file.witness(sender, other.history_id)
            return Meeting.ACCEPT  # A voter with a log learns the term, and denies its vote.
        return Meeting.ACCEPT if self._belongs_to(other.history_id) else Meeting.IGNORE

    def _belongs_to(self, history_id: int) -> bool:
        logged_id = self._logged_id()
        if logged_id is None:
            return history_id in self._file.witnessed_ids.values()
        return history_id == logged_id

    def _logged_id(self) -> int | None:
        """Return the id in entry 2, or None if the log does not have that entry."""
        for entry in self._entries[:FOUNDING_INDEX]:
            if entry.index == FOUNDING_INDEX:
                return int.from_bytes(entry.command[1:])
        return None

    def _proposed_id(self, term: int) -> int:
        if self._proposal[0] != term:
            self._proposal = (term, 1 + int(self._random.random() * _IDS))
        return self._proposal[1]


def _meet_other_history(message: Message, *, has_leader: bool) -> Meeting:
    """Only the history with a leader continues, so that a stray voter cannot stop a majority. Every
    message except a vote request is from a leader, or from a voter that has one."""
    if has_leader:
        return Meeting.IGNORE if isinstance(message, TermNotice) else Meeting.NOTIFY
    return Meeting.IGNORE if isinstance(message, RequestVote) else Meeting.STOP


def proposes_history(message: Message) -> bool:
    """Return True for the vote request of a candidate with an empty log."""
    return isinstance(message, RequestVote) and message.last_log_index == FIRST_ENTRY.index
