"""Decodes only those records of a batch that contain a needle.

The functions raise the errors of ``millstream.record``, which are ValueErrors.
"""

from bisect import bisect_right
from collections.abc import Iterator
from functools import cached_property
from typing import Any

from millstream.record import BatchHeader, Columns, parse_records
from millstream_server.broker.search.scanning.needles import Needles, items_with, lower_case
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.kafka_records import Fields
from millstream_server.storage.batches.payloads import columns_of

# A batch with at most this many records is decoded faster than it is searched.
_FEW = 3


def candidates(
    payload: bytes, header: BatchHeader, needles: Needles | None, *, backwards: bool
) -> Iterator[Fields]:
    """Yield the records of an uncompressed payload that contain a needle, and possibly others.
    Without needles, yield all records."""
    count = header.record_count
    if needles is None or count <= _FEW:
        columns = columns_of(payload, header)
        indexes = range(count)
        return (_fields(columns, one) for one in (reversed(indexes) if backwards else indexes))
    records = _KafkaRecords(payload, count) if header.is_kafka else _Columnar(payload, count)
    return map(records.at, sorted(records.having(needles), reverse=backwards))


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
    def __init__(self, payload: bytes, count: int) -> None:
        self._payload = payload
        self._ends = kafka_records.record_ends(payload, count)

    def having(self, needles: Needles) -> set[int]:
        return items_with(needles, lower_case(self._payload), self._ends)

    def at(self, index: int) -> Fields:
        record = self._payload[self._ends[index - 1] if index else 0 : self._ends[index]]
        time_delta_ms, _, key, value, headers = _fields(
            kafka_records.decode(record, 1, "replace"), 0
        )
        return time_delta_ms, index, key, value, headers


class _Column:
    """Byte strings that are joined in one buffer."""

    def __init__(self, data: bytes, ends: bytes, nulls: bytes = b"") -> None:
        self._data = data
        self._ends = memoryview(ends).cast("I")
        self._raw_nulls = nulls

    @cached_property
    def _nulls(self) -> set[int]:
        return set(memoryview(self._raw_nulls).cast("I"))

    def having(self, needles: Needles) -> set[int]:
        return items_with(needles, lower_case(self._data), self._ends) if self._data else set()

    def at(self, index: int) -> bytes | None:
        ends = self._ends
        if not ends:
            return None
        item = self._data[ends[index - 1] if index else 0 : ends[index]]
        return None if not item and index in self._nulls else item


class _Columnar:
    def __init__(self, payload: bytes, count: int) -> None:
        records: Any = parse_records(payload, count)
        headers = records.headers
        self._keys = _Column(records.keys, records.key_ends, records.null_keys)
        self._values = _Column(records.values, records.value_ends, records.null_values)
        self._header_names = _Column(headers.names, headers.name_ends)
        self._header_values = _Column(headers.values, headers.value_ends, headers.null_values)
        self._header_ends = memoryview(headers.record_ends).cast("I")
        self._times = memoryview(records.timestamp_deltas_ms).cast("i")
        self._offsets = memoryview(records.offset_deltas).cast("I")

    def having(self, needles: Needles) -> set[int]:
        headers = self._header_names.having(needles) | self._header_values.having(needles)
        with_header = {bisect_right(self._header_ends, one) for one in headers}
        return self._values.having(needles) | self._keys.having(needles) | with_header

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
        name = self._header_names.at(number) or b""
        return name.decode("utf-8", "replace"), self._header_values.at(number)
