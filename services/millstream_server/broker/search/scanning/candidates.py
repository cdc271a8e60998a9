"""Decodes only those records of a batch in which a needle was found.

The functions raise the errors of ``millstream.record``, which are ValueErrors.
"""

from bisect import bisect_right
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property

from millstream.record import BatchHeader, Columns
from millstream.v1.record_pb2 import HeaderColumns, Records
from millstream_server.broker.otlp.wire import delimited_tag, fields
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.kafka_records import Fields
from millstream_server.storage.batches.payloads import columns_of

# A batch with at most this many records is decoded faster than its columns are located.
_FEW = 3
_ABSENT = range(0)


def candidates(
    payload: memoryview, header: BatchHeader, positions: Sequence[int] | None, *, backwards: bool
) -> Iterator[Fields]:
    """Yield the records that cover these positions of an uncompressed payload, and possibly others.
    Without positions, yield all records."""
    count = header.record_count
    if positions is not None and count > _FEW:
        try:
            records = (_KafkaRecords if header.is_kafka else _Columnar)(payload, count)
        except _UnusualLayoutError:
            pass
        else:
            return map(records.at, sorted(records.covering(positions), reverse=backwards))
    columns = columns_of(bytes(payload), header)
    return (_fields(columns, one) for one in range(count)[:: -1 if backwards else 1])


def _fields(columns: Columns, index: int) -> Fields:
    keys, values, times, headers, offsets = columns
    return (
        times[index] if times else 0,
        offsets[index] if offsets else index,
        keys[index] if keys else None,
        values[index] if values else None,
        headers[index] if headers else (),
    )


class _KafkaRecords:
    def __init__(self, payload: memoryview, count: int) -> None:
        self._payload = bytes(payload)
        self._ends = kafka_records.record_ends(self._payload, count)

    def covering(self, positions: Sequence[int]) -> set[int]:
        return {bisect_right(self._ends, position) for position in positions}

    def at(self, index: int) -> Fields:
        record = self._payload[self._ends[index - 1] if index else 0 : self._ends[index]]
        columns = kafka_records.decode(record, 1, "replace")
        time_delta_ms, _, key, value, headers = _fields(columns, 0)
        return time_delta_ms, index, key, value, headers


class _UnusualLayoutError(Exception):
    """The payload is not as the SDKs write it, so only a Protobuf parser can read or reject it."""


class _Layout:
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
        place = self.place(number)
        if len(place) % 4 or (count is not None and len(place) not in (0, 4 * count)):
            raise _UnusualLayoutError
        column = self.payload[place.start : place.stop]
        return column.cast("i") if signed else column.cast("I")


class _Strings:
    """Byte strings in consecutive fields: their end positions, their bytes, and perhaps nulls."""

    def __init__(
        self, layout: _Layout, ends_number: int, count: int, *, nullable: bool = True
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
        return {bisect_right(self._ends, one - place.start) for one in positions if one in place}

    def at(self, index: int) -> bytes | None:
        ends, start = self._ends, self._place.start
        if not ends:
            return None
        item = self._payload[start + (ends[index - 1] if index else 0) : start + ends[index]]
        return None if not item and index in self._nulls else bytes(item)


class _Columnar:
    def __init__(self, payload: memoryview, count: int) -> None:
        records = _Layout(payload, range(len(payload)))
        self._keys = _Strings(records, Records.KEY_ENDS_FIELD_NUMBER, count)
        self._values = _Strings(records, Records.VALUE_ENDS_FIELD_NUMBER, count)
        self._times = records.numbers(Records.TIMESTAMP_DELTAS_MS_FIELD_NUMBER, count, signed=True)
        self._offsets = records.numbers(Records.OFFSET_DELTAS_FIELD_NUMBER, count)
        headers = _Layout(payload, records.place(Records.HEADERS_FIELD_NUMBER))
        self._header_ends = headers.numbers(HeaderColumns.RECORD_ENDS_FIELD_NUMBER, count)
        total = self._header_ends[-1] if self._header_ends else 0
        self._names = _Strings(headers, HeaderColumns.NAME_ENDS_FIELD_NUMBER, total, nullable=False)
        self._contents = _Strings(headers, HeaderColumns.VALUE_ENDS_FIELD_NUMBER, total)

    def covering(self, positions: Sequence[int]) -> set[int]:
        headers = self._names.covering(positions) | self._contents.covering(positions)
        with_header = {bisect_right(self._header_ends, one) for one in headers}
        return self._values.covering(positions) | self._keys.covering(positions) | with_header

    def at(self, index: int) -> Fields:
        ends = self._header_ends
        numbers = range(ends[index - 1] if index else 0, ends[index]) if ends else ()
        return (
            self._times[index] if self._times else 0,
            self._offsets[index] if self._offsets else index,
            self._keys.at(index),
            self._values.at(index),
            [self._header(number) for number in numbers],
        )

    def _header(self, number: int) -> tuple[str, bytes | None]:
        name = self._names.at(number) or b""
        return name.decode("utf-8", "replace"), self._contents.at(number)
