"""Recompresses batches with their topic's codec. This is slow, so callers run it on a thread."""

from collections.abc import Sequence

from millstream.record import build_batch, compress, decompress, parse_header
from millstream.record.batch import CODEC_MASK
from millstream_server.storage.model.appends import IncomingBatch


def with_codec(batches: Sequence[IncomingBatch], codec: int) -> list[IncomingBatch]:
    """Return the batches compressed with ``codec``. Their payloads must already be validated."""
    return [batch if batch.header.codec == codec else _recoded(batch, codec) for batch in batches]


def _recoded(batch: IncomingBatch, codec: int) -> IncomingBatch:
    data, header = batch.data, batch.header
    payload = decompress(header.codec, data[header.payload_start :])
    recoded = build_batch(
        compress(codec, payload),
        record_count=header.record_count,
        base_timestamp_ms=header.base_timestamp_ms,
        max_timestamp_ms=header.max_timestamp_ms,
        attributes=header.attributes & ~CODEC_MASK | codec,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=header.base_sequence,
    )
    return IncomingBatch(recoded, parse_header(recoded))
