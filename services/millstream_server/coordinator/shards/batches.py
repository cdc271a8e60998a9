"""Encodes and decodes the batches in a shard's log."""

from collections.abc import Iterator, Sequence

from millstream.record import (
    BatchHeader,
    build_batch,
    decode_records,
    decompress,
    encode_records,
    parse_header,
    verify_crc,
)
from millstream.record.batch import ATTRIBUTE_CONTROL, CODEC_MASK
from millstream_protocol.v1 import group_record_pb2 as pb
from millstream_server.coordinator.shards.state_machine import (
    EncodedRecord,
    RecordCodec,
    UnknownRecordError,
)


def fence_batch(producer_id: int, shard_epoch: int, node_id: int, wall_ms: int) -> bytes:
    """Build the control batch that starts an epoch, with sequence number 0 (invariant 28, shard
    ownership)."""
    value = pb.ShardFenceValue(node_id=node_id, shard_epoch=shard_epoch).SerializeToString()
    return build_batch(
        encode_records([value]),
        record_count=1,
        base_timestamp_ms=wall_ms,
        max_timestamp_ms=wall_ms,
        attributes=ATTRIBUTE_CONTROL,
        producer_id=producer_id,
        producer_epoch=shard_epoch,
        base_sequence=0,
    )


def records_batch(
    records: Sequence[EncodedRecord],
    *,
    producer_id: int,
    shard_epoch: int,
    sequence: int,
    wall_ms: int,
) -> bytes:
    """Encode records as a batch."""
    return build_batch(
        encode_records([value for _, value in records], [key for key, _ in records]),
        record_count=len(records),
        base_timestamp_ms=wall_ms,
        max_timestamp_ms=wall_ms,
        producer_id=producer_id,
        producer_epoch=shard_epoch,
        base_sequence=sequence,
    )


def open_batch(batch: bytes) -> BatchHeader:
    """Parse the header of a batch and verify its checksum. Raises CorruptBatchError."""
    header = parse_header(batch)
    verify_crc(batch, header)
    return header


def records_in[Record](
    batch: bytes, header: BatchHeader, codec: RecordCodec[Record]
) -> Iterator[Record | UnknownRecordError]:
    """Decode the records of a batch, in order. For a record of an unknown kind, yields its error.

    Raises CorruptRecordsError or DecompressionError.
    """
    if header.is_control or not header.record_count:
        return
    payload = decompress(header.attributes & CODEC_MASK, batch[header.payload_start :])
    columns = decode_records(payload, header.record_count)
    keys = columns.keys or [None] * header.record_count
    values = columns.values or [None] * header.record_count
    for key, value in zip(keys, values, strict=True):
        try:
            yield codec.decode(key, value)
        except UnknownRecordError as error:
            yield error
