"""Some rows of a block. This is the form in which every collector receives its lines. No I/O.

For example, a count by ``path`` receives the rows that match ``status>=500``, and asks for
``table(["path"])``. If the file has a column for ``path``, no value is read. Otherwise, the field
is extracted from these rows only. A cell that is still irregular needs ``line``.
"""

from collections.abc import Callable, Collection, Iterator
from functools import cached_property

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import string_array, taken
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.lists import integers_of
from millstream_server.logs.columns.table import Cells, FieldTable, Integers
from millstream_server.logs.derived_fields.fields import derived_field
from millstream_server.logs.fields.bulk.model.raw_lines import event_rows
from millstream_server.logs.fields.bulk.nanos import line_nanos
from millstream_server.logs.fields.bulk.origins import RowOrigins, label_fields
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines, has_cells
from millstream_server.logs.fields.extraction.parsed_line import DecodedLine, ParsedLine
from millstream_server.logs.fields.loki.streams import PUSHED_FIELD, derived_nanos, record_nanos
from millstream_server.logs.fields.times.fine_time import NANOS_PER_MS
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.schemas.decoding.registry import NO_SCHEMAS, Schemas
from millstream_server.search.scan.record_block import RecordBlock
from millstream_server.storage.batches.kafka_records import Fields

#: Up to this many lines are parsed faster one by one, because the bulk parser has a fixed cost.
HANDFUL = 48
# Most lines have no finer time, which shows without parsing. That is quicker for a page of hits.
_TIMED_LINES_MAX = 512
# The filter, the collector and the standing queries of a scan share the lines that they parse.
_SHARED_LINES_MAX = 2048
_SHARED_LINE_BYTES_MAX = 2048


class ScanContext:
    """The partition, the parsers, the direction and the deadline of one scan."""

    def __init__(
        self,
        topic: str,
        partition: int,
        *,
        backwards: bool,
        is_late: Callable[[], bool],
        parsers: ParserSet = NO_PARSERS,
        needs_times: bool = False,
        schemas: Schemas = NO_SCHEMAS,
        needs_original_bytes: bool = False,
    ) -> None:
        self.schemas = schemas
        #: True if the filter also matches the stored bytes of decoded keys and values.
        self.needs_original_bytes = needs_original_bytes
        #: True if each parsed line must have its ``time_ns``.
        self.needs_times = needs_times
        self.parsers = parsers
        self.topic = topic
        self.partition = partition
        self.backwards = backwards
        self.is_late = is_late
        #: The offset of a parsed line that is nested too deeply, if there was one.
        self.too_deep_offset: int | None = None
        #: Recently parsed lines by their offsets.
        self.lines: dict[int, ParsedLine] = {}

    def for_side_work(self, is_late: Callable[[], bool]) -> "ScanContext":
        """Return a context that shares the parsed lines, but has its own limit and findings."""
        context = ScanContext(
            self.topic,
            self.partition,
            backwards=self.backwards,
            is_late=is_late,
            parsers=self.parsers,
            needs_times=self.needs_times,
            schemas=self.schemas,
            needs_original_bytes=self.needs_original_bytes,
        )
        context.lines = self.lines
        return context


class SelectedRows:
    """Rows in the order of their offsets, also in a backward scan. All arrays and indexes refer to
    the selected rows, and each is computed on first use."""

    def __init__(self, block: RecordBlock, rows: Integers, context: ScanContext) -> None:
        self.block = block
        #: The number of each row within the block.
        self.rows = rows
        self.context = context

    def __len__(self) -> int:
        return len(self.rows)

    def take(self, indexes: "Integers | Booleans | slice") -> "SelectedRows":
        """Return some of the rows. Indexes must be ascending."""
        return SelectedRows(self.block, self.rows[indexes], self.context)

    def within(self, context: ScanContext) -> "SelectedRows":
        """Return the same rows with another context."""
        return SelectedRows(self.block, self.rows, context)

    def nearest(self, count: int) -> "SelectedRows":
        """Return at most this many rows: the first ones in the direction of the scan."""
        if count >= len(self):
            return self
        return self.take(slice(len(self) - count, None) if self.context.backwards else slice(count))

    def beyond(self, count: int) -> "SelectedRows":
        """Return the rows that ``nearest`` leaves out."""
        rest = max(0, len(self) - count)
        return self.take(slice(rest) if self.context.backwards else slice(count, None))

    def is_nearest(self, count: int) -> Booleans:
        """Return which rows ``nearest`` selects."""
        indexes = np.arange(len(self))
        return indexes >= len(self) - count if self.context.backwards else indexes < count

    def one_by_one(self, wanted: "Booleans | None" = None) -> Iterator[int]:
        """Yield the indexes of all or some rows, in the direction of the scan."""
        indexes = range(len(self)) if wanted is None else np.flatnonzero(wanted).tolist()
        return reversed(indexes) if self.context.backwards else iter(indexes)

    def count_through(self, index: int) -> int:
        """Return the number of rows that the scan has passed after the row with this index."""
        return len(self) - index if self.context.backwards else index + 1

    @cached_property
    def offsets(self) -> Integers:
        """The offset of each row."""
        return self._own(self.block.offsets)

    @cached_property
    def sort_ms(self) -> Integers:
        """The timestamp by which each row sorts. Time ranges and buckets apply to it."""
        return self._own(self.block.sort_ms)

    @cached_property
    def times_ms(self) -> Integers:
        """The timestamp that consumers receive for each row."""
        return self._own(self.block.times_ms)

    @cached_property
    def append_ms(self) -> Integers:
        """The time at which the leader appended each row."""
        return self._own(self.block.append_ms)

    @cached_property
    def epochs(self) -> Integers:
        """The leader epoch of each row."""
        return self._own(self.block.epochs)

    @cached_property
    def keys(self) -> pa.Array:
        """The written key of each row, as a binary array that may have nulls."""
        written = self.block.written
        return self.resolved_keys if written is None else taken(written.keys, self.rows)

    @cached_property
    def resolved_keys(self) -> pa.Array:
        """Like ``keys``, with the fields that the scan has added."""
        keys = self.block.keys
        if keys is None:
            return pa.nulls(len(self), pa.binary())
        return taken(string_array(keys), self.rows)

    @property
    def values(self) -> pa.Array:
        """The value of each row. Unlike ``lines``, this does not read the headers."""
        return self.block.values_at(self.rows)

    @property
    def written_values(self) -> pa.Array:
        """Like ``values``, without the fields that the scan has added."""
        written = self.block.written
        return self.values if written is None else taken(written.values, self.rows)

    @cached_property
    def headers(self) -> HeaderSets:
        """The headers. Unlike ``lines``, this does not read the values."""
        return self.block.headers.take(self.rows)

    @cached_property
    def origins(self) -> RowOrigins:
        """The labels and the metadata that the headers determine."""
        origins = self.block.origins
        return origins._replace(codes=self._own(origins.codes))

    @cached_property
    def value_sizes(self) -> Integers:
        """The size of each value in bytes. A sealed segment knows it without reading the values."""
        return self._own(self.block.value_sizes)

    @cached_property
    def lines(self) -> ParsedLines:
        """The values and headers of exactly these rows. They may be parsed already."""
        return self.block.parsed(self.rows, self.context.parsers)

    @cached_property
    def is_event(self) -> Booleans | None:
        """The rows that are events, by their schemas or by their topic. None stands for no row."""
        decoded = self.block.is_event
        own = None if decoded is None else decoded[self.rows]
        return event_rows(len(self), self.context.parsers, own)

    @cached_property
    def is_pushed(self) -> Booleans:
        """The rows that were pushed with labels."""
        table = self.stored_table([PUSHED_FIELD])
        return table.test(PUSHED_FIELD, lambda cell: cell.exists).certain

    @cached_property
    def record_nanos(self) -> Integers:
        """``record_nanos`` for each row."""
        stored = self.block.stored_nanos()
        if stored is not None:
            return self._own(stored)
        if not 0 < len(self) <= _TIMED_LINES_MAX:
            return line_nanos(self.lines, self.sort_ms)
        _, _, _, values, headers = zip(*map(self.record, range(len(self))), strict=True)
        if self.is_event is not None:  # An event's times are only data.
            pairs = zip(values, self.is_event.tolist(), strict=True)
            values = tuple(None if is_event else value for value, is_event in pairs)
        return integers_of(map(record_nanos, values, headers, self.sort_ms.tolist()), len(self))

    @cached_property
    def loki_nanos(self) -> Integers:
        """``loki_nanos`` for each row."""
        derived = derived_nanos(self.context.topic, self.context.partition, self.offsets)
        return np.where(self.is_pushed | (self.record_nanos != 0), self.record_nanos, derived)

    def stored_table(self, names: Collection[str], as_numbers: Collection[str] = ()) -> FieldTable:
        """Return the cells that are known without parsing."""
        table = _rows_of(self.block.stored_fields(names, as_numbers), self.rows)
        return table.with_events(self.is_event)

    def table(self, names: Collection[str], as_numbers: Collection[str] = ()) -> FieldTable:
        """Return the cells of some fields or labels: the stored ones, and the others as the bulk
        parser extracts them. Those of a handful of rows stay irregular instead. The fields in
        ``as_numbers`` may come as ``FieldTable.numbers``."""
        table = self.stored_table(names, as_numbers)
        is_missing = np.zeros(len(self), bool)
        missing_names = []
        for name in extractable(names):
            is_irregular = table.cells(name).irregular()
            if is_irregular.any():
                is_missing |= is_irregular
                missing_names.append(name)
        missing = np.flatnonzero(is_missing)
        if len(missing) <= HANDFUL:
            return table
        extracted = self.block.extracted_fields(
            self.rows[missing], missing_names, self.context.parsers
        )
        columns = dict(table.columns)
        for name in missing_names:
            columns[name] = _filled(table.cells(name), missing, extracted.cells(name))
        return table._replace(columns=columns)

    def record(self, index: int) -> Fields:
        """Return the key, the value and the headers of one row. Its deltas are zero."""
        return self.block.record(self.rows.item(index))

    def written_record(self, index: int) -> Fields:
        """Like ``record``, without the fields that the scan has added."""
        return self.block.written_record(self.rows.item(index))

    def stored_record(self, index: int) -> Fields:
        """Like ``record``, with the bytes that consumers receive instead of decoded text."""
        return self.block.stored_record(self.rows.item(index))

    def is_decoded(self, index: int) -> bool:
        """True if the value of one row is decoded text."""
        is_event = self.block.is_event
        return is_event is not None and is_event.item(self.rows.item(index))

    @property
    def reads_original_bytes(self) -> bool:
        """True if a row may match because of bytes that its decoded text does not show."""
        return self.context.needs_original_bytes and self.block.has_original_bytes

    def line(self, index: int, *, with_original: bool = False) -> ParsedLine:
        """Return one row for the line parser, with its topic and key. ``with_original`` asks for a
        ``DecodedLine``."""
        lines = self.context.lines
        offset = self.offsets.item(index)
        line = lines.get(offset)
        if line is None or (with_original and not isinstance(line, DecodedLine)):
            _, _, key, value, headers = self.record(index)
            topic, parsers = self.context.topic, self.context.parsers
            kind = DecodedLine if with_original or self.reads_original_bytes else ParsedLine
            line = kind(topic, key, value, headers, parsers, self.is_decoded(index))
            if self.block.written is not None:
                _, _, written_key, written_value, _ = self.written_record(index)
                line.set_written(written_key, written_value)
            if isinstance(line, DecodedLine):
                _, _, stored_key, stored_value, _ = self.stored_record(index)
                line.original = ParsedLine(topic, stored_key, stored_value, headers, parsers)
            if len(lines) >= _SHARED_LINES_MAX:
                lines.clear()
            if len(value or b"") <= _SHARED_LINE_BYTES_MAX:
                lines[offset] = line
        if self.context.needs_times:
            line.time_ns = self.sort_ms.item(index) * NANOS_PER_MS + self.loki_nanos.item(index)
        if line.is_too_deep:
            self.context.too_deep_offset = offset
        return line

    def _own(self, column: Integers) -> Integers:
        return column if len(self.rows) == len(column) else column[self.rows]


def extractable(names: Collection[str]) -> list[str]:
    """Return the labels and fields whose cells the bulk parser can extract."""
    fields = (name for name in names if derived_field(name) or has_cells(name))
    return list(dict.fromkeys([*label_fields(names), *fields]))


def _filled(cells: Cells, rows: Integers, found: Cells) -> Cells:
    """Replace the irregular cells among some rows with those that were found for these rows."""
    is_replaced = cells.irregular()[rows]
    if len(rows) == len(cells.codes) and is_replaced.all():
        return found
    return cells.replaced(rows[is_replaced], found._replace(codes=found.codes[is_replaced]))


def _rows_of(table: FieldTable, rows: Integers) -> FieldTable:
    if len(rows) == table.row_count:
        return table
    columns = {
        name: Cells(cells.codes[rows], cells.distinct) for name, cells in table.columns.items()
    }
    numbers = {name: column[rows] for name, column in table.numbers.items()}
    return FieldTable(len(rows), columns, numbers)
