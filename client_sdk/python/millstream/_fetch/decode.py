"""Decodes fetched batches into records or columns, and verifies all checksums and counts."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice, repeat
from types import MappingProxyType
from typing import Any, NamedTuple

from millstream._client.offsets import TopicPartition
from millstream._fetch.arrow import decode_arrow
from millstream._fetch.records import ConsumerBatch, ConsumerRecord, Headers
from millstream._fetch.recycling import RECORDS_MIN, RecordRecycler
from millstream._fetch.response import ReceivedBatch
from millstream.record.batch import (
    ATTRIBUTE_CONTROL,
    ATTRIBUTE_KAFKA,
    CODEC_MASK,
    BatchHeader,
    CorruptBatchError,
    NewerBatchError,
    parse_header,
    verify_batch,
)
from millstream.record.columns import Columns, CorruptRecordsError, decode_records
from millstream.record.compression import (
    NONE,
    UNCOMPRESSED_BYTES_MAX,
    DecompressionError,
    UnsupportedCodecError,
    decompress,
)

# The errors for corrupt batches, and for bytes that are not a batch.
BatchDamage = (CorruptBatchError, CorruptRecordsError, DecompressionError)
NoCodec = UnsupportedCodecError
TooNew = NewerBatchError


_NO_HEADERS: Headers = ()


Deserializer = Callable[[bytes], Any]
# Decodes the value of a typed topic. It also receives the headers, which may name the schema.
TypedDeserializer = Callable[[bytes, Headers], Any]
# Receives values and their headers, and raises SchemaPending unless they can be decoded at once.
CheckSchemas = Callable[[Sequence[bytes | None], Sequence[Headers] | None], None]


class SchemaPending(Exception):
    """Records cannot be delivered yet, because a schema that they name is being looked up."""


class Deserializers(NamedTuple):
    """The application's functions for non-null keys and values. None leaves them as bytes."""

    key: Deserializer | None = None
    value: Deserializer | None = None
    # By topic. They replace ``value``.
    typed: Mapping[str, TypedDeserializer] = MappingProxyType({})

    def apply(self, record: ConsumerRecord) -> ConsumerRecord:
        """Deserialize a record that was decoded as bytes."""
        if self == _AS_BYTES:
            return record
        fields = self.key_and_value(record.topic, record.key, record.value, record.headers)
        return ConsumerRecord((*record[:4], *fields, *record[6:]))

    def key_and_value(self, topic: str, key: Any, value: Any, headers: Headers) -> tuple[Any, Any]:
        """Deserialize the parts of a record. Raises the exceptions of the deserializers."""
        if key is not None and self.key is not None:
            key = self.key(key)
        if value is not None:
            if topic in self.typed:
                value = self.typed[topic](value, headers)
            elif self.value is not None:
                value = self.value(value)
        return key, value


_AS_BYTES = Deserializers()


class DecodedBatch(NamedTuple):
    """The records of a batch from a position on."""

    # The records at or after the position. Empty for control batches and fully skipped batches.
    records: list[ConsumerRecord]
    # Offset after the batch.
    next_offset: int
    # Leader epoch of the batch.
    leader_epoch: int
    # Size of the uncompressed payload, or 0 if it was not decoded.
    payload_bytes: int = 0
    # A deserializer's error for the record at `next_offset`. The earlier records are valid.
    failure: Exception | None = None


def decode_batch(
    partition: TopicPartition,
    batch: ReceivedBatch,
    position: int,
    *,
    log_append_time: bool,
    check_crcs: bool,
    deserializers: Deserializers = _AS_BYTES,
    recycler: RecordRecycler | None = None,
    check_schemas: CheckSchemas | None = None,
) -> DecodedBatch:
    """Decode the records of a batch at or after ``position``.

    Raises CorruptBatchError, CorruptRecordsError, DecompressionError or UnsupportedCodecError,
    and SchemaPending before any deserializer is called.
    """
    header = _checked_header(batch, check_crcs)
    epoch, next_offset = header.leader_epoch, header.next_offset
    if header.attributes & ATTRIBUTE_CONTROL or next_offset <= position or not header.record_count:
        return DecodedBatch([], next_offset, epoch)
    columns, size = _columns(batch, header)
    offsets = _offsets(header, columns)
    timestamps = _timestamps(header, columns, log_append_time)
    failure = None
    if check_schemas is not None and columns.values is not None:
        first = _skipped(offsets, position)
        check_schemas(columns.values[first:], columns.headers and columns.headers[first:])
    if deserializers.key is not None or deserializers.value is not None:
        as_bytes = columns
        columns, good, failure = _deserialize(columns, offsets, position, deserializers)
        if failure is not None:
            next_offset = offsets[good]
            (record,) = islice(
                _records(partition, epoch, offsets, timestamps, as_bytes), good, good + 1
            )
            _attach_record(failure, record)
            offsets = offsets[:good]
    records = _records(partition, epoch, offsets, timestamps, columns)
    # The results of deserializers belong to the application, which decides how long they live.
    if recycler is None or header.record_count < RECORDS_MIN or deserializers != _AS_BYTES:
        found = list(records)
    else:
        found = recycler.create(records, size // header.record_count)
    if position > header.base_offset:
        del found[: _skipped(offsets, position)]
    return tuple.__new__(DecodedBatch, (found, next_offset, epoch, size, failure))


def _records(
    partition: TopicPartition,
    epoch: int,
    offsets: range | list[int],
    timestamps: Sequence[int],
    columns: Columns,
) -> Iterator[ConsumerRecord]:
    """Return one record for each offset."""
    return map(
        ConsumerRecord,
        zip(
            repeat(partition[0]),
            repeat(partition[1]),
            offsets,
            timestamps,
            repeat(None) if columns.keys is None else columns.keys,
            repeat(None) if columns.values is None else columns.values,
            repeat(_NO_HEADERS) if columns.headers is None else columns.headers,
            repeat(epoch),
            strict=False,  # The repeats are infinite, and the other columns may be longer.
        ),
    )


def deserialize_records(
    records: Sequence[ConsumerRecord], deserializers: Deserializers
) -> tuple[list[ConsumerRecord], Exception | None]:
    """Deserialize records until one fails. Returns the new records, and the next one's error."""
    made: list[ConsumerRecord] = []
    convert = deserializers.key_and_value
    for record in records:
        topic, partition, offset, timestamp_ms, key, value, headers, epoch = record
        try:
            key, value = convert(topic, key, value, headers)
        except Exception as error:  # noqa: BLE001 - whatever the application's code raises
            _attach_record(error, record)
            return made, error
        made.append(
            ConsumerRecord((topic, partition, offset, timestamp_ms, key, value, headers, epoch))
        )
    return made, None


def _attach_record(error: Exception, record: ConsumerRecord) -> None:
    """Add the failed record to the exception that the application's deserializer raised."""
    place = f"{record.topic}-{record.partition} at offset {record.offset}"
    error.add_note(f"raised while deserializing {place}; seek past this record to continue")
    with suppress(AttributeError):  # The exception has no __dict__.
        error.record = record  # type: ignore[attr-defined]


def decode_columns(
    partition: TopicPartition,
    batch: ReceivedBatch,
    position: int,
    *,
    log_append_time: bool,
    check_crcs: bool,
    keys: bool = True,
    headers: bool = True,
) -> tuple[ConsumerBatch | None, int, int, int]:
    """Like ``decode_batch``, but return (columns or None, next offset, leader epoch, payload size).

    The keys and the headers are left out if their argument is False.
    """
    header = _checked_header(batch, check_crcs)
    epoch, next_offset = header.leader_epoch, header.next_offset
    if header.is_control or next_offset <= position or not header.record_count:
        return None, next_offset, epoch, 0
    columns, size = _columns(batch, header, keys, headers)
    offsets = _offsets(header, columns)
    timestamps = _timestamps(header, columns, log_append_time)
    found: list[Any] = [offsets, timestamps, columns.keys, columns.values, columns.headers]
    if position > offsets[0]:
        first = _skipped(offsets, position)
        if first == len(offsets):
            return None, next_offset, epoch, size
        found = [column and column[first:] for column in found]
    return ConsumerBatch(*partition, epoch, *found), next_offset, epoch, size


def concatenate(batches: Sequence[ConsumerBatch]) -> ConsumerBatch:
    """Combine consecutive batches of one partition and one leader epoch."""
    if len(batches) == 1:
        return batches[0]
    topics, partitions, epochs, offsets, timestamps, keys, values, headers = zip(
        *batches, strict=True
    )

    def optional[T](parts: Sequence[list[T] | None], absent: T) -> list[T] | None:
        if not any(parts):
            return None
        filled = [part or [absent] * len(of) for part, of in zip(parts, offsets, strict=True)]
        return list(chain.from_iterable(filled))

    times = list(chain.from_iterable(timestamps))
    offset_range = range(offsets[0][0], offsets[-1][-1] + 1)
    return ConsumerBatch(
        topics[0],
        partitions[0],
        epochs[0],
        offset_range if len(offset_range) == len(times) else list(chain.from_iterable(offsets)),
        times,
        optional(keys, None),
        optional(values, None),
        optional(headers, _NO_HEADERS),
    )


def decode_to_arrow(
    partition: TopicPartition,
    batch: ReceivedBatch,
    position: int,
    *,
    log_append_time: bool,
    check_crcs: bool,
) -> tuple[Any, int, int, int]:
    """Like ``decode_columns``, but return a ``pyarrow.RecordBatch``."""
    header = _checked_header(batch, check_crcs)
    made, payload = None, b""
    if not header.is_control and header.next_offset > position and header.record_count:
        data, start, end = batch
        payload = decompress(header.codec, data[start + header.payload_start : end])
        made = decode_arrow(partition, header, payload, position, log_append_time=log_append_time)
    return made, header.next_offset, header.leader_epoch, len(payload)


def _deserialize(
    columns: Columns, offsets: range | list[int], position: int, deserializers: Deserializers
) -> tuple[Columns, int, Exception | None]:
    """Deserialize the keys and values from ``position`` on.

    Returns the new columns, the number of records that succeeded, and the error of the next record.
    """
    good, failure = len(offsets), None
    first = _skipped(offsets, position)
    made: list[list[Any] | None] = []
    for column, deserialize in zip(columns[:2], deserializers[:2], strict=True):
        if column is None or deserialize is None:
            made.append(column)
            continue
        out: list[Any] = list(column)
        for index in range(first, good):
            item = out[index]
            if item is not None:
                try:
                    out[index] = deserialize(item)
                except Exception as error:  # noqa: BLE001 - whatever the application's code raises
                    good, failure = index, error
                    break
        made.append(out)
    return columns._replace(keys=made[0], values=made[1]), good, failure


def _checked_header(batch: ReceivedBatch, check_crcs: bool) -> BatchHeader:
    data, start, end = batch
    header = parse_header(data, start, end)
    is_kafka = header.attributes & ATTRIBUTE_KAFKA
    if check_crcs or is_kafka:
        verify_batch(memoryview(data)[start:end], header)
    if is_kafka:  # current brokers convert such batches
        raise NewerBatchError(
            f"unknown attribute bits in {header.attributes:#x}: upgrade to read this batch"
        )
    if header.last_offset_delta + 1 < header.record_count:
        raise CorruptBatchError("the batch has more records than offsets")
    return header


def _columns(
    batch: ReceivedBatch, header: BatchHeader, keys: bool = True, headers: bool = True
) -> tuple[Columns, int]:
    """Return the columns and the size of the uncompressed payload."""
    data, start, end = batch
    start += header.payload_start
    codec = header.attributes & CODEC_MASK
    if codec != NONE or header.size > UNCOMPRESSED_BYTES_MAX:
        data = decompress(codec, data[start:end])
        start, end = 0, len(data)
    count = header.record_count
    columns = decode_records(data, count, start=start, end=end, keys=keys, headers=headers)
    return columns, end - start


def _offsets(header: BatchHeader, columns: Columns) -> range | list[int]:
    base = header.base_offset
    deltas = columns.offset_deltas
    if deltas is None:
        if header.last_offset_delta + 1 != header.record_count:
            raise CorruptRecordsError("the batch has offset gaps but no offsets column")
        return range(base, base + header.record_count)
    before = -1
    for delta in deltas:
        if delta <= before:
            raise CorruptRecordsError("the batch's offsets are not in ascending order")
        before = delta
    if before > header.last_offset_delta:
        raise CorruptRecordsError("a record's offset is beyond the batch's last offset")
    return [base + delta for delta in deltas]


def _timestamps(header: BatchHeader, columns: Columns, log_append_time: bool) -> list[int]:
    if log_append_time:
        return [header.append_timestamp_ms] * header.record_count
    base = header.base_timestamp_ms
    deltas = columns.timestamp_deltas_ms
    if deltas is None:
        return [base] * header.record_count
    return [base + delta for delta in deltas]


def _skipped(offsets: range | list[int], position: int) -> int:
    if isinstance(offsets, range):
        return min(max(0, position - offsets.start), len(offsets))
    for index, offset in enumerate(offsets):
        if offset >= position:
            return index
    return len(offsets)
