"""Creates PySyncObj's node without threads, sockets, files or pickles of its own.

Two methods that unpickle data are overridden by their mangled names: ``__doApplyCommand`` for
commands and ``__parseChangeClusterRequest`` for membership. There is no other way for a pickle to
get in: the codec has no message that could carry one, the library's membership changes are off,
and an entry is always smaller than those that the library would send in pickled pieces.
"""

from collections.abc import Callable, Collection
from typing import Any

from millstream_raft.adapter.journal import PySyncObjJournal
from millstream_raft.adapter.patches import (
    INSTANCE_ATTRIBUTES,
    UnsupportedPySyncObj,
    VoterNode,
    replaced_parts,
    syncobj,
)
from millstream_raft.adapter.snapshots import PySyncObjSnapshots
from millstream_raft.raft_config import RaftConfig

#: Applies the command of the entry at an index, and returns the result for its proposer.
Apply = Callable[[int, bytes], list[bytes] | None]
#: Sends a message of the library to a node. Returns False if the message was dropped.
Send = Callable[[int, dict[str, Any]], bool]


class _Transport(syncobj.Transport):  # type: ignore[misc]
    """Passes the library's messages to the node's ``send`` function."""

    def __init__(self, node: "PySyncObjNode", me: VoterNode, others: Collection[VoterNode]) -> None:
        super().__init__(node, me, others)
        self._send = node.send

    def send(self, node: VoterNode, message: dict[str, Any]) -> bool:
        return self._send(node.id, message)


class PySyncObjNode(syncobj.SyncObj):  # type: ignore[misc]
    """The library's node, with the methods overridden that unpickle data. It starts without other
    nodes; ``PySyncObjMembers`` sets them."""

    def __init__(
        self,
        node_id: int,
        config: RaftConfig,
        journal: PySyncObjJournal,
        snapshots: PySyncObjSnapshots,
        apply: Apply,
        send: Send,
    ) -> None:
        """Raises UnsupportedPySyncObj."""
        self.apply, self.send = apply, send
        self._config = config
        with replaced_parts(lambda path: journal, lambda *_: snapshots):
            super().__init__(VoterNode(node_id), [], _settings(config), transportClass=_Transport)
        for name in INSTANCE_ATTRIBUTES:
            if not hasattr(self, name):
                raise UnsupportedPySyncObj(f"pysyncobj lacks {name}")

    def scale_timeouts(self, factor: float) -> None:
        """Use a multiple of the configured timeouts. A running election timer is not changed."""
        self.conf.raftMinTimeout = factor * self._config.election_timeout_min_ms / 1000
        self.conf.raftMaxTimeout = factor * self._config.election_timeout_max_ms / 1000
        self.conf.leaderFallbackTimeout = factor * self._config.leader_fallback_ms / 1000

    def draw_election_timeout_ms(self) -> int:
        """Return a random time between the current minimum and maximum election timeouts."""
        return round(1000 * float(self._SyncObj__generateRaftTimeout()))

    def _SyncObj__doApplyCommand(self, command: bytes) -> list[bytes] | None:
        return self.apply(self.raftLastApplied + 1, command)

    def _SyncObj__parseChangeClusterRequest(self, command: bytes) -> None:
        return None


def _settings(config: RaftConfig) -> Any:
    return syncobj.SyncObjConf(
        autoTick=False,
        appendEntriesUseBatch=False,
        commandsWaitLeader=False,
        dynamicMembershipChange=False,
        useFork=False,
        commandsQueueSize=0,
        appendEntriesPeriod=config.heartbeat_interval_ms / 1000,
        appendEntriesBatchSizeBytes=config.append_bytes_max,
        raftMinTimeout=config.election_timeout_min_ms / 1000,
        raftMaxTimeout=config.election_timeout_max_ms / 1000,
        connectionTimeout=config.election_timeout_max_ms / 1000,
        leaderFallbackTimeout=config.leader_fallback_ms / 1000,
        logCompactionMinEntries=config.snapshot_entries,
        logCompactionMinTime=10**9,
    )
