"""Tracks the changes that one ``WatchCluster`` client has not been sent yet. This code is pure.

Changes are merged, not queued: a slow client gets one message with the newest state of everything
that changed. So the memory of a watch is limited by the number of topics and nodes watched.
"""

from collections.abc import Iterable, Iterator, Sequence

from millstream.v1 import metadata_service_pb2 as public
from millstream_metadata.delta import Delta
from millstream_metadata.image import Image, TopicState
from millstream_server.cluster.serving.history import ClusterHistory
from millstream_server.cluster.serving.public_messages import (
    MESSAGE_BYTES,
    metadata_node_message,
    node_message,
    node_messages,
    topic_message,
)
from millstream_server.runtime.rpc.access import TOPIC, UNRESTRICTED, Access


class ClusterWatch:
    """Pending changes of one client that watches all topics, or some by name."""

    def __init__(
        self,
        names: Iterable[str],
        *,
        all_topics: bool,
        voters: Sequence[tuple[int, str]],
        access: Access = UNRESTRICTED,
        listener: str = "",
    ) -> None:
        """A topic that ``access`` does not permit is treated as missing. ``listener`` selects
        the addresses of the nodes."""
        self._listener = listener
        self._access = access
        self._names = frozenset(names)
        self._all_topics = all_topics
        self._voters = dict(voters)
        self._changed_nodes: set[int] = set()
        self._removed_nodes: set[int] = set()
        self._changed_topics: set[bytes] = set()
        self._removed_topics: set[bytes] = set()

    def first(
        self, image: Image, seen: ClusterHistory | None = None
    ) -> public.WatchClusterResponse:
        """The current state of everything watched; discards pending changes. ``seen`` is the
        history that the client knows from an earlier watch."""
        for pending in (
            self._changed_nodes,
            self._removed_nodes,
            self._changed_topics,
            self._removed_topics,
        ):
            pending.clear()
        topics = [topic for topic in image.topics.values() if self._wants(topic)]
        return public.WatchClusterResponse(
            version=image.version,
            complete=True,
            cluster_id=image.cluster_id,
            history=ClusterHistory.of(image).encode(),
            diverged=seen is not None and seen.diverges_from(image),
            nodes=node_messages(image, self._voters.items(), self._listener),
            topics=[
                topic_message(topic, self._access, with_isr=False)
                for topic in sorted(topics, key=lambda topic: topic.name)
            ],
            missing_topics=sorted(self._names - {topic.name for topic in topics}),
        )

    def note(self, delta: Delta) -> bool:
        """Record a change of the image; returns True if there is anything to send."""
        self._changed_nodes |= delta.changed_node_ids
        self._removed_nodes |= {node.node_id for node in delta.removed_nodes}
        for topic_id in delta.changed_topic_ids:
            topic = delta.image.topics[topic_id]
            if self._wants(topic) and _differs(delta.previous.topics.get(topic_id), topic):
                self._changed_topics.add(topic_id)
        self._removed_topics |= {
            topic.topic_id for topic in delta.removed_topics if self._wants(topic)
        }
        return bool(
            self._changed_nodes
            or self._removed_nodes
            or self._changed_topics
            or self._removed_topics
        )

    @property
    def has_removed_topics(self) -> bool:
        """True if the next message reports a deleted topic."""
        return bool(self._removed_topics)

    def take(self, image: Image) -> public.WatchClusterResponse:
        """The current state of everything that changed since the last message."""
        response = public.WatchClusterResponse(
            version=image.version,
            cluster_id=image.cluster_id,
            history=ClusterHistory.of(image).encode(),
        )
        for node_id in sorted(self._changed_nodes | self._removed_nodes):
            node = image.nodes.get(node_id)
            if node is not None:
                response.nodes.append(node_message(node, self._listener))
            elif node_id in self._voters:
                response.nodes.append(
                    metadata_node_message(node_id, self._voters[node_id], self._listener)
                )
            else:
                response.removed_node_ids.append(node_id)
        for topic_id in sorted(self._changed_topics | self._removed_topics):
            topic = image.topics.get(topic_id)
            if topic is not None:
                response.topics.append(topic_message(topic, self._access, with_isr=False))
            else:
                response.removed_topic_ids.append(topic_id)
        self._changed_nodes.clear()
        self._removed_nodes.clear()
        self._changed_topics.clear()
        self._removed_topics.clear()
        return response

    def _wants(self, topic: TopicState) -> bool:
        is_watched = self._all_topics or topic.name in self._names
        return is_watched and self._access.permits(TOPIC, topic.name)


def in_parts(
    response: public.WatchClusterResponse, bytes_max: int = MESSAGE_BYTES
) -> Iterator[public.WatchClusterResponse]:
    """Split a response into messages of limited size. A topic that is neither in the first part nor
    among its missing topics is in a later part, so clients wait for it."""
    if response.ByteSize() <= bytes_max:
        yield response
        return
    topics = list(response.topics)
    del response.topics[:]
    part = response
    size = part.ByteSize()
    for topic in topics:
        topic_size = topic.ByteSize()
        if part.topics and size + topic_size > bytes_max:
            yield part
            part = public.WatchClusterResponse(
                version=response.version, cluster_id=response.cluster_id
            )
            size = 0
        part.topics.append(topic)
        size += topic_size
    yield part


def _differs(before: TopicState | None, after: TopicState) -> bool:
    """Return True if clients can see a difference. Watch messages do not include the ISR."""
    if (
        before is None
        or before.configs != after.configs
        or len(before.partitions) != len(after.partitions)
    ):
        return True
    return any(
        old is not new
        and (old.leader_id, old.leader_epoch, old.replicas)
        != (new.leader_id, new.leader_epoch, new.replicas)
        for old, new in zip(before.partitions, after.partitions, strict=True)
    )
