"""Validates a batch before it is appended (docs/design/storage.md; invariant 31, checksums).

A batch that cannot be decoded would block every consumer of the partition. The broker therefore
checks the header's canonical form, the checksum, the attributes, the counts, the columns and the
sizes. This costs about 10 ns per record, and more only if a batch is so large that one of its
records could exceed the size limit. Compressed payloads must also be decompressed, so callers check
them on a thread if ``any_slow_to_check`` returns True.
"""

from array import array
from collections.abc import Sequence
from typing import Any

from millstream.record import (
    BatchHeader,
    CorruptBatchError,
    CorruptRecordsError,
    DecompressionError,
    UnsupportedCodecError,
    decompress,
    parse_header,
    parse_records,
    verify_crc,
)
from millstream.record.batch import (
    ATTRIBUTE_CONTROL,
    ATTRIBUTE_KAFKA,
    ATTRIBUTE_TRANSACTIONAL,
    CODEC_MASK,
    SEQUENCE_MODULUS,
    NewerBatchError,
    broker_fields_are_zero,
)
from millstream.record.compression import CODEC_NAMES
from millstream_metadata.topics.topic_config import check_record_size
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.storage.model.appends import IncomingBatch

# This is after the year 5000. A larger timestamp is a mistake, and would break time-based
# retention.
TIMESTAMP_MS_MAX = 100_000_000_000_000
_PRODUCER_ID_MAX = (1 << 63) - 1
# Records without keys and values take no space in a batch, but need memory when they are decoded.
RECORD_COUNT_MAX = 1 << 20
_RECORDS_CHECKED_AT_ONCE = 1 << 15
_TOP_BIT = b"\0\0\0\x80"


def check_conditions(request: Any) -> None:
    """Reject conditional appends, which are not supported yet. Ignoring the condition would be
    worse than failing. Raises ServiceError UNSUPPORTED."""
    for name in ("expected_offset", "fencing_token"):
        if request.HasField(name):
            raise ServiceError(
                Reason.UNSUPPORTED, f"{name}: conditional appends are not supported yet"
            )


def parse_batches(encoded: Sequence[bytes]) -> list[IncomingBatch]:
    """Parse only the batch headers, which is cheap. Raises ServiceError CORRUPT_BATCH, UNSUPPORTED
    or INVALID_REQUEST."""
    if not encoded:
        raise ServiceError(
            Reason.INVALID_REQUEST, "batches: the request has no batch for the partition"
        )
    try:
        batches = []
        for data in encoded:
            batches.append(IncomingBatch(data, parse_header(data)))  # noqa: PERF401 - one call less
        return batches
    except NewerBatchError as error:
        raise ServiceError(Reason.UNSUPPORTED, str(error)) from None
    except CorruptBatchError as error:
        raise ServiceError(Reason.CORRUPT_BATCH, str(error)) from None


def check_headers(
    batches: Sequence[IncomingBatch],
    *,
    control_allowed: bool,
    acks_all: bool,
    from_kafka: bool = False,
    transactional: bool = False,
) -> None:
    """Check the headers. ``transactional`` means that the request has a transactional id. Raises
    ServiceError with the reason."""
    if transactional:
        _check_one_transaction(batches)
    for batch in batches:
        header = batch.header
        if header.attributes:
            _check_attributes(header, control_allowed and not transactional, transactional)
        if bool(header.attributes & ATTRIBUTE_KAFKA) != from_kafka:
            raise ServiceError(
                Reason.UNSUPPORTED,
                "attributes: batches in Kafka's format are accepted only on the Kafka port",
            )
        if not broker_fields_are_zero(header):
            raise ServiceError(
                Reason.CORRUPT_BATCH, "a header field that is reserved for the broker is not zero"
            )
        if header.record_count < 1:
            raise ServiceError(Reason.CORRUPT_BATCH, "record_count is zero")
        if header.record_count > RECORD_COUNT_MAX:
            raise ServiceError(
                Reason.CORRUPT_BATCH,
                f"record_count is {header.record_count}, at most {RECORD_COUNT_MAX} are accepted",
            )
        if header.last_offset_delta != header.record_count - 1:
            raise ServiceError(
                Reason.CORRUPT_BATCH,
                f"last_offset_delta is {header.last_offset_delta} "
                f"for {header.record_count} records",
            )
        in_order = 0 <= header.base_timestamp_ms <= header.max_timestamp_ms <= TIMESTAMP_MS_MAX
        if not (in_order or from_kafka):  # ``kafka_intake`` has rules of its own
            raise ServiceError(
                Reason.CORRUPT_BATCH,
                f"timestamps {header.base_timestamp_ms} to {header.max_timestamp_ms} "
                "are out of range or out of order",
            )
        _check_producer(header, acks_all)


def _check_one_transaction(batches: Sequence[IncomingBatch]) -> None:
    if not all(batch.header.attributes & ATTRIBUTE_TRANSACTIONAL for batch in batches):
        raise ServiceError(
            Reason.INVALID_REQUEST, "transactional_id: is set, but a batch is not transactional"
        )
    producers = {(batch.header.producer_id, batch.header.producer_epoch) for batch in batches}
    if len(producers) > 1 or not batches[0].header.producer_id:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            "transactional batches need a producer id, and must all have the same id and epoch",
        )


def _check_attributes(header: BatchHeader, control_allowed: bool, transactional: bool) -> None:
    if header.attributes & CODEC_MASK not in CODEC_NAMES:
        raise ServiceError(Reason.UNSUPPORTED_CODEC, f"unknown codec {header.codec}")
    if header.attributes & ATTRIBUTE_TRANSACTIONAL and not transactional:
        raise ServiceError(
            Reason.INVALID_REQUEST, "transactional_id: is required for a transactional batch"
        )
    if header.attributes & ATTRIBUTE_CONTROL and not control_allowed:
        raise ServiceError(
            Reason.INVALID_REQUEST, "attributes: clients may not write control batches"
        )


def _check_producer(header: BatchHeader, acks_all: bool) -> None:
    if header.base_sequence >= SEQUENCE_MODULUS:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"base_sequence {header.base_sequence} is out of range"
        )
    if header.producer_id:
        if header.producer_id > _PRODUCER_ID_MAX:
            raise ServiceError(
                Reason.INVALID_REQUEST, f"producer_id {header.producer_id} is out of range"
            )
        if not acks_all:
            raise ServiceError(
                Reason.INVALID_REQUEST, "acks: an idempotent producer needs acks=all"
            )
    elif header.producer_epoch or header.base_sequence:
        raise ServiceError(
            Reason.INVALID_REQUEST, "producer_epoch or base_sequence is set without producer_id"
        )


def any_slow_to_check(batches: Sequence[IncomingBatch]) -> bool:
    """Return True if a payload is compressed or has very many records, so that checking it could
    block the event loop for too long."""
    for batch in batches:
        header = batch.header
        if header.attributes & CODEC_MASK or header.record_count > _RECORDS_CHECKED_AT_ONCE:
            return True
    return False


def check_payloads(batches: Sequence[IncomingBatch], record_bytes_max: int) -> None:
    """Check checksums, counts, columns and record sizes. Raises ServiceError with the reason.

    Safe to run on any thread.
    """
    for batch in batches:
        data = batch.data
        header = batch.header
        try:
            verify_crc(data, header)
            payload = decompress(header.attributes & CODEC_MASK, data[header.payload_start :])
            records = parse_records(payload, header.record_count)
            _check_columns(records)
            if len(payload) > record_bytes_max:  # else no record in it can exceed the limit
                _check_record_sizes(records, header.record_count, record_bytes_max)
        except UnsupportedCodecError as error:
            raise ServiceError(Reason.UNSUPPORTED_CODEC, str(error)) from None
        except (CorruptBatchError, CorruptRecordsError, DecompressionError) as error:
            raise ServiceError(Reason.CORRUPT_BATCH, str(error)) from None
        if records.offset_deltas:
            raise ServiceError(Reason.CORRUPT_BATCH, "only compaction may write offset_deltas")


def _check_columns(records: Any) -> None:
    """Run the checks that ``parse_records`` leaves to readers, which would fail on every read."""
    if key_ends := records.key_ends:
        _check_ends(key_ends, records.null_keys)
    if value_ends := records.value_ends:
        _check_ends(value_ends, records.null_values)
    if not records.HasField("headers"):
        return
    headers = records.headers
    if not all(map(_ascend, (headers.record_ends, headers.name_ends, headers.value_ends))):
        raise CorruptRecordsError("end positions of headers are not in ascending order")
    if headers.null_values:
        _check_nulls(headers.value_ends, headers.null_values)


def _check_ends(ends: bytes, nulls: bytes) -> None:
    if len(ends) > 4 and not _ascend(ends):
        raise CorruptRecordsError("end positions are not in ascending order")
    if nulls:
        _check_nulls(ends, nulls)


def _ascend(column: bytes) -> bool:
    """Return True if a column of end positions never decreases. The last must be below 2^31.

    All positions are compared at once, as the digits of two large integers that are shifted by one
    digit. The top bit of each digit is set before the subtraction. It stays set unless that
    position is smaller than its predecessor.
    """
    if len(column) < 8:
        return True
    tops = int.from_bytes(_TOP_BIT * (len(column) // 4 - 1), "little")
    lower = int.from_bytes(column[:-4], "little")
    if lower & tops:
        return False
    return ((int.from_bytes(column[4:], "little") | tops) - lower) & tops == tops


def _check_nulls(ends_column: bytes, nulls: bytes) -> None:
    ends = _ends(ends_column)
    for index in _ends(nulls):
        if index >= len(ends) or ends[index] != (ends[index - 1] if index else 0):
            raise CorruptRecordsError("a null entry is out of range or has a non-zero length")


def _check_record_sizes(records: Any, count: int, record_bytes_max: int) -> None:
    headers = records.headers
    total = len(records.keys) + len(records.values) + len(headers.names) + len(headers.values)
    if total <= record_bytes_max:
        return
    largest = total if count == 1 else _largest_record(records, count)
    check_record_size(largest, record_bytes_max)


def _largest_record(records: Any, count: int) -> int:
    sizes = [0] * count
    columns: list[Sequence[int]] = [_ends(records.key_ends), _ends(records.value_ends)]
    if records.HasField("headers"):
        of_record = _ends(records.headers.record_ends)
        columns += [
            _picked(of_record, _ends(records.headers.name_ends)),
            _picked(of_record, _ends(records.headers.value_ends)),
        ]
    for ends in columns:
        begin = 0
        for index, end in enumerate(ends):
            if end < begin:
                raise CorruptRecordsError("end positions are not in ascending order")
            sizes[index] += end - begin
            begin = end
    return max(sizes)


def _ends(column: bytes) -> Sequence[int]:
    return array("I", column)


def _picked(of_record: Sequence[int], ends: Sequence[int]) -> list[int]:
    """Return the cumulative header bytes at the end of each record, given the cumulative header
    count of each record and the end position of each header."""
    if of_record and max(of_record) > len(ends):
        raise CorruptRecordsError("header counts are not in ascending order")
    return [ends[index - 1] if index else 0 for index in of_record]
