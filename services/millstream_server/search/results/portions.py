"""Divides the matching rows into *portions*, for the collectors that parse every such line.

The bulk parser needs memory in proportion to its lines, and has a fixed cost for each call. A large
block is therefore divided. In contrast, if a query matches three lines in each of a hundred blocks,
they are copied, and parsed together.
"""

from abc import abstractmethod
from collections.abc import Iterable, Sequence
from itertools import repeat
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from millstream_protocol.v1 import partition_search_service_pb2 as pb
from millstream_server.logs.columns.buffers import binary_array
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Cells, FieldTable, Integers
from millstream_server.logs.derived_fields.derived_cells import table_of
from millstream_server.logs.fields.bulk.model.raw_lines import RawLines
from millstream_server.logs.fields.bulk.parsed_lines import ParsedLines
from millstream_server.logs.parsers.matching.parser_set import NO_PARSERS, ParserSet
from millstream_server.search.scan.collectors import LineCollector
from millstream_server.search.scan.selected_rows import HANDFUL, SelectedRows
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches.kafka_records import Fields

#: A portion of copied lines has at most this many.
COPIED_LINES_MAX = 1000
_COPIED_BYTES_MAX = 1 << 20
# Copying this many lines takes less time than starting the bulk parser.
_FEW_LINES = 250


class _CopiedRow(NamedTuple):
    offset: int
    #: The time for sorting and the timestamp, if the collector needs them.
    times_ms: tuple[int, ...]
    record: Fields
    #: The record without the fields that the scan has added.
    written: Fields
    is_decoded: bool


class BlockPortion:
    """Rows of one block, in the order of their offsets."""

    def __init__(self, rows: SelectedRows) -> None:
        self._rows = rows
        self.lines = rows.lines
        self.offsets = rows.offsets

    @property
    def sort_ms(self) -> Integers:
        """The timestamp by which each row sorts."""
        return self._rows.sort_ms

    @property
    def times_ms(self) -> Integers:
        """The timestamp that consumers receive for each row."""
        return self._rows.times_ms

    @property
    def keys(self) -> pa.Array:
        """The key of each row, as a binary array that may have nulls."""
        return self._rows.keys

    @property
    def resolved_keys(self) -> pa.Array:
        """Like ``keys``, with the fields that the scan has added."""
        return self._rows.resolved_keys

    def stored_cells(self, name: str) -> Cells | None:
        """Return the cells of a field, if most of them are stored."""
        return stored_cells(self._rows, name)

    def table(self, names: Sequence[str], indexes: Integers) -> FieldTable:
        """Return the cells of the rows at some ascending indexes. Any cell may be irregular."""
        return self._rows.take(indexes).table(names)


class CopiedPortion:
    """Rows of several blocks, with the same attributes as a ``BlockPortion``."""

    def __init__(self, rows: Sequence[_CopiedRow], parsers: ParserSet) -> None:
        offsets, times_ms, records, written, is_decoded = zip(*sorted(rows), strict=True)
        _, _, keys, values, headers = zip(*records, strict=True)
        self.keys = self.resolved_keys = binary_array(keys)
        written_values = None
        if written != records:
            self.keys = binary_array([key for _, _, key, _, _ in written])
            written_values = binary_array([value for _, _, _, value, _ in written])
        raw = RawLines(
            binary_array(values),
            HeaderSets.of(headers),
            parsers,
            np.array(is_decoded),
            written_values,
        )
        self.lines = ParsedLines(raw)
        self.offsets: Integers = np.array(offsets)
        pairs_ms: Integers = np.array(times_ms, np.int64).reshape(-1, 2)
        self.sort_ms = pairs_ms[:, 0]
        self.times_ms = pairs_ms[:, 1]

    def stored_cells(self, name: str) -> Cells | None:
        """Return None, because cells are not copied."""
        return None

    def table(self, names: Sequence[str], indexes: Integers) -> FieldTable:
        """Return the cells of the rows at some indexes. Any cell may be irregular."""
        columns = {}
        extracted = table_of(self.lines, names).columns if len(indexes) > HANDFUL else {}
        for name, (codes, distinct) in extracted.items():
            columns[name] = Cells(codes[indexes], distinct)
        return FieldTable(len(indexes), columns)


Portion = BlockPortion | CopiedPortion


class PortionCollector(LineCollector):
    """Takes the matching rows in portions."""

    #: If False, the times of a ``CopiedPortion`` are empty, which saves reading their columns.
    needs_times = True

    def __init__(self, term: Term | None, *, lines_max: int, bytes_max: int) -> None:
        super().__init__(term)
        self._lines_max = lines_max
        self._bytes_max = bytes_max
        self._parsers = NO_PARSERS
        self._copied: list[_CopiedRow] = []
        self._copied_bytes = 0

    @property
    def has_copied_lines(self) -> bool:
        """True if some rows have been taken, but have not been passed to ``add_portion`` yet."""
        return bool(self._copied)

    @abstractmethod
    def add_portion(self, portion: Portion) -> int:
        """Take rows, and return their number. A collector that becomes full may take only the
        nearest rows of a ``BlockPortion``."""

    @abstractmethod
    def write_result(self, response: pb.SearchSpanResponse) -> None:
        """Put the result for all portions into a response."""

    def add_rows(self, rows: SelectedRows) -> int:
        """Take the nearest of the rows that match, and return their number."""
        if len(rows) > _FEW_LINES and not self._copied:
            return self.add_portion(BlockPortion(_nearest(rows, self._lines_max, self._bytes_max)))
        self._parsers = rows.context.parsers
        free_lines = COPIED_LINES_MAX - len(self._copied)
        copied = _nearest(rows, min(free_lines, _FEW_LINES), _COPIED_BYTES_MAX - self._copied_bytes)
        times_ms: Iterable[tuple[int, ...]] = repeat(())
        if self.needs_times:
            times_ms = zip(copied.sort_ms.tolist(), copied.times_ms.tolist(), strict=True)
        written = records = list(map(copied.record, range(len(copied))))
        if copied.block.written is not None:
            written = list(map(copied.written_record, range(len(copied))))
        is_decoded = map(copied.is_decoded, range(len(copied)))
        self._copied += map(
            _CopiedRow, copied.offsets.tolist(), times_ms, records, written, is_decoded
        )
        self._copied_bytes += int(_sizes(copied).sum())
        is_complete = len(copied) == free_lines or self._copied_bytes >= _COPIED_BYTES_MAX
        if is_complete or len(copied) < len(rows):
            self._add_copied()
        return len(copied)

    def write(self, response: pb.SearchSpanResponse) -> None:
        """Put the result into a response."""
        if self._copied:
            self._add_copied()
        self.write_result(response)

    def _add_copied(self) -> None:
        self.add_portion(CopiedPortion(self._copied, self._parsers))
        self._copied = []
        self._copied_bytes = 0


def stored_cells(rows: SelectedRows, name: str) -> Cells | None:
    """Return the stored cells of a field, unless more than a handful of them are irregular."""
    cells = rows.stored_table([name]).cells(name)
    return cells if cells.irregular().sum() <= min(HANDFUL, len(rows) // 2) else None


def _nearest(rows: SelectedRows, lines_max: int, bytes_max: int) -> SelectedRows:
    """Return the nearest rows within both limits, but at least one row."""
    rows = rows.nearest(lines_max)
    sizes = _sizes(rows)
    totals = np.cumsum(sizes[::-1] if rows.context.backwards else sizes)
    return rows.nearest(max(1, int(totals.searchsorted(bytes_max, "right"))))


def _sizes(rows: SelectedRows) -> Integers:
    return rows.block.sizes_at(rows.rows)
