"""How Metadata responses report a broker that has just failed, for the sake of librdkafka.

librdkafka sends Metadata as soon as its connection breaks, and then once a second. So that first
request waits until the dead leader has a successor.

Since 2.10 it also drops a broker that a response no longer lists. If the same response moves a
partition away from it, two of its threads race, and about every second time the partition has no
broker until it asks again. So the dead broker stays listed for a few seconds.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, NodeState, TopicState
from millstream_protocol.errors import ServiceError
from millstream_server.cluster.dead_nodes import DeadNodes
from millstream_server.cluster.metadata_plane import MetadataPlane

# librdkafka asks once a second while its leader is down.
_LISTED_S = 3.0
_SUCCESSOR_S = 0.5
# The Metadata version that librdkafka 2.10 sends. Other clients retry soon by themselves.
_FIRST_VERSION = 13


class Departures:
    """Tracks recently failed brokers. Calls ``on_over`` when one should no longer be listed."""

    def __init__(
        self, plane: MetadataPlane, dead_nodes: DeadNodes, on_over: Callable[[], None]
    ) -> None:
        self._plane = plane
        self._dead_nodes = dead_nodes
        self._on_over = on_over
        # One entry for each time that a node was fenced.
        self._node_ids: list[int] = []

    def image_changed(self, delta: Delta) -> None:
        """Record the nodes that were fenced."""
        for node_id in delta.changed_node_ids:
            before = delta.previous.node(node_id)
            if before is not None and not before.fenced and delta.image.nodes[node_id].fenced:
                self._node_ids.append(node_id)
                asyncio.get_running_loop().call_later(_LISTED_S, self._over, node_id)

    async def wait_for_successors(self, topics: Sequence[TopicState], version: int) -> None:
        """Wait a little while the image names a dead leader of one of the topics."""
        if version < _FIRST_VERSION or not self._plane.in_touch():
            return
        leader_ids = {partition.leader_id for topic in topics for partition in topic.partitions}
        leaders = filter(None, map(self._plane.image.node, leader_ids))
        await asyncio.gather(*map(self._wait_until_fenced, leaders))

    async def _wait_until_fenced(self, leader: NodeState) -> None:
        with suppress(TimeoutError, ServiceError):
            async with asyncio.timeout(_SUCCESSOR_S):
                if await self._dead_nodes.is_dead(leader):
                    while (image := self._plane.image).node(leader.node_id) == leader:
                        await self._plane.wait_for_version(image.version + 1)

    def still_listed(
        self, image: Image, topics: Sequence[TopicState], version: int, listener: str
    ) -> list[NodeState]:
        """Return the departed nodes that may have led a partition of the topics that a request
        names."""
        if version < _FIRST_VERSION:
            return []
        return [
            node
            for node in image.nodes.values()
            if node.fenced and node.listener(listener).kafka_port and node.node_id in self._node_ids
            if any(
                node.node_id in partition.replicas
                for topic in topics
                for partition in topic.partitions
            )
        ]

    def _over(self, node_id: int) -> None:
        self._node_ids.remove(node_id)
        self._on_over()
