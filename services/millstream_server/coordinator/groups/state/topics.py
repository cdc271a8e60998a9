"""The topics that groups can subscribe to.

A new index is created from each image in which topics were added, deleted or got more partitions.
"""

from collections.abc import Iterable, Mapping
from hashlib import blake2b

from msgspec import Struct

from millstream_metadata.image import Image, TopicState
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


class _Matches(Struct, frozen=True):
    pattern: TopicPattern
    topic_ids: frozenset[bytes]


class TopicIndex:
    """Existing topics by name and id. Immutable."""

    def __init__(
        self, topics: Iterable[TopicInfo] = (), former: "TopicIndex | None" = None
    ) -> None:
        """With ``former``, the patterns that it has matched are applied only to new topics."""
        self.by_name: Mapping[str, TopicInfo] = {topic.name: topic for topic in topics}
        self.by_id: Mapping[bytes, TopicInfo] = {
            topic.topic_id: topic for topic in self.by_name.values()
        }
        self._matched: dict[str, _Matches] = {}
        # Not ``former`` itself, which would keep all earlier indexes alive.
        self._former_by_id = former.by_id if former else {}
        self._former_matched = former._matched if former else {}
        self._changed = _changed_ids(self._former_by_id, self.by_id)

    def changed_since(self, former: "TopicIndex") -> frozenset[bytes]:
        """Ids of the topics that were created or deleted, or that got more partitions."""
        if former.by_id is self._former_by_id:
            return self._changed
        return _changed_ids(former.by_id, self.by_id)

    def subscribed(self, member: MemberMetadata) -> frozenset[bytes]:
        """Ids of the existing topics that a member subscribes to."""
        named = frozenset(
            topic.topic_id for name in member.topics if (topic := self.by_name.get(name))
        )
        if not member.topic_pattern:
            return named
        return named | self._match(member.topic_pattern)

    def subscribed_by_any(self, members: Iterable[MemberMetadata]) -> frozenset[bytes]:
        """Ids of the existing topics that at least one of the members subscribes to."""
        distinct = {(member.topics, member.topic_pattern): member for member in members}
        return frozenset[bytes]().union(*map(self.subscribed, distinct.values()))

    def fingerprint(self, members: Iterable[MemberMetadata]) -> int:
        """A 64-bit hash that changes when a subscribed topic is created, deleted or gets more
        partitions."""
        digest = blake2b(digest_size=8)
        for topic_id in sorted(self.subscribed_by_any(members)):
            digest.update(topic_id + self.by_id[topic_id].partition_count.to_bytes(4, "big"))
        return int.from_bytes(digest.digest(), "big")

    def _match(self, pattern: str) -> frozenset[bytes]:
        if pattern not in self._matched:
            if (former := self._former_matched.get(pattern)) is None:
                compiled, kept = TopicPattern(pattern), frozenset[bytes]()
                untried: Iterable[TopicInfo] = self.by_id.values()
            else:
                compiled, kept = former.pattern, former.topic_ids - self._changed
                untried = filter(None, map(self.by_id.get, self._changed))
            found = kept.union(
                topic.topic_id
                for topic in untried
                if (not topic.internal or topic.name in pattern) and compiled.matches(topic.name)
            )
            self._matched[pattern] = _Matches(compiled, found)
        return self._matched[pattern].topic_ids


def _changed_ids(
    before: Mapping[bytes, TopicInfo], after: Mapping[bytes, TopicInfo]
) -> frozenset[bytes]:
    return frozenset(before.keys() - after.keys()).union(
        topic_id
        for topic_id, topic in after.items()
        if (known := before.get(topic_id)) is None or known.partition_count != topic.partition_count
    )


class TopicIndexer:
    """Derives each index from the one before, so that creating a topic stays cheap among many."""

    def __init__(self) -> None:
        self.index = TopicIndex()
        self._topics: Mapping[bytes, TopicState] = {}
        self._racks: Mapping[int, Iterable[str]] = {}

    def update(self, image: Image) -> TopicIndex:
        """Replace ``index`` with the topics in an image, and return it."""
        racks = {node.node_id: enclosing(node.rack) for node in image.nodes.values() if node.rack}
        # Images share the topics that have not changed.
        known, infos = self._topics if racks == self._racks else {}, self.index.by_id
        topics = [
            infos[topic_id] if known.get(topic_id) is topic else _info_of(topic, racks)
            for topic_id, topic in image.topics.items()
        ]
        self.index, self._topics, self._racks = TopicIndex(topics, self.index), image.topics, racks
        return self.index


def _info_of(topic: TopicState, racks: Mapping[int, Iterable[str]]) -> TopicInfo:
    partition_racks = (
        frozenset(rack for node in partition.replicas for rack in racks.get(node, ()))
        for partition in topic.partitions
    )
    return TopicInfo(
        topic.topic_id,
        topic.name,
        len(topic.partitions),
        topic.internal,
        tuple(partition_racks) if racks else (),
    )
