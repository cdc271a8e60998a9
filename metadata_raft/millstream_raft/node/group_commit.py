"""The queue of proposals. Proposals that wait at the same time share one log entry (group commit).

Only one log entry is in progress at a time, and the next entry takes the proposals that arrived in
the meantime. The number of fsyncs and messages therefore depends on the number of rounds, not on
the number of proposals.
"""

import asyncio
import threading
from collections import deque
from enum import Enum, auto

from google.protobuf.message import DecodeError

from millstream_protocol.v1 import raft_storage_pb2 as storage
from millstream_raft.consensus import ENTRY_BYTES_MAX, NotProposed
from millstream_raft.membership.members import Membership

# In logs of releases up to 0.7.0, this byte precedes a batch that raises the metadata version.
_MARKER = b"\0"


class Stage(Enum):
    """The state of a proposal. It only moves down this list."""

    #: Only in the queue, so it can still be withdrawn.
    WAITING = auto()
    #: In the log of this node, and perhaps of others.
    UNDER_WAY = auto()
    #: Its result or error is final.
    ENDED = auto()


class Proposal:
    """A proposed entry, a proposed membership, or else a barrier."""

    __slots__ = ("entry", "membership", "stage", "waiter")

    def __init__(
        self,
        entry: bytes | None,
        waiter: "asyncio.Future[tuple[bytes, int]]",
        *,
        membership: Membership | None = None,
    ) -> None:
        self.entry = entry
        self.membership = membership
        self.stage = Stage.WAITING
        #: Receives the result and the index. Used only on the event loop.
        self.waiter = waiter

    @property
    def is_barrier(self) -> bool:
        """True if the proposal changes nothing."""
        return self.entry is None and self.membership is None


class ProposalQueue:
    """The waiting proposals. Added and withdrawn on the event loop, taken on the raft thread."""

    def __init__(
        self,
        *,
        waiting_entries_max: int,
        waiting_bytes_max: int,
        batch_entries_max: int,
        batch_bytes_max: int,
    ) -> None:
        self._waiting_entries_max = waiting_entries_max
        self._waiting_bytes_max = waiting_bytes_max
        self._batch_entries_max = batch_entries_max
        self._batch_bytes_max = batch_bytes_max
        self._lock = threading.Lock()
        self._waiting: deque[Proposal] = deque()
        self._bytes = 0

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, proposal: Proposal) -> bool:
        """Add a proposal. Returns True if the queue was empty, in which case the caller must wake
        the raft thread. Raises NotProposed if the entry is too large or the queue is full
        (invariant 40, bounded resources)."""
        size = _size(proposal)
        if size > ENTRY_BYTES_MAX:
            raise NotProposed(f"the entry has {size} bytes; at most {ENTRY_BYTES_MAX} are allowed")
        with self._lock:
            if (
                len(self._waiting) >= self._waiting_entries_max
                or self._bytes + size > self._waiting_bytes_max
            ):
                raise NotProposed("too many proposals are waiting for the quorum; try again")
            self._waiting.append(proposal)
            self._bytes += size
            return len(self._waiting) == 1

    def withdraw(self, proposal: Proposal) -> bool:
        """Remove a proposal if it is still waiting. Returns True if it was, in which case it will
        never be proposed."""
        with self._lock:
            if proposal.stage is not Stage.WAITING:
                return False
            proposal.stage = Stage.ENDED
            self._waiting.remove(proposal)
            self._bytes -= _size(proposal)
            return True

    def take_batch(self) -> list[Proposal]:
        """Take the proposals for the next log entry, oldest first. A membership needs an entry of
        its own."""
        batch: list[Proposal] = []
        size = 0
        with self._lock:
            while self._waiting and len(batch) < self._batch_entries_max:
                following = _size(self._waiting[0])
                if batch and size + following > self._batch_bytes_max:
                    break
                if batch and (batch[0].membership or self._waiting[0].membership):
                    break
                proposal = self._waiting.popleft()
                proposal.stage = Stage.UNDER_WAY
                size += following
                batch.append(proposal)
            self._bytes -= size
        return batch

    def take_all(self) -> list[Proposal]:
        """Remove and return all waiting proposals. None of them will be proposed."""
        with self._lock:
            taken = list(self._waiting)
            for proposal in taken:
                proposal.stage = Stage.ENDED
            self._waiting.clear()
            self._bytes = 0
        return taken


def encode_batch(batch: list[Proposal]) -> bytes:
    """Encode proposals as the content of one log entry. Barriers need no space."""
    entries = [proposal.entry for proposal in batch if proposal.entry is not None]
    return storage.RaftEntryBatch(entries=entries).SerializeToString()


def decode_batch(content: bytes) -> list[bytes]:
    """The proposed entries in the content of a log entry. Raises ValueError."""
    try:
        return list(storage.RaftEntryBatch.FromString(content.removeprefix(_MARKER)).entries)
    except DecodeError as error:
        raise ValueError("not a batch of entries") from error


def _size(proposal: Proposal) -> int:
    return len(proposal.entry or b"")
