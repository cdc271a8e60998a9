"""Row groups as a block of columns. Each column is read when a scan first needs it."""

from collections.abc import Collection, Hashable, Sequence
from functools import cached_property
from operator import attrgetter
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import Strings, numbers_of, strings_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import FieldTable, Integers
from millstream_server.logs.fields.bulk.model.raw_lines import event_rows
from millstream_server.logs.fields.bulk.origins import RowOrigins
from millstream_server.sealing.columns.tallies.reader import TalliedRows
from millstream_server.sealing.index.places import ALL_PLACES, ENVELOPES, Zones, zones_of
from millstream_server.sealing.parquet.layout import KEY_BYTES, VALUE_BYTES
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.lines import Lines
from millstream_server.search.scan.block_cache import (
    BlockCache,
    BlockMemory,
    header_sets_bytes,
    table_bytes,
)
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import LiteralSet
from millstream_server.search.scan.record_block import LiteralPlaces, RecordBlock, within
from millstream_server.search.scan.sealed.filter_literals import literal_lookup
from millstream_server.search.scan.sealed.paged_values import PagedValues
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.storage.batches.kafka_records import Fields
from millstream_server.storage.sealed.manifest import RowGroup

# For more than this share of the rows, pyarrow reads the whole column faster than its pages.
_PAGED_SHARE_MAX = 0.5


def is_in_offsets(group: RowGroup, offsets: range) -> bool:
    """True if all rows of a row group are at these offsets."""
    return offsets.start <= group.first_offset and group.next_offset <= offsets.stop


def is_in_times(group: RowGroup, times_ms: range) -> bool:
    """True if all rows of a row group sort within this time range."""
    return times_ms.start <= group.min_sort_ms and group.max_sort_ms < times_ms.stop


class _ReadFields(NamedTuple):
    """The result of one read of field columns."""

    names: frozenset[str]
    table: FieldTable


class _ReadColumns(BlockMemory):
    """The columns that have been read so far."""

    def __init__(self) -> None:
        super().__init__()
        self.arrays: dict[str, pa.Array] = {}
        self.pages: PagedValues | None = None
        self.headers: HeaderSets | None = None
        self.nanos: Integers | None = None
        self.fields: list[_ReadFields] = []
        #: Only a stale row group has them.
        self.lines: Lines | None = None

    @property
    def size_bytes(self) -> int:
        return super().size_bytes + (self.pages.size_bytes if self.pages else 0)

    def known_fields(
        self, names: Collection[str], as_numbers: Collection[str] = ()
    ) -> FieldTable | None:
        """Return some fields if an earlier read included them."""
        as_cells = set(names).difference(as_numbers)
        for read_names, table in self.fields:
            if read_names.issuperset(names) and as_cells.isdisjoint(table.numbers):
                columns = {name: table.columns[name] for name in names if name in table.columns}
                numbers = {name: table.numbers[name] for name in names if name in table.numbers}
                return FieldTable(table.row_count, columns, numbers)
        return None


class SealedBlock(RecordBlock):
    """One row group, or several whose lines a count does not need."""

    is_sealed = True

    def __init__(
        self,
        segment: SearchedSegment,
        numbers: Sequence[int],
        topic: str,
        cache: BlockCache,
        unaffected: frozenset[int] = frozenset(),
    ) -> None:
        """``numbers`` are those of the row groups, in ascending order. With ``unaffected`` row
        groups, the block serves only the filter for which the segment has returned them."""
        self.numbers = numbers
        self._segment = segment
        self._groups = [segment.groups[number] for number in numbers]
        self.has_headers = any(group.has_headers for group in self._groups)
        self._cache = cache
        self._unaffected = unaffected.intersection(numbers)
        # The id is a digest of the file's content.
        self._key = (
            *(segment.file_id, topic, segment.parsers),
            *(tuple(numbers), self._unaffected, self._decoding()),
        )
        cached = cache.get(self._key)
        self._columns = cached if isinstance(cached, _ReadColumns) else _ReadColumns()
        super().__init__(sum(group.row_count for group in self._groups), self._columns)

    @cached_property
    def offsets(self) -> Integers:
        start = self._groups[0].first_offset
        end = self._groups[-1].next_offset
        if end - start == self.row_count:
            return np.arange(start, end)
        return numbers_of(self._array(schema.OFFSET))

    @cached_property
    def sort_ms(self) -> Integers:
        return numbers_of(self._array(schema.SORT_TIME))

    @cached_property
    def times_ms(self) -> Integers:
        exact_times = {schema.CREATE_TIME, schema.SORT_TIME}
        if all(exact_times.isdisjoint(group.used_columns) for group in self._groups):
            return self.sort_ms
        return numbers_of(self._array(schema.TIMESTAMP))

    @cached_property
    def append_ms(self) -> Integers:
        return numbers_of(self._array(schema.APPEND_TIME))

    @cached_property
    def epochs(self) -> Integers:
        epoch = self._groups[0].leader_epoch
        if epoch is not None and len(self._groups) == 1:
            return np.broadcast_to(epoch, self.row_count)
        return numbers_of(self._array(schema.LEADER_EPOCH))

    @cached_property
    def keys(self) -> Strings | None:
        if not any(group.has_keys for group in self._groups):
            return None
        return strings_of(self._array(schema.KEY_LINE))

    @property
    def values(self) -> pa.Array:
        self._columns.pages = None
        return self._array(schema.LINE)

    @cached_property
    def is_event(self) -> Booleans | None:
        return self._segment.noted_rows(self.numbers, attrgetter("decoded_values"))

    @cached_property
    def is_unreadable(self) -> Booleans | None:
        return self._segment.noted_rows(self.numbers, attrgetter("unreadable"))

    @property
    def original_bytes(self) -> Sequence[pa.Array]:
        decoded = {KEY_BYTES: self._has_decoded_key, VALUE_BYTES: self.is_event}
        return [self._array(name) for name, rows in decoded.items() if rows is not None]

    def stored_record(self, row: int) -> Fields:
        _, _, key, value, headers = self.record(row)
        if self._has_decoded_key is not None and self._has_decoded_key[row]:
            key = self._array(KEY_BYTES)[row].as_py()
        if self.is_event is not None and self.is_event[row]:
            value = self._array(VALUE_BYTES)[row].as_py()
        return 0, 0, key, value, headers

    def values_around(self, rows: Integers) -> tuple[pa.Array, Integers]:
        if not len(rows):
            return pa.nulls(0, pa.binary()), rows
        pages = self._pages() if len(rows) <= _PAGED_SHARE_MAX * self.row_count else None
        if pages is None:
            return self.values, rows
        return pages.at(self, rows), np.arange(len(rows))

    def read_pages(self, pages: Sequence[int]) -> tuple[list[bytes], Integers]:
        """See ``PageSource``."""
        # The pages come first, because an archive downloads the other columns together with them.
        stored = self._segment.read_pages(self.numbers[0], pages)
        # Hits need the times, which cost much less here than in reads of their own.
        self._read_arrays(schema.LENGTH, schema.SORT_TIME, schema.NANOS)
        return stored, self.value_sizes

    def binary_values(self) -> pa.Array:
        """See ``PageSource``."""
        return self._array(VALUE_BYTES)

    def rows_in_zones(self, places: Sequence[int]) -> Booleans:
        """Return the rows in some zones, given the places of each row group."""
        return np.concatenate(list(map(Zones.rows_in, map(zones_of, self._groups), places)))

    @property
    def headers(self) -> HeaderSets:
        columns = self._columns
        if columns.headers is None:
            columns.headers = self._segment.headers(self.numbers)
            columns.column_bytes += header_sets_bytes(columns.headers)
        return columns.headers

    @cached_property
    def origins(self) -> RowOrigins:
        return self._segment.origins(self.numbers)

    @cached_property
    def value_sizes(self) -> Integers:
        return numbers_of(self._array(schema.LENGTH))

    def stored_fields(self, names: Collection[str], as_numbers: Collection[str] = ()) -> FieldTable:
        """Return the field columns, the labels and the sizes. One read serves later calls for its
        fields."""
        table = self._columns.known_fields(names, as_numbers)
        if table is None:
            table = self._segment.fields(self.numbers, names, as_numbers, self._unaffected)
            self._columns.fields.append(_ReadFields(frozenset(names), table))
            self._columns.column_bytes += table_bytes(table)
        is_event = event_rows(self.row_count, self._segment.parsers, self.is_event)
        return self._with_sizes(table, names, as_numbers).with_events(is_event)

    def may_have_elements(self, names: Sequence[str]) -> list[Booleans]:
        return self._segment.may_have_elements(self.numbers, names)

    def tallied(self, rows: Integers) -> list[TalliedRows]:
        return self._segment.tallied(self.numbers, rows, self._unaffected)

    def stored_nanos(self) -> Integers | None:
        columns = self._columns
        if columns.nanos is None and self._segment.has_current_parser:
            stored = numbers_of(self._array(schema.NANOS))
            columns.nanos = self._segment.record_nanos(self.numbers, stored)
            columns.column_bytes += columns.nanos.nbytes
        return columns.nanos

    def may_match(self, wanted: ScanFilter) -> bool:
        return bool(self._segment.may_match(wanted, list(self.numbers)))

    def places_of(self, literals: LiteralSet, rows: Integers) -> LiteralPlaces:
        found = self._segment.places(literal_lookup(literals), self.numbers)
        places = [of_sets[0] if of_sets else ALL_PLACES for of_sets in found]
        in_value = self.rows_in_zones(places)
        return LiteralPlaces(in_value[rows], any(own & ENVELOPES for own in places))

    def may_have_escapes(self) -> bool:
        return any(map(self._segment.may_have_escapes, self.numbers))

    def keep(self) -> None:
        self._cache.put(self._key, self._columns)

    def rows_in(self, offsets: range, times_ms: range) -> Integers:
        """Return the rows at some offsets and in a time range. The manifest often suffices."""
        is_wanted = np.ones(self.row_count, bool)
        if not all(is_in_offsets(group, offsets) for group in self._groups):
            is_wanted &= within(self.offsets, offsets)
        if not all(is_in_times(group, times_ms) for group in self._groups):
            is_wanted &= within(self.sort_ms, times_ms)
        return np.flatnonzero(is_wanted)

    def _decoding(self) -> Hashable:
        """Return None if the lines are those of the file."""
        return None

    @cached_property
    def _has_decoded_key(self) -> Booleans | None:
        return self._segment.noted_rows(self.numbers, attrgetter("decoded_keys"))

    def _pages(self) -> PagedValues | None:
        """Return None if the values are read as a whole."""
        columns = self._columns
        has_pages = len(self._groups) == 1 and self._groups[0].pages
        if has_pages and columns.pages is None and schema.LINE not in columns.arrays:
            columns.pages = PagedValues(self._groups[0])
        return columns.pages

    def _value(self, row: int) -> bytes | None:
        pages = self._pages()
        return super()._value(row) if pages is None else pages.item(self, row)

    def _array(self, name: str) -> pa.Array:
        """Return a record column."""
        if name not in self._columns.arrays:
            self._read_arrays(name)
        return self._columns.arrays[name]

    def _read_arrays(self, *names: str) -> None:
        columns = self._columns
        missing = [name for name in names if name not in columns.arrays]
        if missing:
            read = self._segment.read(self.numbers, missing)
            columns.arrays |= read
            columns.column_bytes += sum(array.get_total_buffer_size() for array in read.values())
