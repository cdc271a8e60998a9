"""Tells PySyncObj which nodes vote and which only receive the log.

The library's own membership changes stay switched off; docs/design/raft.md explains why. It counts
its "other nodes" and itself for every majority, and sends the log to its "read-only nodes" too.
"""

from collections.abc import Set
from typing import Any

from millstream_raft.adapter.patches import VoterNode
from millstream_raft.interfaces import Clock
from millstream_raft.membership.members import Membership


class PySyncObjMembers:
    """The library's sets of nodes, and the replication progress that it keeps for each."""

    def __init__(self, node: Any, node_id: int) -> None:
        self._node = node
        self._me = {node_id}
        self._next: dict[VoterNode, int] = node._SyncObj__raftNextIndex
        self._match: dict[VoterNode, int] = node._SyncObj__raftMatchIndex
        self._responded: dict[VoterNode, float] = node._SyncObj__lastResponseTime
        #: The other nodes that this node sends its log to while it leads.
        self.followers: Set[int] = frozenset()
        # The membership that the library has, and the removed nodes that it sends the log to.
        self._membership = Membership(0, {})
        self._informed: Set[int] = frozenset()
        # The nodes that this node removed with its last change, and the index of that change.
        self._removed: Set[int] = frozenset()
        self._removed_at = 0

    def note_removal(self, removed: Set[int], index: int) -> None:
        """Record which nodes this leader removes with the change at an index."""
        self._removed, self._removed_at = removed, index

    def follow(self, membership: Membership, last_index: int, clock: Clock) -> Set[int]:
        """Give the library a membership, and return the other nodes that are new in it."""
        informed = self._to_inform(membership)
        if membership is self._membership and informed == self._informed:
            return frozenset()
        added = membership.members.keys() - self._membership.members.keys() - self._me
        self._membership, self._informed = membership, informed
        voters = membership.voters.keys() - self._me
        readers = (membership.learners.keys() | informed) - voters - self._me
        self._assign(voters, readers, added, last_index + 1, clock.monotonic_ms() / 1000)
        return added

    def _to_inform(self, membership: Membership) -> Set[int]:
        """A removed node receives its removal only once that is committed. With the longest log, it
        could otherwise deny its vote to every candidate without being able to stand itself."""
        is_committed = membership.index == self._removed_at <= self._node.raftCommitIndex
        return self._removed if is_committed else frozenset()

    def _assign(
        self, voters: Set[int], readers: Set[int], added: Set[int], next_index: int, now_s: float
    ) -> None:
        """Set the other voters, and the nodes that only receive the log. The progress of the
        ``added`` nodes is reset: an id may return with an empty folder after its removal."""
        followers = voters | readers
        for peer in (self.followers - followers) | (self.followers & added):
            node = VoterNode(peer)
            for progress in (self._next, self._match, self._responded):
                progress.pop(node, None)
            self._node._SyncObj__serializer.cancelTransmisstion(node)
        for node in map(VoterNode, followers):
            self._next.setdefault(node, next_index)
            self._match.setdefault(node, 0)
            self._responded.setdefault(node, now_s)
        self._node._SyncObj__otherNodes = set(map(VoterNode, sorted(voters)))
        self._node._SyncObj__readonlyNodes = set(map(VoterNode, sorted(readers)))
        self.followers = followers

    def match_index(self, peer: int) -> int:
        """The highest index that a follower has acknowledged in this node's last leadership."""
        return self._match.get(VoterNode(peer), 0)

    def next_index(self, peer: int) -> int:
        """The index of the next entry for a follower; 0 for any other node."""
        return self._next.get(VoterNode(peer), 0)
