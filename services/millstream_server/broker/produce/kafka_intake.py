"""Validates batches from Kafka producers, and wraps them in the log's batch format. Does no I/O.

Decoding every record would cost more than all of the broker's other work for it. For most batches,
the broker therefore checks only the checksum, that the batch decompresses, that the record lengths
match the record count, and the first and the last record in full, which reveals a faulty encoder.
``kafka_records.decode`` describes how readers handle a malformed record between these two.

CORRUPT_BATCH means that the bytes may have been corrupted in transit. INVALID_REQUEST means that
the producer created an invalid batch.
"""

from collections.abc import Sequence
from itertools import repeat

import google_crc32c

from millstream.record import (
    UNCOMPRESSED_BYTES_MAX,
    BatchHeader,
    CorruptRecordsError,
    DecompressionError,
    build_batch,
    parse_header,
)
from millstream.record.batch import (
    ATTRIBUTE_CONTROL,
    ATTRIBUTE_KAFKA,
    ATTRIBUTE_TRANSACTIONAL,
    CODEC_MASK,
)
from millstream.record.compression import PayloadTooLargeError
from millstream_metadata.topics.topic_config import check_record_size
from millstream_protocol.errors import Reason, ServiceError
from millstream_server.broker.produce.validation import TIMESTAMP_MS_MAX
from millstream_server.storage.batches import kafka_batches, kafka_records
from millstream_server.storage.batches.kafka_batches import (
    CHECKED_FROM,
    FIELDS,
    FRONT,
    MAGIC,
    MAGIC_AT,
    RECORDS_AT,
    UNCOUNTED_BYTES,
)
from millstream_server.storage.model.appends import IncomingBatch

# The most batches per partition in one request. Kafka clients send only one.
_BATCHES_MAX = 64
# Batches within these limits are validated on the event loop, in a millisecond or two. The limit on
# the compression ratio keeps a small request for many partitions from causing much work there. The
# compressed size has a lower limit, because the data may consist of very many empty blocks.
_QUICK_RECORDS = 1 << 14
_QUICK_BYTES = 1024 * 1024
_QUICK_COMPRESSED_BYTES = 32 * 1024
_QUICK_RATIO = 32
_QUICK_HEADERS = 64


def wrap(records: memoryview | bytes) -> list[bytes]:
    """Verify the checksums of one partition's ``records`` in a Produce request, and wrap each Kafka
    batch in a Millstream batch. Raises ServiceError."""
    rest = memoryview(records)
    batches: list[bytes] = []
    while rest:
        if len(batches) == _BATCHES_MAX:
            raise ServiceError(
                Reason.INVALID_REQUEST, f"more than {_BATCHES_MAX} batches for one partition"
            )
        if len(rest) > MAGIC_AT and rest[MAGIC_AT] != MAGIC:
            raise ServiceError(
                Reason.UNSUPPORTED,
                f"message format {rest[MAGIC_AT]} is not supported, only {MAGIC}",
            )
        if len(rest) < RECORDS_AT:
            raise ServiceError(
                Reason.CORRUPT_BATCH, f"a batch of {len(rest)} bytes is shorter than a batch header"
            )
        _, length, _, _, crc = FRONT.unpack_from(rest)
        end = UNCOUNTED_BYTES + length
        if not RECORDS_AT <= end <= len(rest):
            raise ServiceError(
                Reason.CORRUPT_BATCH,
                f"the batch header gives an invalid size of {end} bytes, with {len(rest)} bytes "
                "available",
            )
        covered = rest[CHECKED_FROM:end].tobytes()
        if google_crc32c.value(covered) != crc:
            raise ServiceError(Reason.CORRUPT_BATCH, "crc does not match")
        batches.append(_wrapped(rest[:CHECKED_FROM].tobytes(), covered))
        rest = rest[end:]
    if not batches:
        raise ServiceError(Reason.INVALID_REQUEST, "the request has no batch for the partition")
    return batches


def _wrapped(front: bytes, covered: bytes) -> bytes:
    """Check the header of a Kafka batch, which is split at ``CHECKED_FROM``, and wrap the batch."""
    attributes, last_delta, base_ms, max_ms, producer_id, epoch, sequence, count = (
        FIELDS.unpack_from(covered)
    )
    # The codec, the transactional bit and the control bit are the same in both formats.
    if attributes & ~(CODEC_MASK | ATTRIBUTE_TRANSACTIONAL):
        raise _attributes_error(attributes)
    if count < 1 or last_delta != count - 1:
        raise ServiceError(
            Reason.INVALID_REQUEST, f"last offset delta is {last_delta} for {count} records"
        )
    if producer_id <= 0:
        producer_id = epoch = sequence = 0
    elif epoch < 0 or sequence < 0:
        raise ServiceError(
            Reason.INVALID_REQUEST,
            "a batch with a producer id needs a producer epoch and a sequence number",
        )
    _check_time(base_ms)
    return build_batch(
        (front, covered),
        record_count=count,
        base_timestamp_ms=base_ms,
        max_timestamp_ms=max_ms,
        attributes=attributes | ATTRIBUTE_KAFKA,
        producer_id=producer_id,
        producer_epoch=epoch,
        base_sequence=sequence,
    )


def _attributes_error(attributes: int) -> ServiceError:
    if attributes & ATTRIBUTE_CONTROL:
        return ServiceError(Reason.INVALID_REQUEST, "clients may not write control batches")
    return ServiceError(
        Reason.INVALID_REQUEST, f"attributes {attributes:#x} are not allowed in a produce request"
    )


def _check_time(timestamp_ms: int) -> None:
    if abs(timestamp_ms) > TIMESTAMP_MS_MAX:
        raise ServiceError(Reason.INVALID_REQUEST, f"timestamp {timestamp_ms} is out of range")


def passes_quickly(
    batches: Sequence[IncomingBatch], record_bytes_max: int, codec: int | None
) -> bool:
    """Return True if a quick check shows that the wrapped batches can be stored unchanged.
    Otherwise the caller must run ``checked`` on a thread."""
    data = batches[0].data
    header = batches[0].header
    own_codec = header.attributes & CODEC_MASK
    if (
        len(batches) > 1
        or header.record_count > _QUICK_RECORDS
        or header.size > (_QUICK_COMPRESSED_BYTES if own_codec else _QUICK_BYTES)
        or codec not in (None, own_codec)
    ):
        return False
    try:
        start = header.payload_start + RECORDS_AT
        if own_codec:
            bytes_max = _QUICK_RATIO * header.size
            data = kafka_batches.records_of(data, header, bytes_max)
            start = 0
        return _is_plain(data, start, header, record_bytes_max, _QUICK_HEADERS)
    except CorruptRecordsError, DecompressionError:
        return False


def checked(
    batches: Sequence[IncomingBatch], record_bytes_max: int, codec: int | None
) -> list[IncomingBatch]:
    """Validate wrapped batches and return them in the form to store: with a correct maximum
    timestamp, and recompressed with ``codec`` unless it is None. Raises ServiceError."""
    out = []
    bytes_left = UNCOMPRESSED_BYTES_MAX
    for batch in batches:
        header = batch.header
        max_ms = header.max_timestamp_ms
        try:
            records = kafka_batches.records_of(batch.data, header, bytes_left)
            if not _is_plain(records, 0, header, record_bytes_max, len(records)):
                max_ms = _check_all(records, header, record_bytes_max)
        except PayloadTooLargeError:
            raise ServiceError(
                Reason.REQUEST_TOO_LARGE,
                f"the records for a partition exceed {UNCOMPRESSED_BYTES_MAX} bytes uncompressed",
            ) from None
        except (CorruptRecordsError, DecompressionError) as error:
            raise ServiceError(Reason.INVALID_REQUEST, str(error)) from None
        bytes_left -= len(records)
        out.append(_rewritten(batch, records, header.codec if codec is None else codec, max_ms))
    return out


def _is_plain(
    data: bytes, start: int, header: BatchHeader, record_bytes_max: int, headers_max: int
) -> bool:
    """Run the checks that apply to every batch. Return False if all records must be decoded to
    check their sizes or to find the maximum timestamp. Raises CorruptRecordsError."""
    last_start, longest = kafka_records.walk(data, start, header.record_count)
    first = last = kafka_records.read_record(data, start, headers_max)
    if last_start != start:
        last = kafka_records.read_record(data, last_start, headers_max)
    if first.offset_delta or last.offset_delta != header.last_offset_delta:
        raise CorruptRecordsError("the records' offset deltas are not consecutive from 0")
    first_ms = header.base_timestamp_ms + first.timestamp_delta_ms
    last_ms = header.base_timestamp_ms + last.timestamp_delta_ms
    return (
        0 <= first_ms <= last_ms == header.max_timestamp_ms <= TIMESTAMP_MS_MAX
        and min(longest, len(data) - start) <= record_bytes_max
    )


def _check_all(records: bytes, header: BatchHeader, record_bytes_max: int) -> int:
    """Check every record, and return the maximum timestamp. Raises ServiceError or
    CorruptRecordsError."""
    kept = kafka_records.NAMES_KEPT
    keys, values, times, headers, _ = kafka_records.decode(
        records, header.record_count, kept, strict=True
    )
    if len(records) > record_bytes_max:
        for key, value, pairs in zip(keys or (), values or (), headers or repeat(()), strict=False):
            size = sum(len(name.encode("utf-8", kept)) + len(part or b"") for name, part in pairs)
            check_record_size(size + len(key or b"") + len(value or b""), record_bytes_max)
    max_ms = header.base_timestamp_ms + max(times or (0,))
    _check_time(header.base_timestamp_ms + min(times or (0,)))
    _check_time(max_ms)
    return max_ms


def _rewritten(batch: IncomingBatch, records: bytes, codec: int, max_ms: int) -> IncomingBatch:
    data = batch.data
    header = batch.header
    if codec != header.codec:
        body = kafka_batches.compress_records(codec, records)
    elif max_ms != header.max_timestamp_ms:
        body = data[header.payload_start + RECORDS_AT :]
    else:
        return batch
    fields = kafka_batches.read_header(data, header.payload_start)
    attributes = fields.attributes & ~CODEC_MASK | codec
    fields = fields._replace(attributes=attributes, max_timestamp_ms=max_ms)
    rebuilt = kafka_batches.build(fields, body)
    data = _wrapped(rebuilt[:CHECKED_FROM], rebuilt[CHECKED_FROM:])
    return IncomingBatch(data, parse_header(data))
