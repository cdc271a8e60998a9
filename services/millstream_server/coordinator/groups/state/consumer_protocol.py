"""The subscriptions and assignments that consumers in classic groups send to one another.

A rebalance treats them as opaque bytes. They are parsed only to describe a group, and to find out
which offsets are in use. Every version begins with its version number and the topics, and the
remaining fields are not needed here.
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
_HEAD = struct.Struct(">hI")
# Empty and not null, which some clients cannot parse.
_NO_USER_DATA = struct.pack(">i", 0)


def topics_of(group: ConsumerGroup, member: ClassicMember) -> tuple[str, ...] | None:
    """Return the sorted names of the topics that a member subscribes to, or None if its
    subscription cannot be parsed."""
    if not _has_consumers(group):
        return None
    data = member.offer(group.assignor) or member.protocols[0][1]
    names, at = set(), _HEAD.size
    try:
        for _ in range(_topic_count(data)):
            name, at = _read_name(data, at)
            names.add(name)
    except (struct.error, ValueError):
        return None
    return tuple(sorted(names))


def partitions_of(group: ConsumerGroup, member_id: str, topics: TopicIndex) -> Partitions:
    """Return the existing partitions that are assigned to a member. The set is empty if the
    assignment is not known or cannot be parsed."""
    if not _has_consumers(group) or group.state is not GroupState.STABLE:
        return NO_PARTITIONS
    data, at = group.classic_assignments.get(member_id, b""), _HEAD.size
    found: set[Partition] = set()
    try:
        for _ in range(_topic_count(data)):
            name, at = _read_name(data, at)
            (count,) = struct.unpack_from(">I", data, at)
            numbers = set(struct.unpack_from(f">{count}I", data, at + 4))
            at += 4 + 4 * count
            if topic := topics.by_name.get(name):
                found.update((topic.topic_id, n) for n in numbers if n < topic.partition_count)
    except (struct.error, ValueError):
        return NO_PARTITIONS
    return frozenset(found)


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


def _topic_count(data: bytes) -> int:
    count: int = _HEAD.unpack_from(data)[1]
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
