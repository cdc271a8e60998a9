"""Tells PySyncObj which nodes vote and which only receive the log.

The library's own membership changes stay switched off; docs/raft.md lists their faults. It counts
its "other nodes" and itself for every majority, and sends the log to its "read-only nodes" too.
"""

from collections.abc import Set
from typing import Any

from millstream_raft.pysyncobj_patches import VoterNode


class PySyncObjMembers:
    """The library's sets of nodes, and the replication progress that it keeps for each."""

    def __init__(self, node: Any) -> None:
        self._node = node
        self._next: dict[VoterNode, int] = node._SyncObj__raftNextIndex
        self._match: dict[VoterNode, int] = node._SyncObj__raftMatchIndex
        self._responded: dict[VoterNode, float] = node._SyncObj__lastResponseTime
        #: The other nodes that this node sends its log to while it leads.
        self.followers: Set[int] = frozenset()

    def assign(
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
