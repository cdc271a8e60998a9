"""Determines which timestamp type applies to the records of a stored batch.

Every batch stores both the producer's timestamps and the append time. Consumers receive the type
that the topic's *original* message.timestamp.type selects. The metadata keeps that value when the
setting changes. While the setting has the other value, the leader flags each new batch as
*retyped*, and consumers receive the other timestamp type for that batch. A change therefore never
affects stored records, and a topic whose setting never changes has no flagged batches.

The flag is bit 31 of ``base_sequence``, which no sequence number uses. A new attribute bit would be
rejected by brokers and clients of older versions.
"""

from typing import TYPE_CHECKING

from millstream.record import BatchHeader, build_batch, parse_header
from millstream.record.batch import SEQUENCE_MODULUS

if TYPE_CHECKING:  # Search workers import this module, and must start quickly.
    from millstream_server.storage.model.appends import IncomingBatch

RETYPED = SEQUENCE_MODULUS


def is_retyped(header: BatchHeader) -> bool:
    """True if the batch does not have the topic's original timestamp type."""
    return header.base_sequence >= RETYPED


def has_append_time(header: BatchHeader, original_log_append_time: bool) -> bool:
    """True if the timestamp of the batch's records is its append time."""
    return is_retyped(header) != original_log_append_time


def retyped(batch: "IncomingBatch") -> "IncomingBatch":
    """Return a validated batch from a producer with the retyped flag set."""
    data, header = batch.data, batch.header
    flagged = build_batch(
        data[header.payload_start :],
        record_count=header.record_count,
        last_offset_delta=header.last_offset_delta,
        base_timestamp_ms=header.base_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        attributes=header.attributes,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence | RETYPED,
    )
    return type(batch)(flagged, parse_header(flagged))


def newest_record_ms(header: BatchHeader, log_append_time: bool) -> int | None:
    """Return the largest timestamp of a batch's records, or None if it has none for consumers.
    ``log_append_time`` is the topic's original timestamp type."""
    if not header.record_count or header.is_control:
        return None
    by_append = has_append_time(header, log_append_time)
    return header.append_timestamp_ms if by_append else header.max_timestamp_ms
