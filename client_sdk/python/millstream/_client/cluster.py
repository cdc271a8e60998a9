"""The client's cache of nodes, topics and leaders, updated from ``WatchCluster`` messages.

This module does no I/O. Each entry keeps the metadata version that it arrived with, and an older
version never replaces a newer one. A client that reconnects to a lagging broker therefore does not
revert to previous leaders (invariant 3, node sessions). The exception is a cluster that was
restored from a backup or emptied, whose metadata replaces the whole cache.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from millstream._errors import LeaderNotAvailableError, UnknownPartitionError, UnknownTopicError
from millstream.shared.limits import RECORD_BYTES_DEFAULT
from millstream.v1 import metadata_service_pb2 as pb


@dataclass(frozen=True, slots=True)
class NodeInfo:
    """A node of the cluster: a broker, a coordinator or a metadata node."""

    node_id: int
    host: str
    port: int
    rack: str = ""
    roles: frozenset[str] = frozenset()
    epoch: int = 0
    fenced: bool = False
    version: str = ""
    shutting_down: bool = False
    decommissioning: bool = False

    @property
    def address(self) -> str:
        """The node's address as ``host:port``, in the form that gRPC expects."""
        host = f"[{self.host}]" if ":" in self.host and self.host[0] != "[" else self.host
        return f"{host}:{self.port}"

    @property
    def is_broker(self) -> bool:
        """True if the node is a broker, which stores partitions and serves metadata requests."""
        return "broker" in self.roles


@dataclass(frozen=True, slots=True)
class PartitionInfo:
    """A partition of a topic.

    ``leader_id`` is None while the partition has no leader. The fields that follow the replica
    lists are only set when the topic was described explicitly.
    """

    partition: int
    leader_id: int | None
    leader_epoch: int
    partition_epoch: int = 0
    replica_ids: tuple[int, ...] = ()
    in_sync_replica_ids: tuple[int, ...] = ()
    eligible_leader_replica_ids: tuple[int, ...] = ()
    min_in_sync_replicas: int = 0
    under_replicated: bool = False
    under_min_in_sync_replicas: bool = False
    last_known_eligible_leader_ids: tuple[int, ...] = ()
    recovering: bool = False
    damaged_replica_ids: tuple[int, ...] = ()
    adding_replica_ids: tuple[int, ...] = ()
    removing_replica_ids: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class TopicInfo:
    """A topic. ``partitions[n]`` is partition n, and ``configs`` holds the topic-level settings."""

    name: str
    topic_id: bytes
    partitions: tuple[PartitionInfo, ...]
    internal: bool
    configs: Mapping[str, str]
    # How keys map to partitions, as a value of the proto's `KeyPartitioner`.
    key_partitioner: int = pb.KEY_PARTITIONER_UNSPECIFIED

    @property
    def log_append_time(self) -> bool:
        """True if records get the broker's append time instead of the producer's timestamp."""
        return self.configs.get("message.timestamp.type") == "LogAppendTime"


@dataclass(frozen=True, slots=True)
class ClusterChange:
    """The changes that one watch message caused.

    A recreated topic is in both lists: its old id in ``removed_topics``, and its new id in
    ``topics``. A removed topic may still exist, if the client has lost the permission to describe
    it.
    """

    version: int
    topics: tuple[TopicInfo, ...] = ()
    removed_topics: tuple[TopicInfo, ...] = ()
    missing_topics: frozenset[str] = frozenset()
    nodes_changed: bool = False
    # Nodes that were alive before this message, and are now fenced or unregistered.
    fenced_nodes: tuple[NodeInfo, ...] = ()
    # True if the cluster was restored from a backup or emptied. All earlier metadata is then
    # invalid, and topics that no longer exist are not listed in ``removed_topics``.
    restored: bool = False


Listener = Callable[[ClusterChange], None]

_ROLE_NAMES = {
    pb.NODE_ROLE_BROKER: "broker",
    pb.NODE_ROLE_METADATA: "metadata",
    pb.NODE_ROLE_COORDINATOR: "coordinator",
}


def node_from_proto(node: pb.Node) -> NodeInfo:
    """Convert a node from its Protobuf message."""
    roles = frozenset(_ROLE_NAMES[role] for role in node.roles if role in _ROLE_NAMES)
    return NodeInfo(
        node.node_id, node.host, node.port, node.rack, roles, node.epoch, node.fenced,
        node.version, node.shutting_down, node.decommissioning,
    )  # fmt: skip


def topic_from_proto(topic: pb.Topic) -> TopicInfo:
    """Convert a topic from its Protobuf message."""
    partitions = tuple(
        PartitionInfo(
            p.partition,
            p.leader_id if p.HasField("leader_id") else None,
            p.leader_epoch,
            p.partition_epoch,
            tuple(p.replica_ids),
            tuple(p.in_sync_replica_ids),
            tuple(p.eligible_leader_replica_ids),
            p.min_in_sync_replicas,
            p.under_replicated,
            p.under_min_in_sync_replicas,
            tuple(p.last_known_eligible_leader_ids),
            p.recovering,
            tuple(p.damaged_replica_ids),
            tuple(p.adding_replica_ids),
            tuple(p.removing_replica_ids),
        )
        for p in topic.partitions
    )
    return TopicInfo(
        topic.name,
        topic.topic_id,
        partitions,
        topic.internal,
        dict(topic.configs),
        topic.key_partitioner,
    )


class ClusterCache:
    """The client's view of the cluster.

    It needs no lock. Only the owner writes, one dictionary entry at a time, so readers in other
    threads see complete values.
    """

    def __init__(self) -> None:
        self.cluster_id = ""
        self.version = 0
        # The server's token for the history up to ``version``, with which it detects a restore.
        self.history = b""
        # Number of restores seen so far.
        self.restores = 0
        # True from the failure of the last watch until the next message. A restore stops all nodes,
        # so it can go unnoticed only while this is set.
        self.interrupted = False
        # True after the first message.
        self.known = False
        # The max.message.bytes of the topics that do not set it.
        self.default_max_message_bytes = RECORD_BYTES_DEFAULT
        self.nodes: dict[int, NodeInfo] = {}
        self.topics: dict[str, TopicInfo] = {}
        self.topics_by_id: dict[bytes, TopicInfo] = {}
        # Watched topics that do not exist or were deleted, with the version that reported this.
        self.missing: dict[str, int] = {}
        self._topic_versions: dict[str, int] = {}
        self._node_versions: dict[int, int] = {}
        self._listeners: list[Listener] = []

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        """Call ``listener`` after every change. Returns a function that unsubscribes it."""
        self._listeners.append(listener)

        def unsubscribe() -> None:
            if listener in self._listeners:
                self._listeners.remove(listener)

        return unsubscribe

    def apply(self, message: pb.WatchClusterResponse) -> ClusterChange:
        """Apply one message of a watch, then notify the listeners."""
        replaced = bool(self.cluster_id) and message.cluster_id != self.cluster_id
        restored = message.complete and (replaced or message.diverged)
        if restored:
            self._forget()
        if message.cluster_id:
            self.cluster_id = message.cluster_id
        if message.default_max_message_bytes:
            self.default_max_message_bytes = message.default_max_message_bytes
        version = message.version
        if message.history and version >= self.version:
            self.history = message.history
        nodes_before = dict(self.nodes)
        self._apply_nodes(message, version)
        removed = self._apply_removed_topics(message, version)
        changed = self._apply_topics(message, version, removed)
        missing = frozenset(
            name for name in message.missing_topics if self._topic_versions.get(name, 0) <= version
        )
        for name in missing:
            if name in self.topics:
                removed.append(self._drop(self.topics[name], version))
            self.missing[name] = version
        self.version = max(self.version, version)
        self.known = True
        self.interrupted = False
        change = ClusterChange(
            version,
            tuple(changed),
            tuple(removed),
            missing,
            nodes_changed=nodes_before != self.nodes,
            fenced_nodes=tuple(
                node
                for node in nodes_before.values()
                if not node.fenced and not self.is_alive(node.node_id)
            ),
            restored=restored,
        )
        for listener in tuple(self._listeners):
            listener(change)
        return change

    def _forget(self) -> None:
        """Drop everything known about a cluster that was restored or replaced."""
        self.restores += 1
        self.version = 0
        self.history = b""
        for known in (
            self.nodes, self.topics, self.topics_by_id, self.missing,
            self._topic_versions, self._node_versions,
        ):  # fmt: skip
            known.clear()

    def _apply_nodes(self, message: pb.WatchClusterResponse, version: int) -> None:
        named = {node.node_id for node in message.nodes}
        gone = set(message.removed_node_ids)
        if message.complete:
            gone |= self.nodes.keys() - named
        for node_id in gone:
            if self._node_versions.get(node_id, 0) <= version:
                self.nodes.pop(node_id, None)
                self._node_versions.pop(node_id, None)
        for node in message.nodes:
            if self._node_versions.get(node.node_id, 0) <= version:
                self.nodes[node.node_id] = node_from_proto(node)
                self._node_versions[node.node_id] = version

    def _apply_removed_topics(
        self, message: pb.WatchClusterResponse, version: int
    ) -> list[TopicInfo]:
        removed = []
        for topic_id in message.removed_topic_ids:
            topic = self.topics_by_id.get(topic_id)
            if topic is not None and self._topic_versions.get(topic.name, 0) <= version:
                removed.append(self._drop(topic, version))
                self.missing[topic.name] = version
        return removed

    def _apply_topics(
        self, message: pb.WatchClusterResponse, version: int, removed: list[TopicInfo]
    ) -> list[TopicInfo]:
        changed = []
        for raw in message.topics:
            if self._topic_versions.get(raw.name, 0) > version:
                continue
            topic = topic_from_proto(raw)
            known = self.topics.get(topic.name)
            if known is not None and known.topic_id != topic.topic_id:
                removed.append(self._drop(known, version))
            self.missing.pop(topic.name, None)
            self._topic_versions[topic.name] = version
            self.topics[topic.name] = topic
            self.topics_by_id[topic.topic_id] = topic
            if topic != known:
                changed.append(topic)
        return changed

    def _drop(self, topic: TopicInfo, version: int) -> TopicInfo:
        self.topics.pop(topic.name, None)
        self.topics_by_id.pop(topic.topic_id, None)
        self._topic_versions[topic.name] = version
        return topic

    def forget_topics(self, names: Iterable[str]) -> None:
        """Forget topics that are no longer watched."""
        for name in names:
            topic = self.topics.pop(name, None)
            if topic is not None:
                self.topics_by_id.pop(topic.topic_id, None)
            self._topic_versions.pop(name, None)
            self.missing.pop(name, None)

    def topic(self, name: str) -> TopicInfo:
        """Return a topic by name. Raises UnknownTopicError."""
        found = self.topics.get(name)
        if found is None:
            raise UnknownTopicError(f"no topic is named {name!r}")
        return found

    def leader(self, topic_id: bytes, partition: int) -> tuple[NodeInfo, int]:
        """Return a partition's leader and leader epoch.

        Raises UnknownTopicError, UnknownPartitionError or LeaderNotAvailableError.
        """
        topic = self.topics_by_id.get(topic_id)
        if topic is None:
            raise UnknownTopicError(f"no topic has the id {topic_id.hex()}")
        if not 0 <= partition < len(topic.partitions):
            raise UnknownPartitionError(
                f"partition {partition} does not exist: {topic.name} has {len(topic.partitions)} "
                "partitions"
            )
        info = topic.partitions[partition]
        node = None if info.leader_id is None else self.nodes.get(info.leader_id)
        if node is None:
            raise LeaderNotAvailableError(f"{topic.name}-{partition} has no leader")
        return node, info.leader_epoch

    def is_alive(self, node_id: int) -> bool:
        """True if the node is registered and not fenced."""
        node = self.nodes.get(node_id)
        return node is not None and not node.fenced

    def has_moved(self, node_id: int, address: str) -> bool:
        """True if the node is registered with an address other than this one."""
        node = self.nodes.get(node_id)
        return node is not None and node.address != address

    def brokers(self) -> list[NodeInfo]:
        """Return the brokers that are not fenced."""
        return [node for node in self.nodes.values() if node.is_broker and not node.fenced]
