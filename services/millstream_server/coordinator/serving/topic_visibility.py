"""Removes the topics that a caller may not see from the responses of a coordinator."""

from collections.abc import Callable
from typing import Any

from millstream.v1 import group_coordinator_service_pb2 as pb
from millstream_server.runtime.rpc.access import TOPIC, Access, Operation


def may_read(access: Access, topic_id: bytes) -> bool:
    """Return False for a topic whose partitions are withheld from a member."""
    return access.permits(TOPIC, topic_id, Operation.READ)


def hide_in_assignment(assignment: pb.Assignment, access: Access) -> None:
    """Withhold the topics that a pattern has selected, but that the member may not read."""
    if access.restricted:
        for entries in (assignment.partitions, assignment.pending):
            _keep(entries, lambda entry: may_read(access, entry.topic_id))


def ignore_hidden_names(owned: Any, access: Access) -> None:
    """Treat the name of a hidden topic in a member's report like the name of a missing topic."""
    if access.restricted:
        _keep(owned, lambda topic: bool(topic.topic_id) or access.permits(TOPIC, topic.topic))


def hide_in_offsets(response: pb.FetchOffsetsResponse, access: Access) -> None:
    """Keep the offsets of the topics that the caller may describe."""
    if access.restricted:
        _keep(response.offsets, lambda offset: access.permits(TOPIC, offset.topic))


def hide_in_group(group: pb.DescribeGroupResponse, access: Access) -> None:
    """Keep the subscriptions and partitions of the topics that the caller may describe."""
    if not access.restricted:
        return
    assignments = (entries for member in group.members for entries in (member.owned, member.target))
    for entries in (group.pending_offsets, *assignments):
        _keep(entries, lambda entry: access.permits(TOPIC, entry.topic))
    for names in (
        *(member.topics for member in group.members),
        *(sample.topics for sample in group.history),
    ):
        _keep(names, lambda name: access.permits(TOPIC, name))


def _keep(entries: Any, is_kept: Callable[[Any], bool]) -> None:
    for index in reversed(range(len(entries))):
        if not is_kept(entries[index]):
            del entries[index]
