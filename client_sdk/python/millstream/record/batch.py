"""The binary format of record batches: layout, checksums, broker fields.

A batch is a fixed header of 94 bytes, then ``0x7a``, the payload's length and the payload. In
segment files and fetch responses each batch is *framed*: the same tag and the batch's length
precede it::

    frame   0x7a  varint length  batch
    batch   [0:5]    header_crc                  written by each replica   \\
            [5:14]   synced_end_offset           written by each replica    | CRC-32C over [5:42]
            [14:42]  base_offset … crc           written by leader, producer /  is in header_crc
            [42:94]  attributes … base_sequence  written by the producer   \\  CRC-32C over [42:]
            [94:]    0x7a  varint length  payload                          /   is in crc

A one-byte Protobuf tag precedes every field, so ``protoc --decode`` can read the same bytes.
"""

import struct
from collections.abc import Iterator
from functools import lru_cache
from typing import NamedTuple

import google_crc32c

from millstream.shared.varints import decode_varint, encode_varint

HEADER_BYTES = 94
BROKER_BYTES = 42  # fields 1 to 6: the ones that brokers rewrite, and the producer's crc
# Field 15, length-delimited: the tag of `Segment.batches` and also of `RecordBatch.payload`.
FRAME_TAG = 0x7A

CODEC_MASK = 0x07
ATTRIBUTE_TRANSACTIONAL = 0x10
ATTRIBUTE_CONTROL = 0x20
# The payload is a Kafka batch. This occurs only in logs and between brokers. Clients reject it.
ATTRIBUTE_KAFKA = 0x80
_KNOWN_ATTRIBUTES = CODEC_MASK | ATTRIBUTE_TRANSACTIONAL | ATTRIBUTE_CONTROL | ATTRIBUTE_KAFKA

SEQUENCE_MODULUS = 1 << 31

# The header's values, and the tags that precede them and the payload.
_VALUES = struct.Struct("<xIxQxQxIxQxIxIxIxIxqxqxQxIxI")
_read_values = _VALUES.unpack_from
_read_tags = struct.Struct("<B4xB8xB8xB4xB8xB4xB4xB4xB4xB8xB8xB8xB4xB4xB").unpack_from
_BROKER = struct.Struct("<BIBQBQBIBQBI")
_PRODUCER = struct.Struct("<BIBIBIBqBqBQBIBI")
_HEADER_CRC = struct.Struct("<BI")
_SYNCED_END = struct.Struct("<BQ")
_TAGS = (0x0D, 0x11, 0x19, 0x25, 0x29, 0x35, 0x3D, 0x45, 0x4D, 0x51, 0x59, 0x61, 0x6D, 0x75, 0x7A)
# Creates a named tuple without running its constructor, which is written in Python.
_named = tuple.__new__
assert _VALUES.size == HEADER_BYTES
assert _BROKER.size == BROKER_BYTES


class CorruptBatchError(ValueError):
    """The bytes are not a batch in canonical form, or a checksum does not match."""


class NewerBatchError(CorruptBatchError):
    """The batch is intact, but has attributes that this version does not know."""


class BatchHeader(NamedTuple):
    """The header fields of a batch; units and meaning as in ``record.proto``."""

    header_crc: int
    synced_end_offset: int
    base_offset: int
    leader_epoch: int
    append_timestamp_ms: int
    crc: int
    attributes: int
    last_offset_delta: int
    record_count: int
    base_timestamp_ms: int
    max_timestamp_ms: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    # Offset of the payload from the start of the batch.
    payload_start: int
    # Length of the whole batch, bytes.
    size: int

    @property
    def last_offset(self) -> int:
        """Offset of the last record."""
        return self.base_offset + self.last_offset_delta

    @property
    def next_offset(self) -> int:
        """Offset after the last record."""
        return self.base_offset + self.last_offset_delta + 1

    @property
    def last_sequence(self) -> int:
        """Sequence of the last record, modulo 2^31."""
        return (self.base_sequence + self.last_offset_delta) % SEQUENCE_MODULUS

    @property
    def codec(self) -> int:
        """Codec number, see ``Codec`` in ``record.proto``."""
        return self.attributes & CODEC_MASK

    @property
    def is_control(self) -> bool:
        """True for batches of markers instead of records."""
        return bool(self.attributes & ATTRIBUTE_CONTROL)

    @property
    def is_kafka(self) -> bool:
        """True if the payload is a Kafka batch instead of columns."""
        return bool(self.attributes & ATTRIBUTE_KAFKA)


def parse_header(data: bytes | memoryview, start: int = 0, end: int | None = None) -> BatchHeader:
    """Read the header of the batch in ``data[start:end]``. Checks the layout, not the checksums.

    Raises CorruptBatchError if the bytes are not exactly one batch in canonical form, and
    NewerBatchError if a newer version wrote them.
    """
    end = len(data) if end is None else end
    if end - start < HEADER_BYTES + 2:
        raise CorruptBatchError(f"batch of {end - start} bytes is shorter than its header")
    values = _read_values(data, start)
    if _read_tags(data, start) != _TAGS or values[6] & ~_KNOWN_ATTRIBUTES:
        raise _header_error(data[start:end])
    try:
        length, payload = decode_varint(data, start + HEADER_BYTES + 1, end)
    except ValueError as error:
        raise CorruptBatchError(f"payload length: {error}") from None
    if payload + length != end:
        raise CorruptBatchError(f"payload of {length} bytes does not end with the batch")
    return _named(BatchHeader, values + (payload - start, end - start))  # noqa: RUF005 - faster


def _header_error(batch: bytes | memoryview) -> CorruptBatchError:
    """Explain why a header has wrong tags or unknown attributes."""
    crc, attributes = _read_values(batch)[5:7]
    if _read_tags(batch)[:-1] != _TAGS[:-1]:
        return CorruptBatchError("batch header is not in canonical form")
    if not attributes & ~_KNOWN_ATTRIBUTES:
        return CorruptBatchError("batch payload is not in canonical form")
    if google_crc32c.value(bytes(batch[BROKER_BYTES:])) == crc:
        return NewerBatchError(
            f"unknown attribute bits in {attributes:#x}: upgrade to read this batch"
        )
    return CorruptBatchError(f"unknown attribute bits in {attributes:#x}")


def verify_crc(batch: bytes | memoryview, header: BatchHeader) -> None:
    """Check the producer's checksum. Raises CorruptBatchError if it does not match."""
    if google_crc32c.value(memoryview(batch)[BROKER_BYTES:]) != header.crc:
        raise CorruptBatchError("crc does not match")


def verify_header_crc(batch: bytes | memoryview, header: BatchHeader) -> None:
    """Check the replica's checksum, which needs only the first 42 bytes.

    Raises CorruptBatchError if it does not match.
    """
    if google_crc32c.value(bytes(batch[5:BROKER_BYTES])) != header.header_crc:
        raise CorruptBatchError("header_crc does not match")


def verify_batch(batch: bytes | memoryview, header: BatchHeader) -> None:
    """Check both checksums (invariant 31, checksums). Raises CorruptBatchError on a mismatch."""
    verify_header_crc(batch, header)
    verify_crc(batch, header)


def build_batch(
    payload: bytes | tuple[bytes, ...],
    *,
    record_count: int,
    base_timestamp_ms: int,
    max_timestamp_ms: int,
    attributes: int = 0,
    producer_id: int = 0,
    producer_epoch: int = 0,
    base_sequence: int = 0,
    last_offset_delta: int | None = None,
) -> bytes:
    """Build a batch as a producer sends it: with its checksum, and with zero in the broker fields.

    Pass ``last_offset_delta`` for a compacted batch, which has more offsets than records. The
    payload may be given in pieces.
    """
    pieces = payload if isinstance(payload, tuple) else (bytes(payload),)
    head = batch_head(
        pieces,
        record_count=record_count,
        base_timestamp_ms=base_timestamp_ms,
        max_timestamp_ms=max_timestamp_ms,
        attributes=attributes,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=base_sequence,
        last_offset_delta=last_offset_delta,
    )
    return b"".join((head, *pieces))


def batch_head(
    pieces: tuple[bytes, ...],
    *,
    record_count: int,
    base_timestamp_ms: int,
    max_timestamp_ms: int,
    attributes: int,
    producer_id: int,
    producer_epoch: int,
    base_sequence: int,
    last_offset_delta: int | None = None,
) -> bytes:
    """Return the bytes that ``build_batch`` puts before the pieces of the payload."""
    length = sum(map(len, pieces))
    last_delta = record_count - 1 if last_offset_delta is None else last_offset_delta
    fields = b"".join(
        (
            _PRODUCER.pack(
                0x3D, attributes, 0x45, last_delta, 0x4D, record_count,
                0x51, base_timestamp_ms, 0x59, max_timestamp_ms,
                0x61, producer_id, 0x6D, producer_epoch, 0x75, base_sequence,
            ),
            b"\x7a",
            encode_varint(length),
        )
    )  # fmt: skip
    crc = google_crc32c.value(fields)
    for piece in pieces:
        crc = google_crc32c.extend(crc, piece)
    return _BROKER.pack(0x0D, 0, 0x11, 0, 0x19, 0, 0x25, 0, 0x29, 0, 0x35, crc) + fields


def broker_head(
    crc: int,
    *,
    base_offset: int,
    leader_epoch: int,
    append_timestamp_ms: int,
    synced_end_offset: int,
) -> bytes:
    """The first 42 bytes of a batch as the leader stores it; ``batch[42:]`` does not change."""
    body = _BROKER.pack(
        0x0D, 0, 0x11, synced_end_offset, 0x19, base_offset, 0x25, leader_epoch,
        0x29, append_timestamp_ms, 0x35, crc,
    )[5:]  # fmt: skip
    return _HEADER_CRC.pack(0x0D, google_crc32c.value(body)) + body


def replica_head(batch: bytes | memoryview, synced_end_offset: int) -> bytes:
    """The first 42 bytes of a leader's batch as a follower stores it; only the replica's fields
    differ."""
    body = _SYNCED_END.pack(0x11, synced_end_offset) + batch[14:BROKER_BYTES]
    return _HEADER_CRC.pack(0x0D, google_crc32c.value(body)) + body


def broker_fields_are_zero(header: BatchHeader) -> bool:
    """True if the broker fields are zero, as in every batch from a producer."""
    return header[:5] == (0, 0, 0, 0, 0)


def frame(batch: bytes) -> bytes:
    """The batch with its tag and length, as in files and fetch responses."""
    return b"".join((b"\x7a", encode_varint(len(batch)), batch))


@lru_cache(maxsize=1024)
def frame_prefix(batch_bytes: int) -> bytes:
    """The tag and length that precede a batch of this size."""
    return b"\x7a" + encode_varint(batch_bytes)


class Frame(NamedTuple):
    """The position of a framed batch in a buffer.

    [start, end) includes the tag and length, and [batch_start, end) excludes them.
    """

    start: int
    batch_start: int
    end: int


def read_frame(data: bytes | memoryview, start: int, end: int) -> Frame:
    """Read the frame at ``start``. Raises CorruptBatchError if it is malformed or truncated."""
    if start >= end or data[start] != FRAME_TAG:
        raise CorruptBatchError("no batch begins here")
    try:
        length, batch_start = decode_varint(data, start + 1, end)
    except ValueError as error:
        raise CorruptBatchError(f"batch length: {error}") from None
    if batch_start + length > end:
        raise CorruptBatchError("batch is truncated")
    return _named(Frame, (start, batch_start, batch_start + length))


def iterate_frames(
    data: bytes | memoryview, start: int = 0, end: int | None = None
) -> Iterator[Frame]:
    """Yield all frames in ``data[start:end]``. Raises CorruptBatchError at the first malformed
    one."""
    end = len(data) if end is None else end
    while start < end:
        found = read_frame(data, start, end)
        yield found
        start = found.end
