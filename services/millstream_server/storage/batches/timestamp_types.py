"""Which timestamp the records of a stored batch have. Pure.

Every batch stores both the producer's timestamps and the append time. Readers get those that the
topic's *original* message.timestamp.type selects, which the metadata keeps when the setting
changes. While the setting has the other value, the leader marks each new batch as *retyped*, and
readers get the other timestamps for it. So a change never affects stored records, and topics whose
setting never changes have no marks.

The mark is bit 31 of ``base_sequence``, which no sequence uses. Unlike a new attribute bit, it does
not stop brokers and clients of older versions.
"""

from millstream.record import BatchHeader, build_batch, parse_header
from millstream.record.batch import SEQUENCE_MODULUS
from millstream_server.storage.model.appends import IncomingBatch

RETYPED = SEQUENCE_MODULUS


def is_retyped(header: BatchHeader) -> bool:
    """True if the batch does not have the topic's original timestamp type."""
    return header.base_sequence >= RETYPED


def has_append_time(header: BatchHeader, original_log_append_time: bool) -> bool:
    """True if the timestamp of the batch's records is its append time."""
    return is_retyped(header) != original_log_append_time


def retyped(batch: IncomingBatch) -> IncomingBatch:
    """A checked batch from a producer, with the mark."""
    data, header = batch
    marked = build_batch(
        data[header.payload_start :],
        record_count=header.record_count,
        base_timestamp_ms=header.base_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        attributes=header.attributes,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence | RETYPED,
    )
    return IncomingBatch(marked, parse_header(marked))
