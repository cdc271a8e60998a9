"""Converts stored batches between the columnar format and Kafka's format.

The result covers the same offsets, and consists of several batches if one cannot hold them. It has
no producer id. The caller must have verified the checksums. The functions raise the errors of
``millstream.record``.
"""

from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise, repeat
from typing import NamedTuple

from millstream.record import BatchHeader, Columns, build_batch, encode_records
from millstream.record.batch import frame
from millstream.record.columns import TIMESTAMP_DELTA_MS_MAX
from millstream_server.storage.batches import kafka_batches, kafka_records
from millstream_server.storage.batches.compacted_batches import column_bytes, placed_like
from millstream_server.storage.batches.payloads import columns_of, uncompressed

# Well below both the batch size limit of consumers and gRPC's message size limit.
_PART_BYTES = 2 * 1024 * 1024
_KAFKA_OFFSETS_MAX = (1 << 31) - 1


class Part(NamedTuple):
    """One converted batch, as it is sent."""

    base_offset: int
    next_offset: int
    data: bytes
    # For a Kafka batch, the uncompressed size of its records. It measures the conversion work.
    plain_bytes: int = 0


def to_columnar(batch: bytes, header: BatchHeader) -> list[Part]:
    """Convert a Kafka batch to framed columnar batches. They are uncompressed, so that every SDK
    can read them regardless of its version and its compression libraries."""
    payload = uncompressed(batch, header)
    columns = columns_of(payload, header, kafka_records.NAMES_KEPT)
    if len(payload) <= _PART_BYTES:
        with suppress(OverflowError):  # The timestamps are too far apart for one batch.
            whole = _columnar(header, columns, 0, header.record_count)
            if len(whole.data) <= _PART_BYTES:
                return [whole]
    starts = [*_part_starts(header, columns), header.record_count]
    return [_columnar(header, columns, start, end) for start, end in pairwise(starts)]


def _part_starts(header: BatchHeader, columns: Columns) -> Iterator[int]:
    bytes_left = first_ms = 0
    for time_ms, index, key, value, headers in _records(header, columns):
        size = column_bytes(key, value, headers)
        if size > bytes_left or abs(time_ms - first_ms) > TIMESTAMP_DELTA_MS_MAX:
            yield index
            bytes_left, first_ms = _PART_BYTES, time_ms
        bytes_left -= size


def _columnar(header: BatchHeader, columns: Columns, start: int, end: int) -> Part:
    keys, values, times, headers, _ = columns
    assert keys is not None
    assert values is not None
    first_ms = times[start] if times else 0
    deltas = times and times[start:end]
    if deltas and first_ms:
        deltas = [delta - first_ms for delta in deltas]
    keys = keys[start:end]
    payload = encode_records(
        values[start:end],
        None if keys.count(None) == len(keys) else keys,
        deltas,
        headers and headers[start:end],
        name_errors="replace",  # Each byte that is not valid UTF-8 becomes a question mark.
    )
    base_ms = header.base_timestamp_ms + first_ms
    data = build_batch(
        payload,
        record_count=end - start,
        base_timestamp_ms=base_ms,
        max_timestamp_ms=base_ms + max(deltas or (0,)),
    )
    like = header._replace(base_offset=header.base_offset + start) if start else header
    return Part(like.base_offset, header.base_offset + end, frame(placed_like(data, like)))


def to_kafka(batch: bytes, header: BatchHeader, *, log_append_time: bool) -> list[Part]:
    """Convert a columnar batch to Kafka batches. They keep its codec, so their size stays close to
    what the client requested. A control batch becomes a batch without records."""
    records = []
    if header.record_count and not header.is_control:
        records = list(_records(header, columns_of(uncompressed(batch, header), header)))
    parts = []
    span = header.last_offset_delta + 1
    for start in range(0, span, _KAFKA_OFFSETS_MAX):
        end = min(span, start + _KAFKA_OFFSETS_MAX)
        taken = records
        if span > _KAFKA_OFFSETS_MAX:
            taken = [(one[0], one[1] - start, *one[2:]) for one in records if start <= one[1] < end]
        codec = header.codec if taken else 0
        fields = kafka_batches.KafkaHeader(
            codec | (kafka_batches.LOG_APPEND_TIME if log_append_time else 0),
            end - start - 1,
            header.base_timestamp_ms,
            header.append_timestamp_ms if log_append_time else header.max_timestamp_ms,
            producer_id=-1,
            producer_epoch=-1,
            base_sequence=-1,
            record_count=len(taken),
        )
        plain = kafka_records.encode(taken)
        body = kafka_batches.compress_records(codec, plain)
        data = kafka_batches.build(fields, body, header.base_offset + start, header.leader_epoch)
        parts.append(Part(header.base_offset + start, header.base_offset + end, data, len(plain)))
    return parts


def _records(header: BatchHeader, columns: Columns) -> Iterator[kafka_records.Fields]:
    return zip(
        columns.timestamp_deltas_ms or repeat(0),
        columns.offset_deltas or range(header.record_count),
        columns.keys or repeat(None),
        columns.values or repeat(None),
        columns.headers or repeat(()),
        strict=False,  # The ``repeat`` iterators are infinite.
    )
