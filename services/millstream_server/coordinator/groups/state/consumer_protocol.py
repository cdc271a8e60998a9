"""The subscriptions and assignments that consumers in classic groups send to one another.

A rebalance treats them as opaque bytes. They are parsed only to describe a group, and to find out
which offsets and partitions are in use. Every version begins with its version number and the
topics. From version 1 on, a subscription also has the partitions that its member still owns.
"""

import struct
from collections.abc import Mapping, Sequence

from millstream_server.coordinator.groups.state.group import ConsumerGroup, GroupState
from millstream_server.coordinator.groups.state.records import (
    NO_PARTITIONS,
    ClassicMember,
    Partition,
    Partitions,
)
from millstream_server.coordinator.groups.state.topics import TopicIndex

CONSUMER = "consumer"
_VERSION = struct.Struct(">h")
_HEAD = struct.Struct(">hI")
# Empty and not null, which some clients cannot parse.
_NO_USER_DATA = struct.pack(">i", 0)


def topics_of(group: ConsumerGroup, member: ClassicMember) -> tuple[str, ...] | None:
    """Return the sorted names of the topics that a member subscribes to, or None if its
    subscription cannot be parsed."""
    if not _has_consumers(group):
        return None
    try:
        names, _ = _read_topics(_subscription(group, member))
    except struct.error, ValueError:
        return None
    return tuple(sorted(names))


def partitions_of(group: ConsumerGroup, member_id: str, topics: TopicIndex) -> Partitions:
    """Return the existing partitions that are assigned to a member. The set is empty if the
    assignment is not known or cannot be parsed."""
    if not _has_consumers(group) or group.state is not GroupState.STABLE:
        return NO_PARTITIONS
    try:
        return _assigned(group, member_id, topics)
    except struct.error, ValueError:
        return NO_PARTITIONS


def may_be_reading(
    group: ConsumerGroup, member_id: str, partition: Partition, topics: TopicIndex
) -> bool:
    """Return True unless a member is known to have no position in a partition.

    During a cooperative rebalance, a member keeps the partitions of its last assignment. It also
    still has those that it named in its join, until it has processed the new assignment.
    """
    if not _has_consumers(group):
        return True
    subscription = _subscription(group, group.classic_members[member_id])
    try:
        return partition in _assigned(group, member_id, topics) | _owned(subscription, topics)
    except struct.error, ValueError:
        return True


def encode_subscription(names: Sequence[str]) -> bytes:
    """A subscription in version 0."""
    return b"".join((_HEAD.pack(0, len(names)), *map(_encode_name, names), _NO_USER_DATA))


def encode_assignment(partitions: Mapping[str, Sequence[int]]) -> bytes:
    """An assignment in version 0, from partition numbers by topic name."""
    topics = (
        _encode_name(name) + struct.pack(f">I{len(numbers)}I", len(numbers), *numbers)
        for name, numbers in partitions.items()
    )
    return b"".join((_HEAD.pack(0, len(partitions)), *topics, _NO_USER_DATA))


def _has_consumers(group: ConsumerGroup) -> bool:
    return group.classic is not None and group.classic.protocol_type == CONSUMER


def _subscription(group: ConsumerGroup, member: ClassicMember) -> bytes:
    return member.offer(group.assignor) or member.protocols[0][1]


def _assigned(group: ConsumerGroup, member_id: str, topics: TopicIndex) -> Partitions:
    data = group.classic_assignments.get(member_id)
    return _read_partitions(data, _VERSION.size, topics) if data else NO_PARTITIONS


def _owned(subscription: bytes, topics: TopicIndex) -> Partitions:
    if _VERSION.unpack_from(subscription)[0] < 1:
        return NO_PARTITIONS
    _, at = _read_topics(subscription)
    (user_data_size,) = struct.unpack_from(">i", subscription, at)
    return _read_partitions(subscription, at + 4 + max(0, user_data_size), topics)


def _read_topics(subscription: bytes) -> tuple[set[str], int]:
    """Return the subscribed topics, and the position after them."""
    names, at = set(), _HEAD.size
    for _ in range(_topic_count(subscription, _VERSION.size)):
        name, at = _read_name(subscription, at)
        names.add(name)
    return names, at


def _read_partitions(data: bytes, at: int, topics: TopicIndex) -> Partitions:
    """Read a list of topics with partition numbers, and return the partitions that exist."""
    found: set[Partition] = set()
    topic_count = _topic_count(data, at)
    at += 4
    for _ in range(topic_count):
        name, at = _read_name(data, at)
        (count,) = struct.unpack_from(">I", data, at)
        numbers = set(struct.unpack_from(f">{count}I", data, at + 4))
        at += 4 + 4 * count
        if topic := topics.by_name.get(name):
            found.update((topic.topic_id, n) for n in numbers if n < topic.partition_count)
    return frozenset(found)


def _topic_count(data: bytes, at: int) -> int:
    count: int = struct.unpack_from(">I", data, at)[0]
    if count > len(data):
        raise ValueError("more topics than bytes")
    return count


def _read_name(data: bytes, at: int) -> tuple[str, int]:
    end = at + 2 + struct.unpack_from(">H", data, at)[0]
    if not at + 2 < end <= len(data):
        raise ValueError("a name is empty or truncated")
    return data[at + 2 : end].decode(), end


def _encode_name(name: str) -> bytes:
    data = name.encode()
    return struct.pack(">H", len(data)) + data
