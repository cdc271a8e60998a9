"""Decodes only the *candidates* of a batch: the records in which the prefilter found a literal.

The prefilter returns positions in the payload. A batch stores the end position of each value, so a
binary search maps a position to its record. For example, if the values end at 40, 90 and 150, a
literal at 100 is in the third record, and the other two are never decoded.

The methods raise the errors of ``millstream.record``, which are ValueErrors.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from itertools import repeat
from typing import Any

from millstream.record import BatchHeader
from millstream.v1.record_pb2 import HeaderColumns, Records
from millstream_server.runtime.rpc.protobuf_fields import delimited_tag, fields
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.kafka_records import Fields
from millstream_server.storage.batches.payloads import columns_of, times_of

# A batch with at most this many records is decoded faster than its columns are located.
_FEW = 3
# A scan may stop at any record, so Kafka's records are decoded in groups of this many.
_DECODED_TOGETHER = 64
_ABSENT = range(0)
_ZEROS = repeat(0)
_NULLS = repeat(None)
_NO_HEADERS = repeat(())


def batch_records(payload: memoryview, header: BatchHeader) -> "BatchRecords":
    """Return the records of an uncompressed payload."""
    if header.record_count <= _FEW:
        return BatchRecords(payload, header)
    return (_KafkaRecords if header.is_kafka else _ColumnarRecords)(payload, header)


class BatchRecords:
    """The records of one batch. This class decodes all of them, which its subclasses avoid."""

    def __init__(self, payload: memoryview, header: BatchHeader) -> None:
        self._payload = payload
        self._header = header

    def candidates(
        self, offsets: range, positions: Sequence[int] | None, *, backwards: bool
    ) -> Iterator[Fields]:
        """Yield the records at these offsets that cover these positions of the payload, and
        possibly others at these offsets. Without positions, yield all records at the offsets."""
        header = self._header
        keys, values, times, headers, deltas = columns_of(bytes(self._payload), header)
        columns: list[Any] = [times, deltas or range(header.record_count), keys, values, headers]
        if header.base_offset < offsets.start or offsets.stop < header.next_offset:
            indexes = _indexes(header, deltas, offsets)
            columns = [column and column[indexes.start : indexes.stop] for column in columns]
        if backwards and header.record_count > 1:
            columns = [column and reversed(column) for column in columns]
        times, offset_deltas, keys, values, headers = columns
        return zip(  # noqa: B905 (the keyword is slow, and absent columns are infinite)
            times or _ZEROS, offset_deltas, keys or _NULLS, values or _NULLS, headers or _NO_HEADERS
        )

    def time_deltas_ms(self, offsets: range) -> Sequence[int]:
        """Return the timestamp deltas of the records at these offsets."""
        times, offset_deltas = times_of(bytes(self._payload), self._header)
        indexes = _indexes(self._header, offset_deltas, offsets)
        return times[indexes.start : indexes.stop] if times else [0] * len(indexes)


def _indexes(header: BatchHeader, offset_deltas: Sequence[int] | None, offsets: range) -> range:
    """Return the indexes of the records at some offsets."""
    deltas = offset_deltas or range(header.record_count)
    base = header.base_offset
    if offsets.start <= base and header.next_offset <= offsets.stop:
        return range(len(deltas))
    return range(
        bisect_left(deltas, offsets.start - base), bisect_left(deltas, offsets.stop - base)
    )


class _KafkaRecords(BatchRecords):
    def __init__(self, payload: memoryview, header: BatchHeader) -> None:
        super().__init__(payload, header)
        self._ends, self._times = kafka_records.ends_and_times(bytes(payload), header.record_count)

    def candidates(
        self, offsets: range, positions: Sequence[int] | None, *, backwards: bool
    ) -> Iterator[Fields]:
        ends = self._ends
        direction = -1 if backwards else 1
        indexes = _indexes(self._header, None, offsets)
        firsts: Sequence[int]
        if positions is None:
            firsts = indexes[::_DECODED_TOGETHER]
            length = _DECODED_TOGETHER
        else:
            covering = {bisect_right(ends, position) for position in positions}
            firsts = sorted(index for index in covering if index in indexes)
            length = 1
        for first in firsts[::direction]:
            group = range(first, min(first + length, indexes.stop))
            data = self._payload[ends[first - 1] if first else 0 : ends[group[-1]]]
            keys, values, _, headers, _ = kafka_records.decode(bytes(data), len(group), "replace")
            times = self._times[first : group.stop]
            headers = headers or [()] * len(group)
            records = list(zip(times, group, keys or (), values or (), headers, strict=True))
            yield from records[::direction]

    def time_deltas_ms(self, offsets: range) -> Sequence[int]:
        indexes = _indexes(self._header, None, offsets)
        return self._times[indexes.start : indexes.stop]


class _ColumnarRecords(BatchRecords):
    def candidates(
        self, offsets: range, positions: Sequence[int] | None, *, backwards: bool
    ) -> Iterator[Fields]:
        header = self._header
        direction = -1 if backwards else 1
        is_whole = offsets.start <= header.base_offset and header.next_offset <= offsets.stop
        if positions is not None or not is_whole:
            try:
                located = _LocatedColumns(self._payload, header.record_count)
            except _UnusualLayoutError:
                pass
            else:
                indexes: Sequence[int] = _indexes(header, located.offsets, offsets)
                if positions is not None:
                    covering = located.covering(positions)
                    indexes = sorted([index for index in covering if index in indexes])
                return map(located.at, indexes[::direction])
        return super().candidates(offsets, positions, backwards=backwards)


class _UnusualLayoutError(Exception):
    """The payload is not as the SDKs write it, so only a Protobuf parser can read or reject it."""


class _MessageLayout:
    """The positions of the fields of one message in a payload. Nothing is copied."""

    def __init__(self, payload: memoryview, message: range) -> None:
        self.payload = payload
        found: dict[int, range] = {}
        for tag, begin, end in fields(payload[message.start : message.stop]):
            if tag != delimited_tag(tag >> 3) or tag >> 3 in found:
                raise _UnusualLayoutError
            found[tag >> 3] = range(message.start + begin, message.start + end)
        self._found: Mapping[int, range] = found

    def place(self, number: int) -> range:
        return self._found.get(number, _ABSENT)

    def numbers(self, number: int, count: int | None, *, signed: bool = False) -> Sequence[int]:
        """Return a column of numbers, which is absent or has ``count`` entries."""
        place = self._found.get(number)
        if not place:
            return ()
        if len(place) % 4 or (count is not None and len(place) != 4 * count):
            raise _UnusualLayoutError
        column = self.payload[place.start : place.stop]
        return column.cast("i") if signed else column.cast("I")


class _LocatedStrings:
    """Byte strings in consecutive fields: their end positions, their bytes, and perhaps nulls."""

    def __init__(
        self, layout: _MessageLayout, ends_number: int, count: int, *, nullable: bool = True
    ) -> None:
        self._payload = layout.payload
        self._ends = layout.numbers(ends_number, count)
        self._place = layout.place(ends_number + 1)
        self._null_indexes = layout.numbers(ends_number + 2, None) if nullable else ()
        if (self._ends[-1] if self._ends else 0) != len(self._place):
            raise _UnusualLayoutError

    @cached_property
    def _nulls(self) -> set[int]:
        return set(self._null_indexes)

    def covering(self, positions: Sequence[int]) -> set[int]:
        place = self._place
        if not place:
            return set()
        return {
            bisect_right(self._ends, position - place.start)
            for position in positions
            if position in place
        }

    def at(self, index: int) -> bytes | None:
        ends = self._ends
        start = self._place.start
        if not ends:
            return None
        item = self._payload[start + (ends[index - 1] if index else 0) : start + ends[index]]
        return None if not item and index in self._nulls else bytes(item)


class _LocatedColumns:
    def __init__(self, payload: memoryview, count: int) -> None:
        records = _MessageLayout(payload, range(len(payload)))
        self._keys = _LocatedStrings(records, Records.KEY_ENDS_FIELD_NUMBER, count)
        self._values = _LocatedStrings(records, Records.VALUE_ENDS_FIELD_NUMBER, count)
        self._times = records.numbers(Records.TIMESTAMP_DELTAS_MS_FIELD_NUMBER, count, signed=True)
        self.offsets = records.numbers(Records.OFFSET_DELTAS_FIELD_NUMBER, count)
        place = records.place(Records.HEADERS_FIELD_NUMBER)
        self._headers = _LocatedHeaders(_MessageLayout(payload, place), count) if place else None

    def covering(self, positions: Sequence[int]) -> set[int]:
        indexes = self._values.covering(positions) | self._keys.covering(positions)
        return indexes | self._headers.covering(positions) if self._headers else indexes

    def at(self, index: int) -> Fields:
        return (
            self._times[index] if self._times else 0,
            self.offsets[index] if self.offsets else index,
            self._keys.at(index),
            self._values.at(index),
            self._headers.at(index) if self._headers else (),
        )


class _LocatedHeaders:
    def __init__(self, headers: _MessageLayout, count: int) -> None:
        self._header_ends = headers.numbers(HeaderColumns.RECORD_ENDS_FIELD_NUMBER, count)
        total = self._header_ends[-1] if self._header_ends else 0
        self._names = _LocatedStrings(
            headers, HeaderColumns.NAME_ENDS_FIELD_NUMBER, total, nullable=False
        )
        self._contents = _LocatedStrings(headers, HeaderColumns.VALUE_ENDS_FIELD_NUMBER, total)

    def covering(self, positions: Sequence[int]) -> set[int]:
        headers = self._names.covering(positions) | self._contents.covering(positions)
        return {bisect_right(self._header_ends, header) for header in headers}

    def at(self, index: int) -> list[tuple[str, bytes | None]]:
        ends = self._header_ends
        numbers = range(ends[index - 1] if index else 0, ends[index]) if ends else ()
        return [self._header(number) for number in numbers]

    def _header(self, number: int) -> tuple[str, bytes | None]:
        name = self._names.at(number) or b""
        return name.decode("utf-8", "replace"), self._contents.at(number)
