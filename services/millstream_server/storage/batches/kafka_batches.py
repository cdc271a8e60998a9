"""Kafka's record batches (magic 2), and how they are stored. Pure.

Such a batch is the whole payload of one of ours that has ``ATTRIBUTE_KAFKA``. Our header repeats
codec, counts, times and producer, so most of the broker need not tell the two kinds apart. The
payload is, big-endian::

    [0:16]   base offset · length of all that follows · leader epoch     set when it is fetched
    [16:21]  magic · CRC-32C over [21:]
    [21:61]  the fields of ``KafkaHeader``
    [61:]    records, compressed as the attributes say

A stored one has a record for each of its offsets: what compaction changes becomes columns.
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
from millstream.record.batch import ATTRIBUTE_KAFKA, BROKER_BYTES, CODEC_MASK, HEADER_BYTES
from millstream.record.compression import LZ4, SNAPPY

MAGIC = 2
MAGIC_AT = 16
CHECKED_FROM = 21
RECORDS_AT = 61
# Base offset and length are not counted in the length.
UNCOUNTED_BYTES = 12
LOG_APPEND_TIME = 0x08

# The bytes before ``CHECKED_FROM``, and from there to ``RECORDS_AT``.
FRONT = struct.Struct(">qiibI")
FIELDS = struct.Struct(">Hiqqqhii")
_PLACE = struct.Struct(">qii")
# Of our header: header_crc, base_offset, leader_epoch, append_timestamp_ms, attributes.
_STORED = struct.Struct("<xI10xQxIxQ6xI")
# The framing of snappy-java: a mark and two versions, then blocks with their lengths.
_XERIAL_MARK = b"\x82SNAPPY\0"
_XERIAL_HEAD = _XERIAL_MARK + struct.pack(">ii", 1, 1)
_XERIAL_BLOCK_BYTES = 32 * 1024


class KafkaHeader(NamedTuple):
    """The fields under the checksum."""

    attributes: int
    last_offset_delta: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    record_count: int


def read_header(data: bytes | memoryview, start: int) -> KafkaHeader:
    """The header of the Kafka batch that begins at ``start``."""
    return KafkaHeader._make(FIELDS.unpack_from(data, start + CHECKED_FROM))


def build(header: KafkaHeader, body: bytes, base_offset: int = 0, leader_epoch: int = 0) -> bytes:
    """A Kafka batch. ``body``: its records, compressed."""
    fields = FIELDS.pack(*header)
    length = RECORDS_AT - UNCOUNTED_BYTES + len(body)
    return FRONT.pack(base_offset, length, leader_epoch, MAGIC, _crc(fields, body)) + fields + body


def compress_records(codec: int, records: bytes) -> bytes:
    """The body of a batch, in the form that every client reads."""
    if codec == LZ4:  # Java reads only blocks that do not refer to those before them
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
    """The uncompressed records in one of our batches that holds a Kafka batch. Raises the errors of
    ``decompress``."""
    body = batch[header.payload_start + RECORDS_AT :]
    codec = header.attributes & CODEC_MASK
    if codec != SNAPPY or not body.startswith(_XERIAL_MARK):
        return decompress(codec, body, bytes_max)
    records = bytearray()
    position = len(_XERIAL_HEAD)
    while position < len(body):
        start = position + 4
        position = start + int.from_bytes(body[position:start])
        if position > len(body):
            raise DecompressionError("snappy: the payload is cut off")
        records += decompress(SNAPPY, body[start:position], bytes_max - len(records))
    return bytes(records)


def unwrap(run_data: bytes, log_append_time: bool) -> list[bytes | memoryview] | None:
    """The Kafka batches in framed stored batches, as pieces to be sent one after another. None if
    one is of the other kind, or if its header is damaged; damage to the rest the client notices."""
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
                dated = _dated(view[payload:end], append_ms)
                pieces += (place + dated, view[payload + RECORDS_AT : end])
            else:
                pieces += (place, view[payload + MAGIC_AT : end])
    except (IndexError, struct.error):
        return None
    return pieces


def _after_tag(data: bytes, position: int) -> tuple[int, int]:
    """Start and end of the bytes that follow a tag and their length."""
    length = shift = 0
    position += 1
    while (byte := data[position]) >= 0x80 and shift < 28:
        length |= (byte & 0x7F) << shift
        position += 1
        shift += 7
    return position + 1, position + 1 + (length | byte << shift)


def _dated(batch: memoryview, append_ms: int) -> bytes:
    """The header from the magic on, saying that all records have the time of the append."""
    old = read_header(batch, 0)
    new = old._replace(attributes=old.attributes | LOG_APPEND_TIME, max_timestamp_ms=append_ms)
    fields, body = FIELDS.pack(*new), bytes(batch[RECORDS_AT:])
    # The producer's checksum is changed by the difference, so it stays wrong for damaged records.
    crc: int = FRONT.unpack_from(batch)[-1] ^ _crc(FIELDS.pack(*old), body) ^ _crc(fields, body)
    return bytes((MAGIC,)) + crc.to_bytes(4) + fields


def _crc(fields: bytes, body: bytes) -> int:
    crc: int = google_crc32c.extend(google_crc32c.value(fields), body)
    return crc
