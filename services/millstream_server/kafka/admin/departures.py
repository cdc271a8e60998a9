"""Brokers that have just gone, which Metadata lists for a few seconds more.

Since 2.10, librdkafka drops a broker that a response no longer lists. If the same response moves a
partition away from it, two of its threads race, and about every second time the partition has no
broker until the client asks again a second later. So the new leader is told first.
"""

import asyncio
from collections.abc import Callable, Sequence

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, NodeState, TopicState

# librdkafka asks once a second while its leader is down.
_LISTED_S = 3.0
# Of Metadata, as librdkafka 2.10 sends it. Older clients are spared the dead address.
_FIRST_VERSION = 13


class Departures:
    """Calls ``on_over`` when a broker is no longer to be listed."""

    def __init__(self, on_over: Callable[[], None]) -> None:
        self._on_over = on_over
        # Once for each time that a node went.
        self._node_ids: list[int] = []

    def image_changed(self, delta: Delta) -> None:
        """Note the nodes that were fenced."""
        for node_id in delta.changed_node_ids:
            before = delta.previous.node(node_id)
            if before is not None and not before.fenced and delta.image.nodes[node_id].fenced:
                self._node_ids.append(node_id)
                asyncio.get_running_loop().call_later(_LISTED_S, self._over, node_id)

    def still_listed(
        self, image: Image, topics: Sequence[TopicState], version: int
    ) -> list[NodeState]:
        """Those that may have led a partition of the topics that a request names."""
        if version < _FIRST_VERSION:
            return []
        return [
            node
            for node in image.nodes.values()
            if node.fenced and node.kafka_port and node.node_id in self._node_ids
            if any(node.node_id in one.replicas for topic in topics for one in topic.partitions)
        ]

    def _over(self, node_id: int) -> None:
        self._node_ids.remove(node_id)
        self._on_over()
