"""Converts stored batches between the columnar format and Kafka's format.

The result covers the same offsets, and consists of several batches if one cannot hold them. It has
a producer id only if it belongs to a transaction, because clients need the id only to drop aborted
records. The caller must have verified the checksums. The functions raise the errors of
``millstream.record``.
"""

import struct
from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise, repeat
from typing import NamedTuple

from millstream.record import BatchHeader, Columns, build_batch, encode_records
from millstream.record.batch import ATTRIBUTE_TRANSACTIONAL, SEQUENCE_MODULUS, frame
from millstream.record.columns import TIMESTAMP_DELTA_MS_MAX
from millstream_server.storage.batches import kafka_batches, kafka_records
from millstream_server.storage.batches.compacted_batches import column_bytes, placed_like
from millstream_server.storage.batches.payloads import columns_of, uncompressed
from millstream_server.storage.model.markers import MARKER_ATTRIBUTES, is_marker, read_marker

# Well below both the batch size limit of consumers and gRPC's message size limit.
_PART_BYTES = 2 * 1024 * 1024
_KAFKA_OFFSETS_MAX = (1 << 31) - 1
# The record of a Kafka marker. Its key is a version and the outcome, and its value is a version and
# the coordinator epoch, which Millstream does not have.
_MARKER_KEY = struct.Struct(">hh")
_MARKER_VALUE = struct.pack(">hi", 0, 0)


class ConvertedBatch(NamedTuple):
    """One converted batch, as it is sent."""

    base_offset: int
    next_offset: int
    data: bytes
    # For a Kafka batch, the uncompressed size of its records. It measures the conversion work.
    plain_bytes: int = 0


def to_columnar(batch: bytes, header: BatchHeader) -> list[ConvertedBatch]:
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


def _columnar(header: BatchHeader, columns: Columns, start: int, end: int) -> ConvertedBatch:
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
    attributes, producer_id, epoch, sequence = _transaction(header, start) or (0, 0, 0, 0)
    data = build_batch(
        payload,
        record_count=end - start,
        base_timestamp_ms=base_ms,
        max_timestamp_ms=base_ms + max(deltas or (0,)),
        attributes=attributes,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
    )
    like = header._replace(base_offset=header.base_offset + start) if start else header
    return ConvertedBatch(
        like.base_offset, header.base_offset + end, frame(placed_like(data, like))
    )


def to_kafka(batch: bytes, header: BatchHeader, *, log_append_time: bool) -> list[ConvertedBatch]:
    """Convert a columnar batch to Kafka batches. They keep its codec, so their size stays close to
    what the client requested. A marker becomes a Kafka control batch, and any other control batch
    becomes a batch without records. If the batch has records, but none at its last offset, that
    offset becomes a marker as in ``kafka_gap_marker``."""
    if is_marker(header):
        marker = read_marker(header)
        return [_kafka_marker(header, marker.producer_id, marker.producer_epoch, marker.committed)]
    records = []
    if header.record_count and not header.is_control:
        records = list(_records(header, columns_of(uncompressed(batch, header), header)))
    parts = []
    ends_with_gap = bool(records) and records[-1][1] < header.last_offset_delta
    offset_count = header.last_offset_delta + (0 if ends_with_gap else 1)
    for start in range(0, offset_count, _KAFKA_OFFSETS_MAX):
        end = min(offset_count, start + _KAFKA_OFFSETS_MAX)
        taken = records
        if offset_count > _KAFKA_OFFSETS_MAX:
            taken = [
                (record[0], record[1] - start, *record[2:])
                for record in records
                if start <= record[1] < end
            ]
        codec = header.codec if taken else 0
        attributes, producer_id, epoch, sequence = _transaction(header, start) or (0, -1, -1, -1)
        fields = kafka_batches.KafkaHeader(
            attributes | codec | (kafka_batches.LOG_APPEND_TIME if log_append_time else 0),
            end - start - 1,
            header.base_timestamp_ms,
            header.append_timestamp_ms if log_append_time else header.max_timestamp_ms,
            producer_id=producer_id,
            producer_epoch=epoch,
            base_sequence=sequence,
            record_count=len(taken),
        )
        plain = kafka_records.encode(taken)
        body = kafka_batches.compress_records(codec, plain)
        data = kafka_batches.build(fields, body, header.base_offset + start, header.leader_epoch)
        parts.append(
            ConvertedBatch(header.base_offset + start, header.base_offset + end, data, len(plain))
        )
    if ends_with_gap:
        parts.append(_marker_without_producer(header))
    return parts


def kafka_gap_marker(header: BatchHeader) -> bytes:
    """Convert a batch without records, so that its last offset is a commit marker without a
    producer. Clients pass a marker silently, and include it in the offset that they commit."""
    shorter = header._replace(last_offset_delta=header.last_offset_delta - 1)
    parts = to_kafka(b"", shorter, log_append_time=False)
    parts.append(_marker_without_producer(header))
    return b"".join(part.data for part in parts)


def _marker_without_producer(header: BatchHeader) -> ConvertedBatch:
    return _kafka_marker(header, producer_id=-1, producer_epoch=-1, committed=True)


def _kafka_marker(
    header: BatchHeader, producer_id: int, producer_epoch: int, committed: bool
) -> ConvertedBatch:
    time_ms = header.append_timestamp_ms
    fields = kafka_batches.KafkaHeader(
        MARKER_ATTRIBUTES,
        0,
        time_ms,
        time_ms,
        producer_id,
        producer_epoch,
        base_sequence=-1,
        record_count=1,
    )
    body = kafka_records.encode([(0, 0, _MARKER_KEY.pack(0, committed), _MARKER_VALUE, ())])
    data = kafka_batches.build(fields, body, header.last_offset, header.leader_epoch)
    return ConvertedBatch(header.last_offset, header.next_offset, data, len(body))


def _transaction(header: BatchHeader, start: int) -> tuple[int, int, int, int] | None:
    """Return the attribute, producer id, epoch and sequence for the part of a transactional batch
    that begins at the offset delta ``start``. Return None for any other batch."""
    if not header.attributes & ATTRIBUTE_TRANSACTIONAL:
        return None
    sequence = (header.base_sequence + start) % SEQUENCE_MODULUS
    return ATTRIBUTE_TRANSACTIONAL, header.producer_id, header.producer_epoch, sequence


def _records(header: BatchHeader, columns: Columns) -> Iterator[kafka_records.Fields]:
    return zip(
        columns.timestamp_deltas_ms or repeat(0),
        columns.offset_deltas or range(header.record_count),
        columns.keys or repeat(None),
        columns.values or repeat(None),
        columns.headers or repeat(()),
        strict=False,  # The ``repeat`` iterators are infinite.
    )
