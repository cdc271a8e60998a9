"""Decoded batches as a block of columns. No I/O."""

from collections.abc import Collection, Sequence
from functools import cached_property

import pyarrow as pa

from millstream.record.schema_ids import SchemaKey
from millstream_server.logs.columns.buffers import Strings, numbers_of, strings_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import FieldTable, Integers
from millstream_server.logs.fields.bulk.origins import (
    RowOrigins,
    label_fields,
    line_fields,
    with_labels,
)
from millstream_server.schemas.decoding import SchemaUse
from millstream_server.schemas.decoding.columns import (
    WrittenColumns,
    decode_columns,
    joined_written,
)
from millstream_server.schemas.decoding.registry import NO_SCHEMAS, Schemas
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.schema import Rows
from millstream_server.search.scan.block_cache import BlockMemory
from millstream_server.search.scan.record_block import RecordBlock, joined_flags
from millstream_server.storage.batches.kafka_records import Fields

_NUMBERS = (
    schema.OFFSET,
    schema.SORT_TIME,
    schema.TIMESTAMP,
    schema.APPEND_TIME,
    schema.LEADER_EPOCH,
)
_CONTENT = schema.KEY, schema.VALUE
# A decoded set of headers, and its origin, take about this many times the size of its bytes.
_HEADER_GROWTH = 8


class BatchColumns:
    """The columns that sealing would store for some batches."""

    def __init__(
        self, rows: Rows, schemas: Schemas = NO_SCHEMAS, earlier: "BatchColumns | None" = None
    ) -> None:
        """The columns begin with the rows of ``earlier``. Raises TooMuchTextError."""
        kept = {name: rows[name] for name in (*_NUMBERS, *_CONTENT)}
        self.has_headers: bool = len(rows[schema.HEADERS].values) > 0
        self.headers: HeaderSets = HeaderSets.from_arrow(rows[schema.HEADERS])
        #: The keys and the values as they are stored. Empty if no row names a schema.
        self.original_bytes: Sequence[pa.Array] = ()
        self.written: WrittenColumns | None = None
        self.is_event: Booleans | None = None
        self.is_unreadable: Booleans | None = None
        #: The schemas that the registry lacked.
        self.unknown: set[SchemaKey] = set()
        #: The schemas that have decoded rows.
        self.used: set[SchemaUse] = set()
        decoded = decode_columns(
            kept[schema.KEY], kept[schema.VALUE], self.headers, schemas, schemas.resolver
        )
        if decoded is not None:
            self.original_bytes = [kept[name] for name in _CONTENT]
            kept |= {schema.KEY: decoded.keys, schema.VALUE: decoded.values}
            self.is_event = decoded.is_event if decoded.is_event.any() else None
            self.is_unreadable = decoded.is_unreadable if decoded.is_unreadable.any() else None
            self.written = decoded.written
            self.unknown.update(decoded.unknown)
            self.used.update(decoded.used)
        if earlier is not None:
            self._prepend_decoding(earlier, kept)
            kept = {name: pa.concat_arrays([earlier._kept[name], kept[name]]) for name in kept}
            self.has_headers |= earlier.has_headers
            self.headers = HeaderSets.concatenated([earlier.headers, self.headers])
        #: The fields that the text has gained. It serves only the queries that need the same.
        self.edits = schemas.edits_of(self.used)
        self._kept: Rows = kept
        self.numbers = {name: numbers_of(kept[name]) for name in _NUMBERS}
        keys = kept[schema.KEY]
        self.keys = None if keys.null_count == len(keys) else strings_of(keys)
        self.values = kept[schema.VALUE]
        self.size_bytes: int = sum(column.get_total_buffer_size() for column in kept.values())
        self.size_bytes += sum(column.get_total_buffer_size() for column in self.original_bytes)
        self.size_bytes += sum(column.get_total_buffer_size() for column in self.written or ())
        self.size_bytes += _HEADER_GROWTH * self.headers.distinct.array.get_total_buffer_size()

    def _prepend_decoding(self, earlier: "BatchColumns", own: Rows) -> None:
        """Add what decoding has found out about the earlier rows."""
        counts = len(earlier.values), len(own[schema.VALUE])
        self.is_event = joined_flags([earlier.is_event, self.is_event], counts)
        self.is_unreadable = joined_flags([earlier.is_unreadable, self.is_unreadable], counts)
        self.unknown |= earlier.unknown
        self.used |= earlier.used
        self.written = joined_written(
            [
                (earlier._kept[schema.KEY], earlier.values, earlier.written),
                (own[schema.KEY], own[schema.VALUE], self.written),
            ]
        )
        if earlier.original_bytes or self.original_bytes:
            before = earlier.original_bytes or [earlier._kept[name] for name in _CONTENT]
            after = self.original_bytes or [own[name] for name in _CONTENT]
            self.original_bytes = list(map(pa.concat_arrays, zip(before, after, strict=True)))

    @cached_property
    def origins(self) -> RowOrigins:
        """The labels and the metadata that the headers determine."""
        return RowOrigins.of(self.headers)


class UnsealedBlock(RecordBlock):
    """Records that have no stored field columns."""

    def stored_fields(self, names: Collection[str], as_numbers: Collection[str] = ()) -> FieldTable:
        """Return the fields that were extracted from all rows, the labels of the headers, and the
        sizes."""
        columns = {}
        for name in (*names, *line_fields(names)):
            extracted = self._memory.extracted.get(name)
            if extracted is not None and len(extracted.rows) == self.row_count:
                columns[name] = extracted.cells
        table = self._with_sizes(FieldTable(self.row_count, columns), names, as_numbers)
        labels = [name for name in label_fields(names) if name not in columns]
        return with_labels(table, labels, self.origins.cells) if labels else table


class BatchBlock(UnsealedBlock):
    """Decoded batches."""

    def __init__(self, columns: BatchColumns, memory: BlockMemory) -> None:
        super().__init__(len(columns.values), memory)
        self._columns = columns
        self.has_headers = columns.has_headers

    @property
    def offsets(self) -> Integers:
        return self._columns.numbers[schema.OFFSET]

    @property
    def sort_ms(self) -> Integers:
        return self._columns.numbers[schema.SORT_TIME]

    @property
    def times_ms(self) -> Integers:
        return self._columns.numbers[schema.TIMESTAMP]

    @property
    def append_ms(self) -> Integers:
        return self._columns.numbers[schema.APPEND_TIME]

    @property
    def epochs(self) -> Integers:
        return self._columns.numbers[schema.LEADER_EPOCH]

    @property
    def keys(self) -> Strings | None:
        return self._columns.keys

    @property
    def values(self) -> pa.Array:
        return self._columns.values

    @property
    def headers(self) -> HeaderSets:
        return self._columns.headers

    @property
    def is_event(self) -> Booleans | None:
        return self._columns.is_event

    @property
    def is_unreadable(self) -> Booleans | None:
        return self._columns.is_unreadable

    @property
    def original_bytes(self) -> Sequence[pa.Array]:
        return self._columns.original_bytes

    @property
    def written(self) -> WrittenColumns | None:
        return self._columns.written

    @cached_property
    def origins(self) -> RowOrigins:
        return self._columns.origins

    def stored_record(self, row: int) -> Fields:
        if not self.original_bytes:
            return self.record(row)
        keys, values = self.original_bytes
        headers = self.headers.at(row) if self.has_headers else ()
        return 0, 0, keys[row].as_py(), values[row].as_py(), headers
