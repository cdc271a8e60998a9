"""What changed between two images, so that nodes need not compare everything."""

from collections.abc import Mapping

from msgspec import Struct, field

from millstream_metadata.image import Image, NodeState, TopicState

# The kinds of elections. A clean election chooses from the ISR or the ELR, and a preferred election
# chooses the preferred leader. An unclean election is ordered by an operator. A recovered election
# chooses the longest log after the ISR and the ELR have become empty.
CLEAN, PREFERRED, UNCLEAN, RECOVERED = "clean", "preferred", "unclean", "recovered"
ELECTION_KINDS = (CLEAN, PREFERRED, UNCLEAN, RECOVERED)


class LossyElection(Struct, frozen=True):
    """An election of a replica that was in neither the ISR nor the ELR."""

    topic_id: bytes
    partition: int
    leader_id: int
    # UNCLEAN or RECOVERED.
    kind: str
    # False if every log that may hold acknowledged records was compared, and these records had been
    # synced to disk (invariant 7, unclean restarts).
    possible_loss: bool


class Delta(Struct, frozen=True):
    """The difference between ``previous`` and ``image``. It names all changes, and nothing else."""

    previous: Image
    image: Image
    # Registrations added or changed, and those removed.
    changed_node_ids: frozenset[int] = frozenset()
    removed_nodes: tuple[NodeState, ...] = ()
    # Topics added or changed in any way; look them up in ``image.topics``.
    changed_topic_ids: frozenset[bytes] = frozenset()
    # Removed topics, as they were.
    removed_topics: tuple[TopicState, ...] = ()
    # (topic id, number) of partitions added or changed.
    changed_partitions: frozenset[tuple[bytes, int]] = frozenset()
    # (topic id, number) of partitions with a new archive pointer, which is not part of the topic.
    changed_pointers: frozenset[tuple[bytes, int]] = frozenset()
    # Shards that were added or got another owner.
    changed_shards: frozenset[int] = frozenset()
    # Another controller was elected.
    controller_changed: bool = False
    # Number of leaders elected, by kind. Empty if ``reset``.
    elections: Mapping[str, int] = field(default_factory=dict)
    lossy_elections: tuple[LossyElection, ...] = ()
    # True if a snapshot replaced the image, False if an entry changed it.
    reset: bool = False

    @property
    def security_changed(self) -> bool:
        """True if a credential, an ACL or a quota changed."""
        before, after = self.previous.security, self.image.security
        return before is not after and before != after

    @property
    def catalog_changed(self) -> bool:
        """True if an item of the catalog changed, such as an alert rule or a policy."""
        return self.previous.catalog.revision != self.image.catalog.revision

    @property
    def backups_changed(self) -> bool:
        """True if a backup, a restore or an erasure began or made progress."""
        before, after = self.previous.backups, self.image.backups
        return before is not after and before != after

    @property
    def empty(self) -> bool:
        """True if nothing changed that nodes act on, apart from the archive and backups."""
        return not (
            self.changed_node_ids
            or self.removed_nodes
            or self.changed_topic_ids
            or self.removed_topics
            or self.changed_shards
            or self.controller_changed
            or self.security_changed
            or self.catalog_changed
        )


def delta_between(previous: Image, image: Image, *, reset: bool = True) -> Delta:
    """Compare any two images. Takes time in proportion to their size."""
    return Delta(
        previous=previous,
        image=image,
        changed_node_ids=frozenset(
            node_id for node_id, node in image.nodes.items() if previous.nodes.get(node_id) != node
        ),
        removed_nodes=tuple(
            node for node_id, node in previous.nodes.items() if node_id not in image.nodes
        ),
        changed_topic_ids=frozenset(
            topic_id
            for topic_id, topic in image.topics.items()
            if (old := previous.topics.get(topic_id)) is not topic and old != topic
        ),
        removed_topics=tuple(
            topic for topic_id, topic in previous.topics.items() if topic_id not in image.topics
        ),
        changed_partitions=frozenset(_changed_partitions(previous, image)),
        changed_pointers=frozenset(
            key
            for key, pointer in image.archive.pointers.items()
            if previous.archive.pointers.get(key) != pointer
        ),
        changed_shards=frozenset(
            lease.shard
            for lease in image.shards
            if lease.shard >= len(previous.shards) or previous.shards[lease.shard] != lease
        ),
        controller_changed=previous.controller_epoch != image.controller_epoch,
        reset=reset,
    )


def _changed_partitions(previous: Image, image: Image) -> list[tuple[bytes, int]]:
    changed = []
    for topic_id, topic in image.topics.items():
        old = previous.topics.get(topic_id)
        if old is topic:
            continue
        known = old.partitions if old is not None else ()
        for partition in topic.partitions:
            number = partition.number
            if number >= len(known) or known[number] != partition:
                changed.append((topic_id, number))
    return changed
