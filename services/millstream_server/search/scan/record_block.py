"""Consecutive records as columns, which every source yields to a scan. No I/O.

A block looks the same whether it is a row group of a sealed segment or some decoded batches. Its
columns may be read on first use, so a count by a stored field never decompresses the values.

A block parses only the rows for which it is asked, and remembers the result. For example, if a
filter has parsed 900 rows and 800 of them match, the count takes its cells from the same lines.

A key or value with a schema appears as its decoded text. Only ``stored_record`` has its bytes.
That text includes the fields that the scan resolves, so whatever reads it as text uses ``written``.
"""

from abc import ABC, abstractmethod
from collections.abc import Collection, Sequence
from functools import cached_property
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import Strings, strings_of, taken
from millstream_server.logs.columns.cells import Booleans, MatchVerdict
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Cells, FieldTable, Integers
from millstream_server.logs.derived_fields.derived_cells import table_of
from millstream_server.logs.derived_fields.fields import SIZE_FIELD
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.origins import RowOrigins
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.parsers.matching.parser_set import ParserSet
from millstream_server.schemas.decoding.columns import WrittenColumns
from millstream_server.sealing.columns.tallies.reader import TalliedRows
from millstream_server.search.scan.block_cache import BlockMemory, ExtractedCells, ParsedRows
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import LiteralSet
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches.kafka_records import Fields

# One selection of rows is usually the filter's, and another the collector's.
_PARSED_SELECTIONS_MAX = 2
_VERDICTS_MAX = 8
# Extracting a field from parsed lines is at least this many times as fast as parsing them.
_PARSING_FACTOR = 4


class LiteralPlaces(NamedTuple):
    """Where some rows may have a literal."""

    #: The rows that may have it in their value.
    in_value: Booleans
    #: False if no key and no header has it.
    in_envelopes: bool


class RecordBlock(ABC):
    """Rows in the order of their offsets. A list of rows is always ascending."""

    #: True if sealing has stored columns for the frequent fields.
    is_sealed = False
    #: True if the rows may have been chosen by a literal, so that they are not typical.
    is_preselected = False
    #: False if no row has a header, which saves building ``headers``.
    has_headers = True

    def __init__(self, row_count: int, memory: BlockMemory) -> None:
        self.row_count = row_count
        self._memory = memory

    @property
    @abstractmethod
    def offsets(self) -> Integers:
        """The offset of each row."""

    @property
    @abstractmethod
    def sort_ms(self) -> Integers:
        """The timestamp by which each row sorts. Time ranges and buckets apply to it."""

    @property
    @abstractmethod
    def times_ms(self) -> Integers:
        """The timestamp that consumers receive for each row."""

    @property
    @abstractmethod
    def append_ms(self) -> Integers:
        """The time at which the leader appended each row."""

    @property
    @abstractmethod
    def epochs(self) -> Integers:
        """The leader epoch of each row."""

    @property
    @abstractmethod
    def keys(self) -> Strings | None:
        """The key of each row, or None if no row has one."""

    @property
    @abstractmethod
    def values(self) -> pa.Array:
        """The value of each row, as a binary array."""

    @property
    @abstractmethod
    def headers(self) -> HeaderSets:
        """The headers of each row."""

    @property
    def is_event(self) -> Booleans | None:
        """The rows whose value is decoded text. None stands for no row."""
        return None

    @property
    def is_unreadable(self) -> Booleans | None:
        """The rows whose key or value names a schema, but keeps its bytes because it cannot be
        decoded. None stands for no row."""
        return None

    @property
    def original_bytes(self) -> Sequence[pa.Array]:
        """Binary columns with an item for each row, which include the stored bytes of all decoded
        keys and values. Only an erasure reads them."""
        return ()

    @property
    def has_original_bytes(self) -> bool:
        """False if ``stored_record`` equals ``record`` for all rows."""
        return bool(self.original_bytes)

    @property
    def written(self) -> WrittenColumns | None:
        """The keys and values without the fields that the scan has added, or None if it has added
        none."""
        return None

    @property
    def written_values(self) -> pa.Array:
        """Like ``values``, without the fields that the scan has added."""
        return self.values if self.written is None else self.written.values

    @cached_property
    def origins(self) -> RowOrigins:
        """The labels and the metadata that the headers determine."""
        return RowOrigins.of(self.headers)

    @cached_property
    def value_sizes(self) -> Integers:
        """The size of each written value in bytes."""
        return np.diff(strings_of(self.written_values).bounds)

    @abstractmethod
    def stored_fields(self, names: Collection[str], as_numbers: Collection[str] = ()) -> FieldTable:
        """Return the cells that are known without parsing. All other cells are irregular."""

    def stored_row(self, row: int, names: Collection[str]) -> FieldTable:
        """Like ``stored_fields``, for a single row."""
        return _single_row(self.stored_fields(names), row)

    def may_have_elements(self, names: Sequence[str]) -> list[Booleans]:
        """Return for each field the rows whose stored cell may come from an array."""
        return [np.ones(self.row_count, bool) for _ in names]

    def tallied(self, rows: Integers) -> list[TalliedRows]:
        """Return the stored tallies of the fields, for as many of some rows as possible."""
        return []

    def stored_nanos(self) -> Integers | None:
        """Return ``record_nanos`` for each row, if that is known without parsing."""
        return None

    def may_match(self, wanted: ScanFilter) -> bool:
        """False if an index shows that no row matches."""
        return True

    def places_of(self, literals: LiteralSet, rows: Integers) -> LiteralPlaces:
        """Return where an index allows some rows to have one of the literals."""
        return LiteralPlaces(np.ones(len(rows), bool), in_envelopes=True)

    def may_have_escapes(self) -> bool:
        """False if an index shows that the rows spell all their texts literally."""
        return True

    def keep(self) -> None:  # noqa: B027 (most blocks are kept anyway)
        """Note that another scan will soon need this block."""

    def share_verdict(self, term: Term) -> None:  # noqa: B027 (most blocks have their own rows)
        """Pass the verdict of a filter to the blocks from which the rows were copied."""

    def rows_in(self, offsets: range, times_ms: range) -> Integers:
        """Return the rows at some offsets and in a time range."""
        return np.flatnonzero(within(self.offsets, offsets) & within(self.sort_ms, times_ms))

    def all_rows(self) -> Integers:
        """Return the number of each row."""
        return np.arange(self.row_count)

    def values_around(self, rows: Integers) -> tuple[pa.Array, Integers]:
        """Return values that include those of some rows, and the index of each of these rows.
        Unlike ``values``, this decompresses only the pages that have them."""
        return self.values, rows

    def values_at(self, rows: Integers) -> pa.Array:
        """Return the values of exactly these rows."""
        values, indexes = self.values_around(rows)
        return values if len(indexes) == len(values) else taken(values, indexes)

    def sizes_at(self, rows: Integers) -> Integers:
        """Return the sizes of some values, which are about to be read."""
        values, indexes = self.values_around(rows)
        bounds = strings_of(values).bounds
        return bounds[indexes + 1] - bounds[indexes]

    def value_bytes(self, rows: Integers) -> int:
        """Return the total of ``sizes_at``."""
        return int(self.sizes_at(rows).sum())

    def record(self, row: int) -> Fields:
        """Return the key, the value and the headers of one row. Its deltas are zero."""
        value = self._value(row)
        headers = self.headers.at(row) if self.has_headers else ()
        return 0, 0, _item_of(self.keys, row), value, headers

    def written_record(self, row: int) -> Fields:
        """Like ``record``, without the fields that the scan has added."""
        record = self.record(row)
        if self.written is None:
            return record
        _, _, _, _, headers = record
        return 0, 0, self.written.keys[row].as_py(), self.written.values[row].as_py(), headers

    def stored_record(self, row: int) -> Fields:
        """Like ``record``, with the bytes that consumers receive instead of decoded text."""
        return self.record(row)

    def verdict(self, term: Term) -> MatchVerdict:
        """Return what is known about the rows that match. The stored fields give the first verdict,
        and the filter narrows it in place."""
        verdicts = self._memory.verdicts
        if term not in verdicts:
            if len(verdicts) >= _VERDICTS_MAX:
                del verdicts[next(iter(verdicts))]
            verdicts[term] = self._first_verdict(term)
        return verdicts[term]

    def parsed(self, rows: Integers, parsers: ParserSet) -> ParsedLines:
        """Return the lines of exactly these rows. All scans that share a block's memory have the
        same parsers."""
        recent = self._memory.parsed
        for index, parsed in enumerate(recent):
            if np.array_equal(parsed.rows, rows):
                recent.append(recent.pop(index))
                return parsed.lines
        is_event = None if self.is_event is None else self.is_event[rows]
        written = None if self.written is None else taken(self.written.values, rows)
        raw = RawLines(self.values_at(rows), self.headers.take(rows), parsers, is_event, written)
        lines = ParsedLines(raw)
        if len(recent) >= _PARSED_SELECTIONS_MAX:
            costs = [each.size_bytes for each in recent]
            del recent[costs.index(min(costs))]
        recent.append(ParsedRows(rows, lines))
        return lines

    def extracted_fields(
        self, rows: Integers, names: Sequence[str], parsers: ParserSet
    ) -> FieldTable:
        """Return the cells that the bulk parser finds in some rows. Each name must be a label's, or
        that of a field that is derived or ``has_cells``."""
        extracted = self._memory.extracted
        missing = [
            name
            for name in names
            if name not in extracted or not _includes(extracted[name].rows, rows)
        ]
        if missing:
            parsed = self._parsed_around(rows, parsers)
            table = table_of(parsed.lines, missing)
            extracted |= {name: ExtractedCells(parsed.rows, table.cells(name)) for name in missing}
        return FieldTable(len(rows), {name: _cells_at(extracted[name], rows) for name in names})

    @cached_property
    def _value_strings(self) -> Strings:
        return strings_of(self.values)

    def _value(self, row: int) -> bytes | None:
        return _item_of(self._value_strings, row)

    def _with_sizes(
        self, table: FieldTable, names: Collection[str], as_numbers: Collection[str]
    ) -> FieldTable:
        """Add ``@bytes`` to a table of stored fields, if it is among the names."""
        name = SIZE_FIELD.name
        if name not in names:
            return table
        if name not in as_numbers:
            return table._replace(columns={**table.columns, name: self._size_cells})
        no_cells = Cells(np.zeros(self.row_count, np.uint8), [None])
        return table._replace(
            columns={**table.columns, name: no_cells},
            numbers={**table.numbers, name: self.value_sizes.astype(np.float64)},
        )

    @cached_property
    def _size_cells(self) -> Cells:
        sizes, codes = np.unique(self.value_sizes, return_inverse=True)
        return Cells(codes, list(map(str, sizes.tolist())))

    def _first_verdict(self, term: Term) -> MatchVerdict:
        certain, possible = term.decide(self.stored_fields(fields_named_by(term)))
        return MatchVerdict(certain.copy(), possible.copy())

    def _parsed_around(self, rows: Integers, parsers: ParserSet) -> ParsedRows:
        """Return lines that include these rows. Further rows cost little if they are parsed."""
        for parsed in self._memory.parsed:
            is_cheaper = parsed.has_layers and len(parsed.rows) <= _PARSING_FACTOR * len(rows)
            if is_cheaper and _includes(parsed.rows, rows):
                return parsed
        return ParsedRows(rows, self.parsed(rows, parsers))


def fields_named_by(term: Term | None) -> list[str]:
    """Return the fields and labels on which a filter has conditions."""
    conditions = () if term is None else term.conditions()
    return list(dict.fromkeys(condition.field.name for condition in conditions))


def _single_row(table: FieldTable, row: int) -> FieldTable:
    """Return one row of a table, without the distinct cells of the other rows."""
    columns = {
        name: Cells.of([distinct[codes.item(row)]])
        for name, (codes, distinct) in table.columns.items()
    }
    return FieldTable(1, columns)


def within(numbers: Integers, wanted: range) -> Booleans:
    """Return which numbers lie in a range."""
    return (numbers >= wanted.start) & (numbers < wanted.stop)


def joined_flags(parts: Sequence[Booleans | None], counts: Sequence[int]) -> Booleans | None:
    """Concatenate the flags of several sets of rows. None stands for flags that are all false."""
    if all(flags is None for flags in parts):
        return None
    pairs = zip(parts, counts, strict=True)
    return np.concatenate([np.zeros(count, bool) if own is None else own for own, count in pairs])


def _item_of(strings: Strings | None, row: int) -> bytes | None:
    if strings is None or (strings.is_null is not None and strings.is_null[row]):
        return None
    return strings.data[strings.bounds.item(row) : strings.bounds.item(row + 1)].tobytes()


def _includes(outer: Integers, inner: Integers) -> bool:
    positions = outer.searchsorted(inner)
    return bool((positions < len(outer)).all()) and np.array_equal(outer[positions], inner)


def _cells_at(extracted: ExtractedCells, rows: Integers) -> Cells:
    cells = extracted.cells
    if len(rows) == len(extracted.rows):
        return cells
    return Cells(cells.codes[extracted.rows.searchsorted(rows)], cells.distinct)
