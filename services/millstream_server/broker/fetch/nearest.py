"""Chooses the replica that a client in another rack should read from (KIP-392). No I/O."""

from collections.abc import Sequence

from millstream_metadata.image import Image, PartitionState
from millstream_metadata.partitions.redundancy import enclosing


def nearest_replica(
    image: Image, partition: PartitionState | None, leader_id: int, rack: str
) -> int | None:
    """Return an ISR member in the client's rack, or None if there is none or the leader is there.

    All clients in a rack get the same replica for a partition, so that its records are in one page
    cache. Different partitions are spread over different replicas.
    """
    if not rack or partition is None or _in_rack(image, (leader_id,), rack):
        return None
    near = _in_rack(image, partition.isr, rack)
    return near[partition.number % len(near)] if near else None


def _in_rack(image: Image, node_ids: Sequence[int], rack: str) -> list[int]:
    nodes = map(image.node, node_ids)
    return [
        node.node_id
        for node in nodes
        if node is not None and not node.fenced and rack in enclosing(node.rack)
    ]
