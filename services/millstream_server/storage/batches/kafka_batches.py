"""Kafka's record batches (magic 2), and how they are stored.

A Kafka batch is stored as the whole payload of a Millstream batch that has ``ATTRIBUTE_KAFKA`` set.
The Millstream header repeats the codec, counts, timestamps and producer fields, so most of the
broker need not distinguish the two formats. The payload is big-endian::

    [0:16]   base offset · length of all that follows · leader epoch     set when it is fetched
    [16:21]  magic · CRC-32C over [21:]
    [21:61]  the fields of ``KafkaHeader``
    [61:]    records, compressed as the attributes say

A stored Kafka batch has a record for each of its offsets, because compaction converts every batch
that it changes to the columnar format.
"""

import struct
from typing import NamedTuple

import cramjam
import google_crc32c

from millstream.record import (
    UNCOMPRESSED_BYTES_MAX,
    BatchHeader,
    DecompressionError,
    compress,
    decompress,
)
from millstream.record.batch import (
    ATTRIBUTE_KAFKA,
    BROKER_BYTES,
    CODEC_MASK,
    HEADER_BYTES,
    SEQUENCE_MODULUS,
)
from millstream.record.compression import LZ4, SNAPPY

MAGIC = 2
MAGIC_AT = 16
CHECKED_FROM = 21
RECORDS_AT = 61
# The length field excludes the base offset and the length field itself.
UNCOUNTED_BYTES = 12
LOG_APPEND_TIME = 0x08

# The bytes before ``CHECKED_FROM``, and from there to ``RECORDS_AT``.
FRONT = struct.Struct(">qiibI")
FIELDS = struct.Struct(">Hiqqqhii")
_PLACE = struct.Struct(">qii")
# These fields of the Millstream header: header_crc, base_offset, leader_epoch, append_timestamp_ms
# and attributes.
_STORED = struct.Struct("<xI10xQxIxQ6xI")
# The framing of snappy-java: a magic number and two versions, followed by length-prefixed blocks.
_XERIAL_MAGIC = b"\x82SNAPPY\0"
_XERIAL_HEAD = _XERIAL_MAGIC + struct.pack(">ii", 1, 1)
_XERIAL_BLOCK_BYTES = 32 * 1024


class KafkaHeader(NamedTuple):
    """The header fields that Kafka's checksum covers."""

    attributes: int
    last_offset_delta: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int


def read_header(data: bytes | memoryview, start: int) -> KafkaHeader:
    """Parse the header of the Kafka batch that begins at ``start``."""
    return KafkaHeader._make(FIELDS.unpack_from(data, start + CHECKED_FROM))


def build(header: KafkaHeader, body: bytes, base_offset: int = 0, leader_epoch: int = 0) -> bytes:
    """Build a Kafka batch. ``body`` contains its compressed records."""
    fields = FIELDS.pack(*header)
    length = RECORDS_AT - UNCOUNTED_BYTES + len(body)
    return FRONT.pack(base_offset, length, leader_epoch, MAGIC, _crc(fields, body)) + fields + body


def payload_for(header: BatchHeader, records: bytes) -> bytes:
    """Build the Kafka batch that a stored batch with this header wraps, from uncompressed
    records."""
    producer = header.producer_id, header.producer_epoch, header.base_sequence % SEQUENCE_MODULUS
    fields = KafkaHeader(
        header.attributes & ~ATTRIBUTE_KAFKA,
        header.last_offset_delta,
        header.base_timestamp_ms,
        header.max_timestamp_ms,
        *(producer if header.producer_id else (-1, -1, -1)),
        header.record_count,
    )
    return build(fields, compress_records(header.codec, records))


def compress_records(codec: int, records: bytes) -> bytes:
    """Compress the records of a batch in a form that every Kafka client can read."""
    if codec == LZ4:  # The Java client reads only independent blocks.
        frame = cramjam.lz4.Compressor(block_linked=False)
        frame.compress(records)
        return bytes(frame.finish())
    if codec != SNAPPY:
        return compress(codec, records)
    parts = [_XERIAL_HEAD]
    for start in range(0, len(records), _XERIAL_BLOCK_BYTES):
        block = compress(SNAPPY, records[start : start + _XERIAL_BLOCK_BYTES])
        parts += (len(block).to_bytes(4), block)
    return b"".join(parts)


def records_of(batch: bytes, header: BatchHeader, bytes_max: int = UNCOMPRESSED_BYTES_MAX) -> bytes:
    """Return the uncompressed records of a stored batch that wraps a Kafka batch. Raises the errors
    of ``decompress``."""
    body = batch[header.payload_start + RECORDS_AT :]
    codec = header.attributes & CODEC_MASK
    if codec != SNAPPY or not body.startswith(_XERIAL_MAGIC):
        return decompress(codec, body, bytes_max)
    records = bytearray()
    position = len(_XERIAL_HEAD)
    while position < len(body):
        start = position + 4
        position = start + int.from_bytes(body[position:start])
        if position > len(body):
            raise DecompressionError("snappy: the payload is truncated")
        records += decompress(SNAPPY, body[start:position], bytes_max - len(records))
    return bytes(records)


def unwrap(run_data: bytes, log_append_time: bool) -> list[bytes | memoryview] | None:
    """Extract the Kafka batches from framed stored batches, as buffers to send in order.

    Returns None if a batch is columnar or its Millstream header is corrupt. The client detects
    corruption in the other bytes.
    """
    pieces: list[bytes | memoryview] = []
    view = memoryview(run_data)
    end = 0
    try:
        while end < len(run_data):
            start, end = _after_tag(run_data, end)
            crc, offset, epoch, append_ms, attributes = _STORED.unpack_from(run_data, start)
            payload, payload_end = _after_tag(run_data, start + HEADER_BYTES)
            if (
                not attributes & ATTRIBUTE_KAFKA
                or payload_end != end
                or google_crc32c.value(run_data[start + 5 : start + BROKER_BYTES]) != crc
            ):
                return None
            place = _PLACE.pack(offset, end - payload - UNCOUNTED_BYTES, epoch)
            if log_append_time:
                dated = _with_append_time(view[payload:end], append_ms)
                pieces += (place + dated, view[payload + RECORDS_AT : end])
            else:
                pieces += (place, view[payload + MAGIC_AT : end])
    except IndexError, struct.error:
        return None
    return pieces


def _after_tag(data: bytes, position: int) -> tuple[int, int]:
    """Return the start and end of the length-prefixed field whose tag is at ``position``. It runs
    twice for every fetched batch, so it decodes the varint inline."""
    if (low := data[position + 1]) >= 0x80 > (high := data[position + 2]):
        return position + 3, position + 3 + (low - 0x80) + high * 0x80
    length = shift = 0
    position += 1
    while (byte := data[position]) >= 0x80 and shift < 28:
        length |= (byte & 0x7F) << shift
        position += 1
        shift += 7
    return position + 1, position + 1 + (length | byte << shift)


def _with_append_time(batch: memoryview, append_ms: int) -> bytes:
    """Return the header from the magic byte onwards, changed to LogAppendTime with this
    timestamp."""
    old = read_header(batch, 0)
    new = old._replace(attributes=old.attributes | LOG_APPEND_TIME, max_timestamp_ms=append_ms)
    fields, body = FIELDS.pack(*new), bytes(batch[RECORDS_AT:])
    # Adjust the producer's checksum instead of recomputing it, so it stays wrong for corrupt
    # records.
    crc: int = FRONT.unpack_from(batch)[-1] ^ _crc(FIELDS.pack(*old), body) ^ _crc(fields, body)
    return bytes((MAGIC,)) + crc.to_bytes(4) + fields


def _crc(fields: bytes, body: bytes) -> int:
    crc: int = google_crc32c.extend(google_crc32c.value(fields), body)
    return crc
