"""The records of a stored batch, whichever of the two formats its payload has. Pure.

Everything here raises the errors of ``millstream.record``, which are ValueErrors.
"""

from collections.abc import Sequence

from millstream.record import (
    BatchHeader,
    Columns,
    decode_keys,
    decode_records,
    decompress,
    parse_records,
)
from millstream_server.storage.batches import kafka_batches, kafka_records


def uncompressed(batch: bytes, header: BatchHeader) -> bytes:
    """The records as bytes, for the other functions here."""
    if header.is_kafka:
        return kafka_batches.records_of(batch, header)
    return decompress(header.codec, batch[header.payload_start :])


def columns_of(payload: bytes, header: BatchHeader, name_errors: str = "replace") -> Columns:
    """As ``decode_records``. Timestamp deltas of a Kafka batch may need more than 32 bits."""
    if header.is_kafka:
        return kafka_records.decode(payload, header.record_count, name_errors)
    return decode_records(payload, header.record_count, name_errors=name_errors)


def keys_of(
    payload: bytes, header: BatchHeader
) -> tuple[list[bytes | None] | None, list[int] | None]:
    """As ``decode_keys``."""
    if header.is_kafka:
        return columns_of(payload, header).keys, None
    return decode_keys(payload, header.record_count)


def times_of(payload: bytes, header: BatchHeader) -> tuple[Sequence[int], Sequence[int]]:
    """Timestamp deltas and offset deltas alone; empty where ``Columns`` has None."""
    if header.is_kafka:
        return columns_of(payload, header).timestamp_deltas_ms or (), ()
    records = parse_records(payload, header.record_count)
    return (
        memoryview(records.timestamp_deltas_ms).cast("i"),
        memoryview(records.offset_deltas).cast("I"),
    )
