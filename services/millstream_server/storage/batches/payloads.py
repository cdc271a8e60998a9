"""Reads the records of a stored batch, whether it is columnar or in Kafka's format.

All functions raise the errors of ``millstream.record``, which are ValueErrors.
"""

from collections.abc import Sequence

from millstream.record import (
    BatchHeader,
    Columns,
    compress,
    decode_keys,
    decode_records,
    decompress,
    parse_records,
)
from millstream_server.storage.batches import kafka_batches, kafka_records


def uncompressed(batch: bytes, header: BatchHeader) -> bytes:
    """Return the uncompressed payload, which the other functions of this module take."""
    if header.is_kafka:
        return kafka_batches.records_of(batch, header)
    return decompress(header.codec, batch[header.payload_start :])


def compressed(payload: bytes, header: BatchHeader) -> bytes:
    """Return the stored payload for a batch with this header. This reverses ``uncompressed``."""
    if header.is_kafka:
        return kafka_batches.payload_for(header, payload)
    return compress(header.codec, payload)


def columns_of(payload: bytes, header: BatchHeader, name_errors: str = "replace") -> Columns:
    """Decode all columns, like ``decode_records``. The timestamp deltas of a Kafka batch may need
    more than 32 bits."""
    if header.is_kafka:
        return kafka_records.decode(payload, header.record_count, name_errors)
    return decode_records(payload, header.record_count, name_errors=name_errors)


def keys_of(
    payload: bytes, header: BatchHeader
) -> tuple[list[bytes | None] | None, list[int] | None]:
    """Decode only the keys and the offset deltas, like ``decode_keys``."""
    if header.is_kafka:
        return columns_of(payload, header).keys, None
    return decode_keys(payload, header.record_count)


def record_offsets(batch: bytes, header: BatchHeader) -> Sequence[int]:
    """Return the offsets at which a batch has records. Only a batch with gaps is decoded."""
    if not header.record_count or header.is_control:
        return ()
    if header.record_count > header.last_offset_delta:
        return range(header.base_offset, header.next_offset)
    _, deltas = times_of(uncompressed(batch, header), header)
    return [header.base_offset + delta for delta in deltas or range(header.record_count)]


def times_of(payload: bytes, header: BatchHeader) -> tuple[Sequence[int], Sequence[int]]:
    """Decode only the timestamp deltas and the offset deltas. A result is empty where ``Columns``
    would have None."""
    if header.is_kafka:
        return columns_of(payload, header).timestamp_deltas_ms or (), ()
    records = parse_records(payload, header.record_count)
    return (
        memoryview(records.timestamp_deltas_ms).cast("i"),
        memoryview(records.offset_deltas).cast("I"),
    )
