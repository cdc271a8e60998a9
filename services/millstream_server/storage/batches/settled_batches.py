"""Rewrites the batches of transactions that have ended, so that they no longer need a marker.

The new batches have no transactional attribute. They keep their offsets, producer id and sequence
numbers.
"""

from millstream.record import BatchHeader
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream_server.storage.batches import kafka_batches
from millstream_server.storage.batches.compacted_batches import stored_batch


def as_ordinary(batch: bytes, header: BatchHeader) -> bytes:
    """Return a committed batch with all its records."""
    payload = batch[header.payload_start :]
    if header.is_kafka:
        inner = kafka_batches.read_header(payload, 0)
        inner = inner._replace(attributes=inner.attributes & ~ATTRIBUTE_TRANSACTIONAL)
        payload = kafka_batches.build(inner, payload[kafka_batches.RECORDS_AT :])
    attributes = header.attributes & ~ATTRIBUTE_TRANSACTIONAL
    return stored_batch(payload, header._replace(attributes=attributes))


def emptied(header: BatchHeader, *, keep_transaction: bool = False) -> bytes:
    """Return a batch without its records. With ``keep_transaction``, it still needs its marker."""
    attributes = header.attributes & ATTRIBUTE_TRANSACTIONAL if keep_transaction else 0
    time_ms = header.base_timestamp_ms
    return stored_batch(
        b"", header._replace(attributes=attributes, record_count=0, max_timestamp_ms=time_ms)
    )
