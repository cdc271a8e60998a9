"""Resolves topic names, and finds the leader of a partition."""

import contextlib

from millstream_metadata.image import Image, PartitionState, TopicState
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.resources.config import BrokerConfig
from millstream_server.cluster.metadata_plane import NodePlane
from millstream_server.cluster.topic_lookup import NamedPartitions, create_with_defaults, lacks_any
from millstream_server.runtime.rpc.access import Operation, topics
from millstream_server.runtime.rpc.callers import Caller

# The errors returned while a leader is being elected, or does not know of its new partition yet.
_NOT_READY = frozenset(
    {
        Reason.LEADER_NOT_AVAILABLE,
        Reason.NOT_LEADER,
        Reason.OFFSET_NOT_AVAILABLE,
        Reason.UNKNOWN_TOPIC,
        Reason.UNKNOWN_PARTITION,
    }
)
# How often a waiting call checks whether the leader is ready.
READY_POLL_S = 0.02


def not_ready(error: ServiceError) -> bool:
    """True if the request had no effect, and a leader may be ready in a moment."""
    return error.reason in _NOT_READY and not error.indeterminate


class Routing:
    """Looks up topics and leaders in the node's image, and creates topics if that is enabled."""

    def __init__(self, config: BrokerConfig, node_id: int, cluster: NodePlane) -> None:
        self._config = config
        self.node_id = node_id
        self._cluster = cluster

    @property
    def image(self) -> Image:
        """The newest image that this node has."""
        return self._cluster.image

    async def catch_up(self, wanted: NamedPartitions) -> None:
        """Refresh the image if it lacks one of these topics or partitions, because the topic
        may have just been created through another node."""
        if lacks_any(self.image, wanted):
            with contextlib.suppress(ServiceError):  # continue with the current image
                await self.refresh()

    async def refresh(self) -> None:
        """Wait until the image includes every committed change. Raises ServiceError."""
        await self._cluster.read_barrier(timeout_ms=self._config.leader_wait_ms)

    def topic(self, name: str) -> TopicState:
        """Return the topic with this name. Raises ServiceError UNKNOWN_TOPIC."""
        topic = self.image.topic(name)
        if topic is None:
            raise ServiceError(Reason.UNKNOWN_TOPIC, f"there is no topic {name!r}", {"topic": name})
        return topic

    def partition(self, topic: TopicState, number: int) -> PartitionState:
        """A partition of a topic. Raises ServiceError UNKNOWN_PARTITION."""
        if number >= len(topic.partitions):
            raise ServiceError(
                Reason.UNKNOWN_PARTITION,
                f"topic {topic.name!r} has {len(topic.partitions)} partitions, so partition "
                f"{number} does not exist",
                {"topic": topic.name, "partition": str(number)},
            )
        return topic.partitions[number]

    def leader(self, topic: TopicState, number: int) -> int:
        """Node id of the leader. Raises ServiceError LEADER_NOT_AVAILABLE, UNKNOWN_PARTITION."""
        leader_id = self.partition(topic, number).leader_id
        if leader_id is None:
            raise ServiceError(
                Reason.LEADER_NOT_AVAILABLE,
                f"partition {number} of topic {topic.name!r} has no leader at the moment",
                {"topic": topic.name, "partition": str(number)},
            )
        return leader_id

    def remote_leader(self, topic: TopicState, number: int, forwarded: bool) -> int | None:
        """Return the leader to forward to, or None if it is this node. A call is forwarded only
        once."""
        leader_id = self.leader(topic, number)
        if leader_id == self.node_id:
            return None
        if forwarded:
            raise ServiceError(
                Reason.NOT_LEADER,
                f"node {leader_id} leads partition {number} of topic {topic.name!r}",
                {"topic": topic.name, "partition": str(number)},
            )
        return leader_id

    async def create(self, name: str, caller: Caller) -> TopicState:
        """Create a topic with the cluster's defaults, if automatic creation is enabled.

        Raises ServiceError UNKNOWN_TOPIC, PERMISSION_DENIED, or the controller's error.
        """
        config = self._config
        if not (config.auto_create_topics or config.log_topics.creates(name)):
            return self.topic(name)
        await caller.access.check(topics([name], Operation.CREATE))
        await create_with_defaults(
            self._cluster, name, caller, config.log_topics, config.leader_wait_ms
        )
        return self.topic(name)
