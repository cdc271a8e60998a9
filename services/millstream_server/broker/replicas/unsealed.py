"""Describes a replica's sealed and unsealed records to the size limits and to replication."""

from millstream_server.broker.replicas.context import BrokerContext
from millstream_server.broker.replicas.replica import Replica
from millstream_server.storage.log.log import Log
from millstream_server.storage.segment.sealed_segment import SealedSegment


def is_in_isr(context: BrokerContext, replica: Replica) -> bool:
    """Return True if this replica is in the ISR."""
    state = context.cluster.image.partition(*replica.log.key)
    return state is not None and context.node_id in state.isr


def lasting_bytes(context: BrokerContext, replica: Replica) -> int | None:
    """Return how many unsealed bytes count in full towards the size limits, or None if all do."""
    backlog = context.sealing.lasting_backlog
    key = replica.log.key
    if not (replica.settings.sealing or backlog.awaits_compaction(key)):
        return None
    if not is_in_isr(context, replica):
        return 0
    if (
        context.disk.free_bytes < context.disk.reserve_bytes
        and context.sealing.backlog.stuck_reason
    ):
        return None  # Only a deletion can free the space that sealing needs.
    return backlog.bytes_of(key)


def copyable_segment(log: Log, offset: int) -> SealedSegment | None:
    """Return the sealed segment that contains an offset, unless its files have truncated rows."""
    segment = log.segments.holding(offset)
    if not isinstance(segment, SealedSegment) or segment.is_truncated:
        return None
    return segment if offset >= segment.base_offset else None


def has_sealable_backlog(context: BrokerContext, replica: Replica) -> bool:
    """Return True if a segment is due to be sealed, and needs no further records for that."""
    log = replica.log
    segments = log.segments.all
    oldest = next((segment for segment in segments if not segment.name.is_sealed), None)
    if oldest is None:  # The writer thread is in the middle of a truncation, or of adding a copy.
        return False
    if oldest is segments[-1]:
        return oldest.size >= context.config.seal_bytes and not log.unstable.starts
    return oldest.tail.next_offset <= min(replica.last_stable_offset, log.recovery_point)
