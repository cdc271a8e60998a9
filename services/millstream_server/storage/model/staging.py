"""Prepares a validated batch for writing.

Only the first 42 bytes of a batch are rewritten. The other bytes stay as the producer sent them.
"""

from millstream.record.batch import ATTRIBUTE_KAFKA, BROKER_BYTES, frame_prefix
from millstream_server.storage.model.appends import IncomingBatch, StagedBatch
from millstream_server.storage.model.producers import ProducerTable


def stage_batch(
    batch: IncomingBatch,
    head: bytes,
    base_offset: int,
    append_timestamp_ms: int,
    producers: ProducerTable,
) -> StagedBatch:
    """Frame a batch with ``head`` as its first bytes, and update the producer table."""
    data, header = batch
    producer_id = header.producer_id
    return StagedBatch(
        base_offset,
        base_offset + header.last_offset_delta + 1,
        b"".join((frame_prefix(len(data)), head, memoryview(data)[BROKER_BYTES:])),
        header.max_timestamp_ms,
        append_timestamp_ms,
        producer_id,
        producers.advance(header, base_offset, append_timestamp_ms) if producer_id else None,
        header.attributes & ATTRIBUTE_KAFKA != 0,
    )
