"""Rules out that some batches have a record with a schema, without decoding them. No I/O.

The prefilter cannot see the decoded text of a record in its stored bytes, so it may read only the
batches that pass this test. A record names its schema in a header, or in a prefix that begins with
a zero byte. Log lines have neither, but the framing around them is full of zeros:

- A columnar payload keeps its keys and values in fields of their own, which are searched for zeros.
- A Kafka record has one run of zeros at its attributes, and another as its last byte if it has no
  headers. Any further run may be a prefix.

Only if there are such zeros, the keys and values are located, and their first bytes are read.

The result does not depend on the registry, so it can be cached. Batches can be as small as one
line, so each step handles all of them at once. Anything unusual counts as a possible schema, and is
left to decoding.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, repeat
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from millstream.record import BatchHeader
from millstream.record.batch import (
    ATTRIBUTE_CONTROL,
    ATTRIBUTE_KAFKA,
    BROKER_BYTES,
    HEADER_BYTES,
)
from millstream.record.protobuf_fields import delimited_tag
from millstream.record.schema_ids import KEY_SCHEMA_HEADER
from millstream.shared.varints import decode_varint
from millstream.v1.record_pb2 import Records
from millstream_server.logs.columns import byte_kernels
from millstream_server.logs.columns.table import Integers
from millstream_server.schemas.decoding.columns import binary_key_ids, prefix_ids
from millstream_server.storage.batches.kafka_batches import RECORDS_AT

_Bytes = NDArray[np.uint8]

_ATTRIBUTES_AT = BROKER_BYTES + 1
# The header for values ends in the same way.
_HEADER_ENDING = KEY_SCHEMA_HEADER.removeprefix("__key").encode()
_FIELD_COUNT = len(Records.DESCRIPTOR.fields)
_END_BYTES = 4
_VARINT_BYTES_MAX = 5
_TIME_BYTES_MAX = 10
# Larger arrays leave the CPU's cache, and the allocator maps new pages for each of them.
_JOINED_BYTES = 384 * 1024


class SchemaMarks(NamedTuple):
    """The signs of schemas in some records."""

    #: True if only decoding can tell whether a record names a schema.
    needs_decoding: bool = False
    #: Otherwise, the ids with which binary keys begin. Such a key names a schema only if its id is
    #: registered.
    key_ids: frozenset[int] = frozenset()


_NEEDS_DECODING = SchemaMarks(needs_decoding=True)


def joined_marks(parts: Iterable[SchemaMarks]) -> SchemaMarks:
    """Return the marks of all parts. Stops at the first that needs decoding."""
    key_ids: set[int] = set()
    for marks in parts:
        if marks.needs_decoding:
            return marks
        key_ids |= marks.key_ids
    return SchemaMarks(key_ids=frozenset(key_ids))


def marks_in_batches(data: bytes, starts: Sequence[int], ends: Sequence[int]) -> SchemaMarks:
    """Examine the uncompressed batches at these positions."""
    codes = np.frombuffer(data, np.uint8)
    first = np.array(starts, np.int64)
    last = np.array(ends, np.int64)
    _, payloads = _varints(codes, first + HEADER_BYTES + 1)
    layouts = codes[first + _ATTRIBUTES_AT] & (ATTRIBUTE_KAFKA | ATTRIBUTE_CONTROL)
    is_kafka = layouts == ATTRIBUTE_KAFKA
    columnar = _in_columns(data, payloads[layouts == 0], last[layouts == 0])
    kafka = _in_kafka_payloads(data, payloads[is_kafka] + RECORDS_AT, last[is_kafka])
    return joined_marks([columnar, kafka])


def marks_in_payloads(payloads: Sequence[tuple[BatchHeader, bytes]]) -> SchemaMarks:
    """Examine the decompressed payloads of some batches."""
    found = []
    for is_kafka, examine in (False, _in_columns), (True, _in_kafka_payloads):
        if own := [payload for header, payload in payloads if header.is_kafka == is_kafka]:
            bounds = np.array([0, *accumulate(map(len, own))])
            found.append(examine(b"".join(own), bounds[:-1], bounds[1:]))
    return joined_marks(found)


def _in_items(codes: _Bytes, begins: Integers, sizes: Integers, *, are_keys: bool) -> SchemaMarks:
    """Examine the first bytes of some keys or values."""
    ids = prefix_ids(codes, begins, sizes)
    if not ids.any():
        return SchemaMarks()
    if not are_keys or (binary_key_ids(ids, sizes) != ids).any():
        return _NEEDS_DECODING
    return SchemaMarks(key_ids=frozenset(ids[ids > 0].tolist()))


def _occurs(sought: bytes, data: bytes, begins: Integers, ends: Integers) -> bool:
    """True if some bytes lie within one of several places."""
    places = begins.tolist(), ends.tolist()
    return max(map(byte_kernels.find, repeat(data), repeat(sought), *places), default=-1) >= 0


def _joined(data: bytes, begins: Integers, ends: Integers) -> bytes:
    places = map(slice, begins.tolist(), ends.tolist())
    return b"".join(map(memoryview(data).__getitem__, places))


def _in_columns(data: bytes, begins: Integers, ends: Integers) -> SchemaMarks:
    codes = np.frombuffer(data, np.uint8)
    places = _field_places(codes, begins, ends)
    if places is None or _occurs(_HEADER_ENDING, data, *places[Records.HEADERS_FIELD_NUMBER]):
        return _NEEDS_DECODING
    found = []
    for items, item_ends, are_keys in (
        (Records.KEYS_FIELD_NUMBER, Records.KEY_ENDS_FIELD_NUMBER, True),
        (Records.VALUES_FIELD_NUMBER, Records.VALUE_ENDS_FIELD_NUMBER, False),
    ):
        first, last = places[items]
        if not _occurs(b"\0", data, first[first < last], last[first < last]):
            continue
        counts, rests = np.divmod(places[item_ends][1] - places[item_ends][0], _END_BYTES)
        if rests.any():
            return _NEEDS_DECODING
        stops = np.frombuffer(_joined(data, *places[item_ends]), "<u4").astype(np.int64)
        starts = np.append(0, stops)
        starts[counts.cumsum()] = 0
        sizes = stops - starts[:-1]
        found.append(_in_items(codes, first.repeat(counts) + starts[:-1], sizes, are_keys=are_keys))
    return joined_marks(found)


def _field_places(codes: _Bytes, positions: Integers, ends: Integers) -> Integers | None:
    """Return the starts and the ends of each field in all payloads, by the field's number. Both are
    zero for an absent field. Returns None for an unusual payload."""
    places = np.zeros((_FIELD_COUNT + 1, 2, len(ends)), np.int64)
    payloads = np.arange(len(ends))
    while (is_open := positions < ends).any():
        positions, ends, payloads = positions[is_open], ends[is_open], payloads[is_open]
        tags = codes[positions]
        numbers = tags >> 3
        sizes, begins = _varints(codes, positions + 1)
        positions = begins + sizes
        is_unusual = (tags & 7 != delimited_tag(0)) | (numbers > _FIELD_COUNT) | (positions > ends)
        if is_unusual.any() or places[numbers, 0, payloads].any():
            return None
        places[numbers, 0, payloads] = begins
        places[numbers, 1, payloads] = positions
    return places


def _in_kafka_payloads(data: bytes, begins: Integers, ends: Integers) -> SchemaMarks:
    return joined_marks(map(_in_kafka_records, _record_runs(data, begins, ends)))


def _record_runs(data: bytes, begins: Integers, ends: Integers) -> Iterator[bytes]:
    """Yield the records of several payloads at a time."""
    borders = np.flatnonzero(np.diff(begins // _JOINED_BYTES)) + 1
    for places in zip(np.split(begins, borders), np.split(ends, borders), strict=True):
        if records := _joined(data, *places):
            yield records


def _in_kafka_records(data: bytes) -> SchemaMarks:
    if byte_kernels.contains(data, _HEADER_ENDING):
        return _NEEDS_DECODING
    codes = np.frombuffer(data, np.uint8)
    if _has_only_framing_zeros(codes):
        return SchemaMarks()
    try:
        attributes = np.array(_attribute_positions(data))
    except ValueError:
        return _NEEDS_DECODING
    _, positions = _varints(codes, attributes + 1, _TIME_BYTES_MAX)
    _, positions = _varints(codes, positions)
    found = []
    for are_keys in True, False:
        lengths, begins = _varints(codes, positions)
        sizes = lengths >> 1  # The length -1 of a null becomes 0.
        found.append(_in_items(codes, begins, sizes, are_keys=are_keys))
        positions = begins + sizes
    return joined_marks(found)


def _has_only_framing_zeros(codes: _Bytes) -> bool:
    """Guess which runs of zeros are attributes, and check the guess with the records' lengths."""
    is_zero = codes == 0
    runs = np.flatnonzero(is_zero[1:] > is_zero[:-1]) + 1
    # Only a length lies between a record's last byte and the attributes of the next record.
    attributes = runs[np.diff(runs, append=len(codes)) >= _VARINT_BYTES_MAX]
    if not len(attributes):
        return False
    starts = attributes - 1
    for _ in range(_VARINT_BYTES_MAX - 1):
        if not (is_longer := (starts > 0) & (codes[starts - 1] >= 0x80)).any():
            break
        starts -= is_longer
    lengths, positions = _varints(codes, starts)
    ends = attributes + (lengths >> 1)
    if starts[0] or ends[-1] != len(codes) or (starts[1:] != ends[:-1]).any():
        return False
    last_runs = np.count_nonzero(is_zero[ends - 1] > is_zero[ends - 2])
    return np.array_equal(positions, attributes) and len(attributes) + last_runs == len(runs)


def _attribute_positions(data: bytes) -> list[int]:
    """Walk Kafka's records. Raises ValueError."""
    positions = []
    end, size = 0, len(data)
    while end < size:
        length, position = decode_varint(data, end, size)
        positions.append(position)
        end = position + (length >> 1)
    if end > size:
        raise ValueError("the last record is truncated")
    return positions


def _varints(
    codes: _Bytes, positions: Integers, bytes_max: int = _VARINT_BYTES_MAX
) -> tuple[Integers, Integers]:
    """Like ``decode_varint``, for many positions at once. Returns the numbers, and the position
    after each."""
    read = codes.take(positions, mode="clip")
    numbers = (read & 0x7F).astype(np.int64)
    positions = positions + 1
    for place in range(1, bytes_max):
        if not (is_open := read >= 0x80).any():
            break
        read = codes.take(positions, mode="clip") * is_open
        numbers |= (read & 0x7F).astype(np.int64) << 7 * place
        positions += is_open
    return numbers, positions
