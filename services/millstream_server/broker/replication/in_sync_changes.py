"""Decides which ISR a leader proposes, based on the progress of its followers.

The functions do no I/O, and times are monotonic milliseconds. They implement invariants 4 (ISR
changes), 7 (unclean restarts) and 12 (joining the ISR).

An ISR member that has not reported in this leader epoch may be the former leader: a live broker
that lost the leadership to a reassignment, a drain or a preferred election, and does not know it
yet. That broker keeps responding to clients until its node session expires, so the high watermark
must wait for it until then (invariant 3, node sessions).
"""

from collections.abc import Mapping
from typing import Self

from msgspec import Struct, field

from millstream_metadata.image import Image
from millstream_server.broker.state.partition import Partition


class Brokers(Struct, frozen=True):
    """The brokers as the leader's image shows them."""

    # The node epochs of the brokers that may join an ISR, because they are neither fenced nor
    # shutting down (invariant 12, joining the ISR).
    eligible: Mapping[int, int]
    # The ids of the brokers that are being drained.
    draining: frozenset[int] = frozenset()
    # The session timeout of each broker.
    session_ms: Mapping[int, int] = field(default_factory=dict)

    @classmethod
    def of(cls, image: Image) -> Self:
        """Collect the state of the brokers from an image."""
        nodes = image.nodes.values()
        return cls(
            {node.node_id: node.epoch for node in nodes if node.may_lead},
            frozenset(node.node_id for node in nodes if node.shutting_down and not node.fenced),
            {node.node_id: node.session_timeout_ms for node in nodes},
        )


def wanted_in_sync(
    partition: Partition, brokers: Brokers, now_ms: int, lag_ms_max: int
) -> tuple[int, ...] | None:
    """Return the ISR to propose, or None if the ISR should stay as it is."""
    if partition.recovering:
        return _end_of_recovery(partition, brokers.eligible, now_ms, lag_ms_max)
    committed = partition.in_sync.committed
    wanted = [
        node_id
        for node_id in partition.replicas
        if node_id == partition.node_id
        or (
            _stays(partition, node_id, brokers, now_ms, lag_ms_max)
            if node_id in committed
            else _joins(partition, node_id, brokers, now_ms, lag_ms_max)
        )
    ]
    target = partition.target
    enough = len(target.intersection(wanted)) >= partition.target_in_sync_min
    # Even if fewer target replicas would be enough, wait for all that are available.
    enough = enough and all(
        replica_id in wanted or replica_id not in brokers.eligible for replica_id in target
    )
    if enough and partition.node_id in target < set(partition.replicas):
        # Complete the reassignment: remove the old replicas, except a possible former leader.
        wanted = [
            replica_id
            for replica_id in wanted
            if replica_id in target or not _has_reported(partition, replica_id)
        ]
    return tuple(wanted) if committed != frozenset(wanted) else None


def _joins(
    partition: Partition, node_id: int, brokers: Brokers, now_ms: int, lag_ms_max: int
) -> bool:
    """Return True if a follower may join the ISR. While the high watermark is stalled, a lagging
    follower can reach it. Without the check of its lag, it would join and be removed again at
    once."""
    return (
        partition.followers.is_known(node_id, brokers.eligible)
        and partition.may_join(node_id)
        and partition.lag_ms(node_id, now_ms) <= lag_ms_max
    )


def _stays(
    partition: Partition, node_id: int, brokers: Brokers, now_ms: int, lag_ms_max: int
) -> bool:
    lag_ms = partition.lag_ms(node_id, now_ms)
    if not _has_reported(partition, node_id):
        return lag_ms <= max(lag_ms_max, brokers.session_ms.get(node_id, 0))
    # If the whole cluster stops, a draining follower may be the next leader after the restart.
    is_released = node_id in brokers.draining and not partition.handing_over
    return lag_ms <= lag_ms_max and not is_released


def _has_reported(partition: Partition, node_id: int) -> bool:
    """Return True if a follower has reported in this leader epoch, and so knows the leader."""
    return partition.followers.node_epoch(node_id) > 0


def _end_of_recovery(
    partition: Partition, eligible: Mapping[int, int], now_ms: int, lag_ms_max: int
) -> tuple[int, ...] | None:
    """Return the ISR that ends the partition's recovery, or None if it is too early.

    Followers may truncate committed records only until the leader's first ISR update (invariant 7,
    unclean restarts, and invariant 14, divergence). The leader therefore gives the available
    followers up to ``lag_ms_max`` to truncate.
    """
    looked_ms = partition.followers.looked_ms
    if looked_ms is None:
        return None
    all_truncated = all(
        node_id == partition.node_id
        or node_id not in eligible
        or partition.followers.is_known(node_id, eligible)
        for node_id in partition.replicas
    )
    return (partition.node_id,) if all_truncated or now_ms - looked_ms > lag_ms_max else None
