"""Removes the records below an offset from a stored batch."""

from millstream.record import BatchHeader
from millstream.record.batch import SEQUENCE_MODULUS
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.compacted_batches import (
    PAYLOAD_BYTES_MAX,
    columnar_payload,
    rows_of,
    stored_batch,
)
from millstream_server.storage.batches.payloads import compressed, uncompressed
from millstream_server.storage.batches.settled_batches import emptied
from millstream_server.storage.batches.timestamp_types import RETYPED


def trimmed(batch: bytes, header: BatchHeader, offset: int) -> list[bytes]:
    """Return batches that cover the same offsets, and have only the records from ``offset`` on.

    They keep the format, codec, producer and transaction. A batch that no consumer can decode loses
    all of its payload, because the bytes below the offset cannot be located.
    """
    if offset <= header.base_offset or header.is_control:
        return [batch]
    if offset < header.next_offset and header.record_count:
        try:
            return (_trim_kafka if header.is_kafka else _trim_columns)(batch, header, offset)
        except ValueError:
            pass
    return [emptied(header, keep_transaction=True)]


def _trim_columns(batch: bytes, header: BatchHeader, offset: int) -> list[bytes]:
    rows = rows_of(batch, header, lambda _, __, at: at >= offset)
    if not rows:
        return [emptied(header, keep_transaction=True)]
    before: list[bytes] = []
    rest = header._replace(record_count=len(rows))
    payload = columnar_payload(rows, rest, header.next_offset)
    if len(payload) > PAYLOAD_BYTES_MAX:  # Offsets with a gap take four more bytes per record.
        before, rest = _divide(rest, offset)
        payload = columnar_payload(rows, rest, header.next_offset)
    return [*before, stored_batch(compressed(payload, rest), rest)]


def _trim_kafka(batch: bytes, header: BatchHeader, offset: int) -> list[bytes]:
    """Divide the batch, because a stored Kafka batch has a record for each of its offsets."""
    removed = offset - header.base_offset
    records = kafka_records.without_first(uncompressed(batch, header), header.record_count, removed)
    before, rest = _divide(header._replace(record_count=header.record_count - removed), offset)
    return [*before, stored_batch(compressed(records, rest), rest)]


def _divide(header: BatchHeader, offset: int) -> tuple[list[bytes], BatchHeader]:
    """Return an empty batch for the offsets below ``offset``, and the header for the others."""
    before = emptied(header_for(header, header.base_offset, offset), keep_transaction=True)
    return [before], header_for(header, offset, header.next_offset)


def header_for(header: BatchHeader, base_offset: int, next_offset: int) -> BatchHeader:
    """Return a header with the offsets and the sequence numbers of a part of a batch."""
    skipped = base_offset - header.base_offset
    sequence = (header.base_sequence + skipped) % SEQUENCE_MODULUS if header.producer_id else 0
    return header._replace(
        base_offset=base_offset,
        last_offset_delta=next_offset - base_offset - 1,
        base_sequence=sequence | header.base_sequence & RETYPED,
    )
