"""Relates a replica's log to the archive, as this broker's image describes it."""

from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica


def archived_end(context: BrokerContext, replica: Replica) -> int:
    """Return the offset up to which the archive is known to match this log, or 0.

    Two logs that have the same leader epoch at an offset are equal up to it (KIP-101). After an
    unclean election, the archive may hold other records at this log's offsets.
    """
    log = replica.log
    state = replica.state
    pointer = context.cluster.image.archive.pointer(*log.key)
    if pointer is None or not pointer.segment_count:
        return 0
    end = min(pointer.end_offset, state.high_watermark)
    if log.epochs.epoch_of(end - 1) == pointer.last_epoch:
        return end
    # A follower that is catching up has not reached that epoch, so it relies on its leader.
    leader_epoch, leader_end = replica.leader_archived_end
    return min(end, leader_end) if leader_epoch == state.leader_epoch else 0


def evictable_end(context: BrokerContext, replica: Replica) -> int:
    """Return the offset below which this replica may evict its segments, or 0."""
    log = replica.log
    if not replica.settings.tiering or not context.archiving.allows_local_deletion:
        return 0
    pointer = context.cluster.image.archive.pointer(*log.key)
    if pointer is None or pointer.start_offset > log.start_offset or _is_stopped(context, replica):
        return 0
    return archived_end(context, replica)


def evictable_bytes(context: BrokerContext, replica: Replica) -> int:
    """Return the disk space that this replica can free without losing a record."""
    if not context.archiving.usable:
        return 0  # No segment can pass the check before its eviction.
    segments = replica.log.retention.segments_below(evictable_end(context, replica))
    return sum(segment.disk_bytes for segment in segments)


def deleted_end(context: BrokerContext, replica: Replica) -> int:
    """Return the offset below which an earlier leader has deleted the records, as far as the
    archive shows it. A failover can come before the followers have the new log start offset."""
    pointer = context.cluster.image.archive.pointer(*replica.log.key)
    if pointer is None or _is_stopped(context, replica):
        return 0
    known_end = max(replica.log.evicted_end, archived_end(context, replica))
    return min(pointer.start_offset, known_end)


def _is_stopped(context: BrokerContext, replica: Replica) -> bool:
    status = context.archiving.partitions.get(replica.log.key)
    return replica.log.failure is not None or (status is not None and bool(status.conflict))
