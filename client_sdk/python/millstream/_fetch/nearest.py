"""Chooses the replica that a consumer fetches from: the leader, or one in its rack (KIP-392).

This module does no I/O.
"""

from collections.abc import Mapping
from typing import NamedTuple

from millstream._client.cluster import NodeInfo, PartitionInfo

# How long to read from the leader after a nearer replica failed.
AVOID_MS = 5_000


class FetchSource(NamedTuple):
    """The replica from which to fetch a partition, and the partition's leader epoch."""

    node_id: int
    epoch: int


def choose_source(
    info: PartitionInfo, nodes: Mapping[int, NodeInfo], rack: str, avoided: int | None
) -> FetchSource | None:
    """Return the replica to fetch from, or None while the partition has no leader.

    This is the leader, unless it is in another rack and ``rack`` has a replica that is not
    ``avoided``. The watch does not report the ISR (invariant 40, bounded resources). A replica
    outside the ISR rejects fetches, and is then avoided.

    All consumers in a rack choose the same replica of a partition, so that its records are in only
    one page cache. The choices for different partitions are spread over the nodes.
    """
    leader = nodes.get(info.leader_id) if info.leader_id is not None else None
    if leader is None:
        return None
    if rack and not _is_in(leader, rack):
        near = [
            node_id
            for node_id in info.replica_ids
            if node_id != avoided
            and (node := nodes.get(node_id)) is not None
            and _is_in(node, rack)
            and not node.fenced
        ]
        if near:
            return FetchSource(near[info.partition % len(near)], info.leader_epoch)
    return FetchSource(leader.node_id, info.leader_epoch)


def _is_in(node: NodeInfo, rack: str) -> bool:
    """A node whose rack is a path, such as ``zone/host``, is also in ``zone``."""
    return f"{node.rack}/".startswith(f"{rack}/")
