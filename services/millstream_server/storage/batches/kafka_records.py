"""Encodes and decodes the uncompressed records of a Kafka batch.

The records follow one another, and every number is a zigzag varint::

    record   length · one unused byte · timestamp delta · offset delta · key · value
             · number of headers · (name · value)…
    key, value, name   length, -1 for null · bytes

The per-record loops decode short varints inline, because a call would cost more than the decoding.
"""

from collections.abc import Iterable
from itertools import pairwise
from typing import NamedTuple

from millstream.record import Columns, CorruptRecordsError
from millstream.record.columns import RecordHeaders
from millstream.record.reserved_headers import MALFORMED_HEADER
from millstream.shared.varints import encode_varint, to_zigzag

# The error handler that preserves header names that are not valid UTF-8.
NAMES_KEPT = "surrogateescape"
# Headers are limited because an empty header takes two bytes in Kafka's format, but twelve in the
# columnar format and far more in memory.
_RECORD_HEADERS_MAX = 1 << 16
_BATCH_HEADERS_MAX = 1 << 21
# This limit keeps the sum of a delta and any accepted base timestamp within 64 bits.
_TIME_DELTA_MS_MAX = 1 << 62
# Lengths below this take at most two bytes.
_SHORT = 1 << 13
_SHORT_VARINTS = [encode_varint(number << 1) for number in range(_SHORT)]
# The value of each one-byte varint, indexed by that byte.
_SIGNED = [(byte >> 1) ^ -(byte & 1) for byte in range(0x80)]
_NULL = b"\x01"
# The distance from a record to the next, looked up by the first byte of its length. A length that
# is negative or too small for a record leads beyond any buffer.
_BEYOND = 1 << 29
_STEPS = [
    _BEYOND if byte & 1 or byte < 12 else 1 + (byte >> 7) + ((byte & 0x7F) >> 1)
    for byte in range(256)
]

_Headers = tuple[tuple[str, bytes | None], ...]
# The fields of ``KafkaRecord`` as a plain tuple, which is faster to create.
Fields = tuple[int, int, bytes | None, bytes | None, RecordHeaders]


class KafkaRecord(NamedTuple):
    """One record, with its timestamp and offset relative to its batch."""

    timestamp_delta_ms: int
    offset_delta: int
    key: bytes | None
    value: bytes | None
    headers: _Headers


def walk(data: bytes, position: int, count: int) -> tuple[int, int]:
    """Check that exactly ``count`` records lie between ``position`` and the end of the data.
    Returns the position of the last record and an upper bound for the record sizes. Raises
    CorruptRecordsError."""
    steps, longest, last = _STEPS, _SHORT, position
    try:
        for _ in range(count):
            last = position
            low = data[position]
            if low < 0x80:
                position += steps[low]
            elif (high := data[position + 1]) < 0x80:
                position += steps[low] + high * 64
            else:
                length, position = _number(data, position)
                position += length if length >= 0 else _BEYOND
                longest = max(longest, length)
    except IndexError:
        position = _BEYOND
    if position != len(data):
        raise CorruptRecordsError(f"the record lengths do not match the record count of {count}")
    return last, longest


def ends_and_times(data: bytes, count: int) -> tuple[list[int], list[int]]:
    """Return the position after each record, and its timestamp delta, which is zero if it is
    malformed. Raises CorruptRecordsError if ``walk`` does."""
    walk(data, 0, count)
    ends, times, end = [], [], 0
    for _ in range(count):
        if (low := data[end]) < 0x80:
            at, end = end + 2, end + _STEPS[low]
        elif (high := data[end + 1]) < 0x80:
            at, end = end + 3, end + _STEPS[low] + high * 64
        else:
            length, start = _number(data, end)
            at, end = start + 1, start + length
        ends.append(end)
        try:
            if (time := data[at]) >= 0x80:
                time += data[at + 1] * 128 - 128
            if time >= 0x4000:
                time += data[at + 2] * 0x4000 - 0x4000
            if time < 0x200000:
                time = ~(time >> 1) if time & 1 else time >> 1
            elif abs(time := _number(data, at)[0]) > _TIME_DELTA_MS_MAX:
                time = 0
        except IndexError, CorruptRecordsError:
            time = 0
        times.append(time)
    return ends, times


def read_record(
    data: bytes, position: int, headers_max: int, name_errors: str = NAMES_KEPT
) -> KafkaRecord:
    """Decode the record at a position that ``walk`` has checked. Raises CorruptRecordsError."""
    try:
        length, position = _number(data, position)
        end = position + length
        if data[position + 1] or data[position + 2]:
            time_delta_ms, position = _number(data, position + 1)
            offset_delta, position = _number(data, position)
        else:  # as in the first record of most batches
            time_delta_ms, offset_delta, position = 0, 0, position + 3
        key, position = (None, position + 1) if data[position] == 1 else _field(data, position, end)
        value, position = _field(data, position, end)
        count, position = _number(data, position) if data[position] else (0, position + 1)
        headers = []
        if count:
            if not 0 < count <= min(headers_max, _RECORD_HEADERS_MAX):
                raise CorruptRecordsError("a record or its batch has too many headers")
            for _ in range(count):
                name, position = _field(data, position, end)
                content, position = _field(data, position, end)
                if name is None:
                    raise CorruptRecordsError("a header of a record has no name")
                headers.append((name.decode("utf-8", name_errors), content))
    except IndexError:
        raise CorruptRecordsError("a record is cut off") from None
    if position != end:
        raise CorruptRecordsError("the fields of a record do not end with it")
    if abs(time_delta_ms) > _TIME_DELTA_MS_MAX:
        raise CorruptRecordsError("the timestamp of a record is out of range")
    return tuple.__new__(KafkaRecord, (time_delta_ms, offset_delta, key, value, tuple(headers)))


def decode(data: bytes, count: int, name_errors: str, *, strict: bool = False) -> Columns:
    """Decode all records. Their indexes serve as offset deltas. Raises CorruptRecordsError if
    ``walk`` does.

    A record with a valid length but malformed content raises the error only if ``strict`` is set.
    Otherwise the record must neither block consumers nor disappear. Its bytes become the value of a
    record without a key, which has the header ``MALFORMED_HEADER``.
    """
    walk(data, 0, count)
    decoder = _Decoder(data, count, name_errors)
    position = 0
    while (position := decoder.add_small(position)) < len(data):
        position = decoder.add_any(position, strict)
    times = decoder.times if any(decoder.times) else None
    headers = decoder.headers if any(decoder.headers) else None
    return Columns(decoder.keys, decoder.values, times, headers, None)


class _Decoder:
    """Decodes records into columns. The ``add`` methods take the position of a record and return
    the position of the first record that they did not decode."""

    def __init__(self, data: bytes, count: int, name_errors: str) -> None:
        self._data = data
        self._name_errors = name_errors
        self._headers_left = _BATCH_HEADERS_MAX
        self.keys: list[bytes | None] = []
        self.values: list[bytes | None] = []
        self.times: list[int] = []
        self.headers: list[_Headers] = [()] * count

    def add_any(self, position: int, strict: bool) -> int:
        """Add one record."""
        length, start = _number(self._data, position)
        try:
            record = read_record(self._data, position, self._headers_left, self._name_errors)
            self._headers_left -= len(record.headers)
        except CorruptRecordsError as error:
            if strict:
                raise
            reason = (MALFORMED_HEADER, str(error).encode())
            record = KafkaRecord(0, 0, None, self._data[start : start + length], (reason,))
        self.headers[len(self.keys)] = record.headers
        self.keys.append(record.key)
        self.values.append(record.value)
        self.times.append(record.timestamp_delta_ms)
        return start + length

    def add_small(self, start: int) -> int:
        """Add records while they are well-formed and have small numbers and a non-null value. This
        path is three times as fast as ``add_any``."""
        data, keys, values, times = self._data, self.keys, self.values, self.times
        try:
            while True:
                low = data[start]
                if low < 0x80:
                    at, last = start + 2, start + (low >> 1)
                elif (high := data[start + 1]) < 0x80:
                    at, last = start + 3, start + (low >> 1) + high * 64 - 63
                else:
                    return start
                time = data[at]
                if time >= 0x80:
                    at += 1
                    time += data[at] * 128 - 128
                # Skip the offset delta.
                at += 2 if data[at + 1] < 0x80 else 3 if data[at + 2] < 0x80 else 4
                size = data[at]
                if time >= 0x4000 or data[at - 1] >= 0x80 or (size != 1 and size & 0x81):
                    return start
                end = at + 1 + (size >> 1)
                key = None if size == 1 else data[at + 1 : end]
                size, at = data[end], end + 1
                if size >= 0x80:
                    size += data[at] * 128 - 128
                    at += 1
                end = at + (size >> 1)
                if size & 1 or ((end != last or data[end]) and not self._small_headers(end, last)):
                    return start
                keys.append(key)
                values.append(data[at:end])
                times.append(~(time >> 1) if time & 1 else time >> 1)
                start = last + 1
        except IndexError:
            return start

    def _small_headers(self, at: int, last: int) -> bool:
        """Add the headers that fill the rest of a record. Returns False if they do not end at its
        last byte, or if a number is negative or takes more than one byte."""
        data, found = self._data, []
        numbers = data[at]
        for _ in range(numbers >> 1):
            name_size = data[at + 1]
            name_end = at + 2 + (name_size >> 1)
            name = data[at + 2 : name_end].decode("utf-8", self._name_errors)
            size = data[name_end]
            numbers |= name_size | size
            at = name_end + (size >> 1)
            if at > last:
                return False
            found.append((name, data[name_end + 1 : at + 1]))
        if at != last or numbers & 0x81 or len(found) > self._headers_left:
            return False
        self._headers_left -= len(found)
        self.headers[len(self.keys)] = tuple(found)
        return True


def encode(records: Iterable[Fields]) -> bytes:
    """Encode records."""
    short, join = _SHORT_VARINTS, b"".join
    parts: list[bytes] = []
    for time, offset, key, value, headers in records:
        size = len(value) if value else 0
        head = join(
            (
                b"\0",
                short[time] if 0 <= time < _SHORT else _varint(time),
                short[offset] if offset < _SHORT else _varint(offset),
                _NULL if key is None else _varint(len(key)) + key,
                _NULL if value is None else short[size] if size < _SHORT else _varint(size),
            )
        )
        tail = _encode_headers(headers) if headers else b"\0"
        size += len(head) + len(tail)
        parts += (short[size] if size < _SHORT else _varint(size), head, value or b"", tail)
    return join(parts)


def without_first(data: bytes, count: int, removed: int) -> bytes:
    """Remove the first of ``count`` records, and renumber the others from zero. A malformed record
    stays as it is. Raises CorruptRecordsError if ``walk`` does."""
    starts = [0, *ends_and_times(data, count)[0]]
    parts = []
    for index, (start, end) in enumerate(pairwise(starts[removed:])):
        try:
            record = read_record(data, start, _RECORD_HEADERS_MAX)
            parts.append(encode([record._replace(offset_delta=index)]))
        except CorruptRecordsError:
            parts.append(data[start:end])
    return b"".join(parts)


def _encode_headers(headers: RecordHeaders) -> bytes:
    parts = [_varint(len(headers))]
    for name, value in headers:
        raw = name.encode("utf-8", NAMES_KEPT)
        parts += (_varint(len(raw)), raw, _NULL if value is None else _varint(len(value)) + value)
    return b"".join(parts)


def _varint(number: int) -> bytes:
    if 0 <= number < _SHORT:
        return _SHORT_VARINTS[number]
    return encode_varint(to_zigzag(number))


def _number(data: bytes, position: int) -> tuple[int, int]:
    """Decode a varint, and return it with the position after it. It runs for every record, so it
    makes no call to the shared reader. Raises IndexError and CorruptRecordsError."""
    if (byte := data[position]) < 0x80:
        return _SIGNED[byte], position + 1
    if (high := data[position + 1]) < 0x80 and not byte & 1:
        return (byte >> 1) + high * 64 - 64, position + 2
    number = shift = 0
    while (byte := data[position]) >= 0x80:
        number |= (byte & 0x7F) << shift
        position += 1
        shift += 7
        if shift > 63:
            raise CorruptRecordsError("a number in a record has more than ten bytes")
    number |= byte << shift
    return (number >> 1) ^ -(number & 1), position + 1


def _field(data: bytes, position: int, end: int) -> tuple[bytes | None, int]:
    length, position = _number(data, position)
    if length < -1 or position + length > end:
        raise CorruptRecordsError("a field of a record does not fit into it")
    if length < 0:
        return None, position
    return data[position : position + length], position + length
