"""Chooses the most complete log for an unclean election, from the brokers' reports.

The image does not describe the logs of replicas that have left the ISR, so the controller asks
their brokers before it decides. This module has only pure functions.
"""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

from millstream_metadata.image import EMPTY_IMAGE, Image, PartitionState
from millstream_protocol.errors import Reason, ServiceError


class LogExtent(NamedTuple):
    """How complete a log is. As in KIP-966, the leader epoch counts before the offset, because a
    former leader may have many records that were never acknowledged."""

    last_epoch: int
    end_offset: int


#: A broker's logs by topic id and partition. None stands for a log that is offline.
BrokerLogs = Mapping[tuple[bytes, int], LogExtent | None]
_EMPTY = LogExtent(0, 0)


class ReplicaLogs(Struct, frozen=True):
    """The logs of the brokers that responded, and the image from before they were asked."""

    image: Image
    by_broker: Mapping[int, BrokerLogs]


NO_LOGS = ReplicaLogs(EMPTY_IMAGE, {})


def candidate_ids(image: Image, partition: PartitionState) -> list[int]:
    """Return the replicas among which an unclean election chooses. A replica with a corrupt log is
    never chosen: leading would truncate its log, and only an operator may order that, by naming the
    replica (invariant 34, recovery)."""
    return [
        replica_id
        for replica_id in partition.replicas
        if replica_id not in partition.damaged
        and (node := image.nodes.get(replica_id)) is not None
        and node.may_lead
    ]


def most_complete(
    image: Image, topic_id: bytes, partition: PartitionState, logs: ReplicaLogs
) -> int:
    """Return the first candidate with the most complete log. Raises ServiceError if there is none,
    or if the log of a candidate is unknown, because that log could be the most complete."""
    key = (topic_id, partition.number)
    check_reported(image, key, logs)
    extents: dict[int, LogExtent] = {}
    for node_id in candidate_ids(image, partition):
        extent = logs.by_broker[node_id].get(key, _EMPTY)
        if extent is not None:
            # A replica can have begun an epoch without ever having had a record.
            extents[node_id] = extent if extent.end_offset else _EMPTY
    if not extents:
        raise ServiceError(
            Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE,
            "no replica with an intact log is available; to elect a replica with a corrupt "
            "log, specify its id",
        )
    return max(extents, key=lambda node_id: extents[node_id])


def check_reported(image: Image, key: tuple[bytes, int], logs: ReplicaLogs) -> None:
    """Raise ServiceError unless the logs of all candidates of a partition are known."""
    topic_id, number = key
    topic = image.topics[topic_id]
    for node_id in candidate_ids(image, topic.partitions[number]):
        if not _has_current_report(image, key, node_id, logs):
            raise ServiceError(
                Reason.ELIGIBLE_LEADERS_NOT_AVAILABLE,
                f"broker {node_id} has not reported its log of {topic.name}-{number}, which may be "
                "the most complete; try again, or specify the replica to elect",
            )


def _has_current_report(
    image: Image, key: tuple[bytes, int], node_id: int, logs: ReplicaLogs
) -> bool:
    """Return True if the broker has reported, and no restart or election has followed."""
    before = logs.image.partition(*key)
    now = image.partition(*key)
    if node_id not in logs.by_broker or before is None or now is None:
        return False
    is_same_process = logs.image.nodes[node_id].epoch == image.nodes[node_id].epoch
    return is_same_process and before.leader_epoch == now.leader_epoch
