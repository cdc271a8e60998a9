"""Commits offset 0 for groups in partitions that were added to their topics.

With ``auto.offset.reset=latest`` a consumer starts at the end of a partition that has no committed
offset. That is right for partitions that existed before the group. In a partition added later, the
group would skip everything written before a member learns of the partition. So the coordinator
commits offset 0 there before it assigns the partition. To recognise added partitions, each group
stores how many partitions of its topics it knows.

A group that never commits must not get offsets this way: it would read the whole partition again at
every start. So while a group has no committed offsets, added partitions only stay unknown to it.
Offset 0 is then provisional. Millstream's SDKs start there, and Kafka's clients see no offset, as
in Kafka. The provisional offsets are committed if the group commits within a grace period. They are
dropped after that period, or when the last member leaves on purpose.

The grace period is ``max.poll.interval.ms`` plus ten minutes.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from millstream_server.coordinator.groups.state.changes import GroupResultBuilder
from millstream_server.coordinator.groups.state.group import ConsumerGroup
from millstream_server.coordinator.groups.state.records import (
    CommittedOffset,
    CommittedOffsetRecord,
    GroupMetadataRecord,
    Partition,
)
from millstream_server.coordinator.groups.state.topics import TopicInfo
from millstream_server.coordinator.shards.state_machine import Moment


def known_counts(group: ConsumerGroup) -> dict[bytes, int]:
    """How many partitions of each topic the group knows."""
    metadata = group.metadata
    if metadata is None:
        return {}
    if metadata.known_topics or not metadata.target_epoch:
        return dict(metadata.known_topics)
    # Stored by an older version, which did not keep the counts. All partitions are in the target.
    return assigned_counts(group)


def assigned_counts(group: ConsumerGroup) -> dict[bytes, int]:
    """Number of partitions of each topic in the group's target assignment."""
    counts: dict[bytes, int] = {}
    for target in group.targets.values():
        for topic_id, number in target:
            counts[topic_id] = max(counts.get(topic_id, 0), number + 1)
    return counts


def added_without_offset(group: ConsumerGroup, partitions: Iterable[Partition]) -> list[Partition]:
    """Return the given partitions that were added to their topic and are assigned, but have no
    committed offset yet."""
    known = known_counts(group)
    return [
        (topic_id, number)
        for topic_id, number in partitions
        if topic_id in known
        and number >= known[topic_id]
        and (topic_id, number) in group.owners
        and (topic_id, number) not in group.committed_offsets
    ]


def note_created(
    group: ConsumerGroup, topic_ids: Iterable[bytes], changes: GroupResultBuilder
) -> None:
    """Record that the group knows no partitions yet of these new topics, to which it already
    subscribes."""
    known = known_counts(group)
    created = [topic_id for topic_id in topic_ids if topic_id not in known]
    if created and group.metadata is not None:
        known_topics = tuple(sorted({**known, **dict.fromkeys(created, 0)}.items()))
        metadata = replace(group.metadata, known_topics=known_topics)
        changes.emit(GroupMetadataRecord(group.group_id, metadata))


def commit_start_of_added(
    group: ConsumerGroup,
    subscribed: Iterable[TopicInfo],
    existing: Mapping[bytes, TopicInfo],
    changes: GroupResultBuilder,
    now: Moment,
    *,
    grace: bool,
) -> tuple[tuple[bytes, int], ...]:
    """Commit offset 0 in the partitions that were added, if the group has offsets.
    Otherwise the partitions stay unknown to the group if ``grace`` is set. Returns the new
    partition counts to store."""
    known, commits = known_counts(group), group.has_offsets
    for topic in subscribed:
        before = known.setdefault(topic.topic_id, topic.partition_count)
        if grace and not commits:
            continue
        for number in range(before, topic.partition_count):
            if commits and (topic.topic_id, number) not in group.committed_offsets:
                start = CommittedOffset(0, commit_timestamp_ms=now.wall_ms)
                changes.emit(CommittedOffsetRecord(group.group_id, topic.topic_id, number, start))
        known[topic.topic_id] = topic.partition_count
    return tuple(sorted((key, count) for key, count in known.items() if key in existing))
