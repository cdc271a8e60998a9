"""The vote file, which holds the state that a voter must remember after a restart.

- The term and the vote. A node that forgets its vote may vote twice in one term, so that two
  leaders are elected (Raft §5.2).
- Whether the node may vote. A node that lost acknowledged entries may neither vote nor stand for
  election until it has them again (``non_voting``).
- The synced length of the journal. The journal itself cannot show that its end is missing.
- The other voters that have never sent this node a message. Only these voters may join with an
  empty folder (``late_voter``).
"""

import os.path

from google.protobuf.message import DecodeError
from msgspec import Struct
from msgspec.structs import replace

from millstream_protocol.v1 import raft_storage_pb2 as storage
from millstream_raft.directory_errors import DirectoryDamaged
from millstream_raft.interfaces import FailStop, Files
from millstream_raft.storage.checked_file import (
    decode_checked,
    encode_checked,
    read_from_disk,
    replace_file,
)
from millstream_raft.storage.journal_format import JournalMark

FILE_NAME = "vote"
MAGIC = b"MSRVOTE\0"


class VoteState(Struct, frozen=True):
    """The content of the file."""

    term: int = 0
    voted_for: int | None = None
    #: If not 0, the node neither votes nor stands for election until its log is committed up to
    #: this index.
    non_voting_until: int = 0
    journal_mark: JournalMark | None = None
    #: The other voters that have never sent this node a message. It is empty in files from older
    #: versions, which is safe.
    unseen: frozenset[int] = frozenset()


class VoteFile:
    """The content of the vote file, in memory and on disk. Every change is durable on return. The
    file is written only if its content changes."""

    def __init__(self, directory: str, files: Files, fail_stop: FailStop) -> None:
        """Load the file. Raises DirectoryDamaged or NewerFormat."""
        self._path = os.path.join(directory, FILE_NAME)
        self._files = files
        self._fail_stop = fail_stop
        if not files.exists(self._path):
            raise DirectoryDamaged(f"{self._path} is missing")
        self._vote_state = decode_vote(read_from_disk(files, self._path), self._path)

    @property
    def term(self) -> int:
        """Current term."""
        return self._vote_state.term

    @property
    def voted_for(self) -> int | None:
        """The node that got the vote in the current term."""
        return self._vote_state.voted_for

    @property
    def non_voting_until(self) -> int:
        """The index up to which the log must be committed before this node votes, or 0."""
        return self._vote_state.non_voting_until

    @property
    def journal_mark(self) -> JournalMark | None:
        """The mark of the journal that was stored with the vote, if any."""
        return self._vote_state.journal_mark

    @property
    def unseen(self) -> frozenset[int]:
        """The voters from which this node has received no message since it was formatted."""
        return self._vote_state.unseen

    def store(self, term: int, voted_for: int | None, mark: JournalMark | None = None) -> None:
        """Store a term and a vote. The synced length of the journal is stored with them, since that
        needs no additional write."""
        if (term, voted_for) != (self.term, self.voted_for):
            mark = mark or self.journal_mark
            self._replace(
                replace(self._vote_state, term=term, voted_for=voted_for, journal_mark=mark)
            )

    def mark_journal(self, mark: JournalMark) -> None:
        """Store the synced length of the journal."""
        self._replace(replace(self._vote_state, journal_mark=mark))

    def set_non_voting_until(self, index: int) -> None:
        """Store that this node does not vote until its log is committed up to an index. With 0, it
        may vote again."""
        self._replace(replace(self._vote_state, non_voting_until=index))

    def mark_seen(self, voter: int) -> None:
        """Store that a voter sent a message. Call this before acting on the message."""
        if voter in self.unseen:
            self._replace(replace(self._vote_state, unseen=self.unseen - {voter}))

    def _replace(self, vote_state: VoteState) -> None:
        if vote_state == self._vote_state:
            return
        try:
            replace_file(self._files, self._path, [encode_vote(vote_state)])
        except OSError as error:
            self._fail_stop(f"cannot store the vote in {self._path}: {error}")
        self._vote_state = vote_state


def encode_vote(vote_state: VoteState) -> bytes:
    """Encode the vote file."""
    message = storage.RaftVoteFile(
        term=vote_state.term,
        voted_for_node_id=vote_state.voted_for or 0,
        silent_until_index=vote_state.non_voting_until,
        unheard_node_ids=sorted(vote_state.unseen),
    )
    if vote_state.journal_mark is not None:
        mark = vote_state.journal_mark
        message.journal_mark.first_index = mark.first_index
        message.journal_mark.whole_bytes = mark.whole_bytes
        message.journal_mark.synced_bytes = mark.synced_bytes
    return encode_checked(MAGIC, message.SerializeToString(deterministic=True))


def decode_vote(data: bytes, name: str) -> VoteState:
    """Decode the vote file. Raises DirectoryDamaged or NewerFormat, with ``name`` as the file name
    in the message."""
    content = decode_checked(MAGIC, data, name)
    try:
        message = storage.RaftVoteFile.FromString(content)
    except DecodeError as error:
        raise DirectoryDamaged(f"{name} cannot be parsed") from error
    mark = None
    if message.HasField("journal_mark"):
        found = message.journal_mark
        mark = JournalMark(found.first_index, found.whole_bytes, found.synced_bytes)
    return VoteState(
        message.term,
        message.voted_for_node_id or None,
        message.silent_until_index,
        mark,
        frozenset(message.unheard_node_ids),
    )
