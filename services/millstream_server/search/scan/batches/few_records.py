"""Copies single records out of batches, and holds them as a block. No I/O.

A search for a trace ID needs three records among thousands, and a live tail reads a few new ones.
Building columns of all records around them would take longer than the rest of such a scan.

A batch stores the end position of each value. If the values end at 40, 90 and 150, a literal at
their 100th byte is in the third record, and the other two are never copied.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream.record import BatchHeader
from millstream.v1.record_pb2 import HeaderColumns, Records
from millstream_server.logs.columns.buffers import Strings, binary_array, strings_of
from millstream_server.logs.columns.cells import MatchVerdict
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import FieldTable, Integers
from millstream_server.sealing.rows.decoding import DecodedBatch, PackedStrings
from millstream_server.search.scan.batches.block import UnsealedBlock
from millstream_server.search.scan.batches.payload_layout import decode_columns, places_in
from millstream_server.search.scan.block_cache import BlockMemory
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches import kafka_records
from millstream_server.storage.batches.kafka_records import Fields


class CopiedRecord(NamedTuple):
    """One row of a ``FewRecordsBlock``."""

    offset: int
    sort_ms: int
    time_ms: int
    append_ms: int
    epoch: int
    #: The key, the value and the headers. The deltas are zero.
    fields: Fields


class FewRecordsBlock(UnsealedBlock):
    """Records as Python's objects. They become arrays only if bulk code needs them."""

    is_preselected = True

    def __init__(self, records: Sequence[CopiedRecord]) -> None:
        """There must be at least one record."""
        super().__init__(len(records), BlockMemory())
        *numbers, self._fields = zip(*records, strict=True)
        columns: list[Integers] = list(np.array(numbers, np.int64))
        self._offsets, self._sort_ms, self._times_ms, self._append_ms, self._epochs = columns
        self.has_headers = any(headers for _, _, _, _, headers in self._fields)

    @property
    def offsets(self) -> Integers:
        return self._offsets

    @property
    def sort_ms(self) -> Integers:
        return self._sort_ms

    @property
    def times_ms(self) -> Integers:
        return self._times_ms

    @property
    def append_ms(self) -> Integers:
        return self._append_ms

    @property
    def epochs(self) -> Integers:
        return self._epochs

    @cached_property
    def keys(self) -> Strings | None:
        keys = [key for _, _, key, _, _ in self._fields]
        return None if keys.count(None) == len(keys) else strings_of(binary_array(keys))

    @cached_property
    def values(self) -> pa.Array:
        return binary_array([value for _, _, _, value, _ in self._fields])

    @cached_property
    def headers(self) -> HeaderSets:
        rows = [headers for _, _, _, _, headers in self._fields]
        return HeaderSets.of(rows) if self.has_headers else HeaderSets.none(len(rows))

    def value_bytes(self, rows: Integers) -> int:
        return sum(len(value or b"") for _, _, _, value, _ in map(self.record, rows.tolist()))

    def record(self, row: int) -> Fields:
        record: Fields = self._fields[row]
        return record

    def _first_verdict(self, term: Term) -> MatchVerdict:
        """Until fields are extracted, only the labels are known, and they would need arrays."""
        if self._memory.extracted:
            return super()._first_verdict(term)
        return FieldTable(self.row_count, {}).undecided()


def records_at(
    payload: memoryview, header: BatchHeader, positions: Sequence[int] | None, *, by_append: bool
) -> list[CopiedRecord]:
    """Return the records that may cover some positions in the uncompressed payload of a batch, or
    all records for None. ``by_append`` says that the append time is their timestamp. Raises
    ValueError."""
    copy = _from_kafka if header.is_kafka else _from_columns
    append_ms = header.append_timestamp_ms
    copied = []
    for delta_ms, offset_delta, key, value, headers in copy(payload, header, positions):
        time_ms = header.base_timestamp_ms + delta_ms
        sort_ms = min(time_ms, header.max_timestamp_ms)
        if by_append:
            time_ms = sort_ms = append_ms
        offset = header.base_offset + offset_delta
        record = 0, 0, key, value, headers
        copied.append(
            CopiedRecord(offset, sort_ms, time_ms, append_ms, header.leader_epoch, record)
        )
    return copied


def _from_kafka(
    payload: memoryview, header: BatchHeader, positions: Sequence[int] | None
) -> Iterable[Fields]:
    indexes: Sequence[int] = range(header.record_count)
    data = bytes(payload)
    if positions is not None:
        ends, _ = kafka_records.ends_and_times(data, header.record_count)
        indexes = sorted(_covering(ends, range(len(payload)), positions))
        starts = [0, *ends]
        data = b"".join([data[starts[index] : ends[index]] for index in indexes])
    keys, values, deltas_ms, headers, _ = kafka_records.decode(data, len(indexes), "replace")
    deltas_ms = deltas_ms or [0] * len(indexes)
    headers = headers or [()] * len(indexes)
    return zip(deltas_ms, indexes, keys or (), values or (), headers, strict=True)


def _from_columns(
    payload: memoryview, header: BatchHeader, positions: Sequence[int] | None
) -> Iterable[Fields]:
    batch = decode_columns(payload, header)
    indexes = None if positions is None else _records_covering(payload, batch, positions)
    deltas_ms = memoryview(batch.time_deltas).cast("q")
    offset_deltas = _numbers(batch.offset_deltas)
    header_ends = _numbers(batch.header_ends)
    keys = _PackedItems(batch.keys)
    values = _PackedItems(batch.values)
    names = _PackedItems(batch.header_names)
    header_values = _PackedItems(batch.header_values)
    for index in range(header.record_count) if indexes is None else indexes:
        items = _span(header_ends, index) if header_ends else ()
        headers = [
            ((names.at(item) or b"").decode("utf-8", "replace"), header_values.at(item))
            for item in items
        ]
        yield (
            deltas_ms[index] if deltas_ms else 0,
            offset_deltas[index] if offset_deltas else index,
            keys.at(index),
            values.at(index),
            tuple(headers),
        )


class _PackedItems:
    """Reads single items of a column."""

    def __init__(self, column: PackedStrings) -> None:
        self._data = column.data
        self._ends = _numbers(column.ends)
        self._nulls = set(_numbers(column.nulls))

    def at(self, index: int) -> bytes | None:
        if not self._ends or index in self._nulls:
            return None
        span = _span(self._ends, index)
        return bytes(self._data[span.start : span.stop])


def _records_covering(
    payload: memoryview, batch: DecodedBatch, positions: Sequence[int]
) -> list[int] | None:
    """Return the indexes of the records whose keys, values or headers cover some positions.
    Returns None if the payload repeats a field, which Protobuf allows but no SDK does."""
    try:
        columns = places_in(payload, range(len(payload)))
        header_columns = places_in(payload, columns[Records.HEADERS_FIELD_NUMBER])
    except ValueError:
        return None

    def covering(column: PackedStrings, place: range) -> set[int]:
        return _covering(_numbers(column.ends), place, positions) if column.ends else set()

    indexes = covering(batch.keys, columns[Records.KEYS_FIELD_NUMBER])
    indexes |= covering(batch.values, columns[Records.VALUES_FIELD_NUMBER])
    items = covering(batch.header_names, header_columns[HeaderColumns.NAMES_FIELD_NUMBER])
    items |= covering(batch.header_values, header_columns[HeaderColumns.VALUES_FIELD_NUMBER])
    header_ends = _numbers(batch.header_ends)
    return sorted(indexes.union(bisect_right(header_ends, item) for item in items))


def _covering(ends: Sequence[int], place: range, positions: Sequence[int]) -> set[int]:
    """Return the items at some positions, given their end positions within a place."""
    return {bisect_right(ends, at - place.start) for at in positions if at in place}


def _span(ends: Sequence[int], index: int) -> range:
    return range(ends[index - 1] if index else 0, ends[index])


def _numbers(packed: bytes) -> Sequence[int]:
    return memoryview(packed).cast("I")
