"""Rewrites the batches of transactions that have ended, so that they no longer need a marker.

The new batches have no transactional attribute. They keep their offsets, producer id and sequence
numbers.
"""

from millstream.record import BatchHeader, build_batch
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL
from millstream_server.storage.batches import kafka_batches
from millstream_server.storage.batches.compacted_batches import placed_like


def as_ordinary(batch: bytes, header: BatchHeader) -> bytes:
    """Return a committed batch with all its records."""
    payload = batch[header.payload_start :]
    if header.is_kafka:
        inner = kafka_batches.read_header(payload, 0)
        inner = inner._replace(attributes=inner.attributes & ~ATTRIBUTE_TRANSACTIONAL)
        payload = kafka_batches.build(inner, payload[kafka_batches.RECORDS_AT :])
    attributes = header.attributes & ~ATTRIBUTE_TRANSACTIONAL
    return _built(payload, header._replace(attributes=attributes))


def emptied(header: BatchHeader) -> bytes:
    """Return an aborted batch without its records."""
    time_ms = header.base_timestamp_ms
    return _built(b"", header._replace(attributes=0, record_count=0, max_timestamp_ms=time_ms))


def _built(payload: bytes, header: BatchHeader) -> bytes:
    data = build_batch(
        payload,
        record_count=header.record_count,
        last_offset_delta=header.last_offset_delta,
        attributes=header.attributes,
        base_timestamp_ms=header.base_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
    )
    return placed_like(data, header)
