"""The partitions that a member owns, is assigned, and is releasing. This module does no I/O."""

from collections.abc import Iterable, Mapping, Sequence

from millstream._client.offsets import TopicPartition
from millstream._group.types import GroupConfig, Owned
from millstream.v1 import group_coordinator_service_pb2 as pb


class Ownership:
    """The partitions of one member, each with the id of its topic."""

    def __init__(self) -> None:
        # All partitions that the application may be using; reported in heartbeats.
        self.owned: Owned = {}
        # Partitions that are still owned, but are being revoked.
        self.revoking: set[TopicPartition] = set()
        self._target: Owned = {}

    def assign(self, target: Owned) -> tuple[Owned, Owned]:
        """Store a new assignment from the coordinator, and ``reconcile`` the owned partitions."""
        self._target = target
        return self.reconcile()

    def reconcile(self) -> tuple[Owned, Owned]:
        """Compare the owned partitions with the assignment, and return (revoked, added).

        A partition whose topic id has changed is revoked first, and added again later.
        """
        added = {name: id_ for name, id_ in self._target.items() if name not in self.owned}
        leaving = {
            name: id_
            for name, id_ in self.owned.items()
            if self._target.get(name) != id_ and name not in self.revoking
        }
        self.revoking |= leaving.keys()
        self.owned.update(added)
        return leaving, added

    def release(self, names: Iterable[TopicPartition]) -> Owned:
        """Release partitions that the application no longer uses.

        Returns those that have been assigned again in the meantime. The member keeps them, because
        every heartbeat has reported them as owned.
        """
        kept: Owned = {}
        for name in names:
            if name not in self.revoking:
                continue
            self.revoking.discard(name)
            if self._target.get(name) == self.owned.get(name):
                kept[name] = self.owned[name]
            else:
                self.owned.pop(name, None)
        return kept

    def drop(self) -> Owned:
        """Drop all partitions, and return those that were owned."""
        lost = dict(self.owned)
        self.owned.clear()
        self.revoking.clear()
        self._target = {}
        return lost


def by_topic(owned: Mapping[TopicPartition, bytes]) -> list[pb.TopicPartitions]:
    """Partitions grouped by topic, as in the protocol."""
    grouped: dict[tuple[str, bytes], list[int]] = {}
    for (topic, partition), topic_id in sorted(owned.items()):
        grouped.setdefault((topic, topic_id), []).append(partition)
    return [
        pb.TopicPartitions(topic=topic, topic_id=topic_id, partitions=partitions)
        for (topic, topic_id), partitions in grouped.items()
    ]


def from_topics(topics: Iterable[pb.TopicPartitions]) -> Owned:
    """The inverse of ``by_topic``."""
    return {
        TopicPartition(entry.topic, partition): entry.topic_id
        for entry in topics
        for partition in entry.partitions
    }


def join_message(
    config: GroupConfig,
    member_id: str,
    member_epoch: int,
    owned: Owned,
    topics: Sequence[str],
    pattern: str,
) -> pb.Join:
    """The request to join the group."""
    return pb.Join(
        group_id=config.group_id,
        member_id=member_id,
        member_epoch=member_epoch,
        instance_id=config.instance_id,
        client_id=config.client_id,
        rack=config.rack,
        topics=topics,
        topic_pattern=pattern,
        assignor=config.assignor,
        session_timeout_ms=config.session_timeout_ms,
        rebalance_timeout_ms=config.poll_interval_ms_max,
        owned=by_topic(owned),
    )
