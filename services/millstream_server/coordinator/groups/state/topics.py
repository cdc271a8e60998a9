"""The topics that groups can subscribe to.

A new index is created from each image in which topics were added, deleted or got more partitions.
"""

from collections.abc import Iterable, Mapping
from hashlib import blake2b

from msgspec import Struct

from millstream_metadata.image import Image
from millstream_metadata.partitions.redundancy import enclosing
from millstream_server.coordinator.groups.state.records import MemberMetadata
from millstream_server.coordinator.groups.state.topic_pattern import TopicPattern


class TopicInfo(Struct, frozen=True):
    """What the assignors need to know about a topic."""

    topic_id: bytes
    name: str
    partition_count: int
    # An internal topic matches only a pattern that spells out its name.
    internal: bool = False
    # Racks of each partition's replicas; empty if racks are not known.
    racks: tuple[frozenset[str], ...] = ()


class TopicIndex:
    """Existing topics by name and id. Immutable."""

    def __init__(self, topics: Iterable[TopicInfo] = ()) -> None:
        self.by_name: Mapping[str, TopicInfo] = {topic.name: topic for topic in topics}
        self.by_id: Mapping[bytes, TopicInfo] = {
            topic.topic_id: topic for topic in self.by_name.values()
        }
        self._matched: dict[str, frozenset[bytes]] = {}

    def subscribed(self, member: MemberMetadata) -> frozenset[bytes]:
        """Ids of the existing topics that a member subscribes to."""
        named = frozenset(
            topic.topic_id for name in member.topics if (topic := self.by_name.get(name))
        )
        if not member.topic_pattern:
            return named
        return named | self._match(member.topic_pattern)

    def fingerprint(self, members: Iterable[MemberMetadata]) -> int:
        """A 64-bit hash that changes when a subscribed topic is created, deleted or gets more
        partitions."""
        distinct = {(member.topics, member.topic_pattern): member for member in members}
        ids: set[bytes] = set()
        for member in distinct.values():
            ids |= self.subscribed(member)
        digest = blake2b(digest_size=8)
        for topic_id in sorted(ids):
            digest.update(topic_id + self.by_id[topic_id].partition_count.to_bytes(4, "big"))
        return int.from_bytes(digest.digest(), "big")

    def _match(self, pattern: str) -> frozenset[bytes]:
        matched = self._matched.get(pattern)
        if matched is None:
            compiled = TopicPattern(pattern)
            matched = self._matched[pattern] = frozenset(
                topic.topic_id
                for topic in self.by_name.values()
                if (not topic.internal or topic.name in pattern) and compiled.matches(topic.name)
            )
        return matched


def index_of(image: Image) -> TopicIndex:
    """The topics in an image."""
    racks = {node.node_id: enclosing(node.rack) for node in image.nodes.values() if node.rack}
    return TopicIndex(
        TopicInfo(
            topic.topic_id,
            topic.name,
            len(topic.partitions),
            topic.internal,
            tuple(
                frozenset(rack for node in partition.replicas for rack in racks.get(node, ()))
                for partition in topic.partitions
            )
            if racks
            else (),
        )
        for topic in image.topics.values()
    )
