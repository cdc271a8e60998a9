"""A few rows from each of several blocks, as one block. No I/O.

The bulk filter and the bulk parser have a fixed cost of several milliseconds. If the prefilter
leaves 40 rows in each of six row groups, they therefore receive one block of 240 rows. It copies a
column from its *parts* on first use, so a part reads no column that it would not have read alone.
"""

from bisect import bisect_right
from collections.abc import Collection, Sequence
from functools import cached_property
from itertools import accumulate, chain

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import Strings, strings_of
from millstream_server.logs.columns.cells import Booleans, MatchVerdict
from millstream_server.logs.columns.header_sets import HeaderSets
from millstream_server.logs.columns.table import Cells, FieldTable, Integers
from millstream_server.schemas.decoding.columns import WrittenColumns
from millstream_server.sealing.columns.tallies.reader import TalliedRows
from millstream_server.search.scan.block_cache import BlockMemory
from millstream_server.search.scan.record_block import RecordBlock, joined_flags
from millstream_server.search.scan.selected_rows import SelectedRows
from millstream_server.search.terms.term import Term
from millstream_server.storage.batches.kafka_records import Fields


class JoinedBlock(RecordBlock):
    """The selected rows of some blocks of one source."""

    def __init__(self, parts: Sequence[SelectedRows]) -> None:
        """The parts must have rows, and be in the order of their offsets."""
        super().__init__(sum(map(len, parts)), BlockMemory())
        self._parts = parts
        # The number of the first row of each part.
        self._starts = [0, *accumulate(map(len, parts[:-1]))]
        self.is_sealed = parts[0].block.is_sealed
        self.has_headers = any(part.block.has_headers for part in parts)

    @cached_property
    def offsets(self) -> Integers:
        return np.concatenate([part.offsets for part in self._parts])

    @cached_property
    def sort_ms(self) -> Integers:
        return np.concatenate([part.sort_ms for part in self._parts])

    @cached_property
    def times_ms(self) -> Integers:
        return np.concatenate([part.times_ms for part in self._parts])

    @cached_property
    def append_ms(self) -> Integers:
        return np.concatenate([part.append_ms for part in self._parts])

    @cached_property
    def epochs(self) -> Integers:
        return np.concatenate([part.epochs for part in self._parts])

    @cached_property
    def keys(self) -> Strings | None:
        if all(part.block.keys is None for part in self._parts):
            return None
        return strings_of(pa.concat_arrays([part.resolved_keys for part in self._parts]))

    @cached_property
    def values(self) -> pa.Array:
        return pa.concat_arrays([part.values for part in self._parts])

    @cached_property
    def written(self) -> WrittenColumns | None:
        if all(part.block.written is None for part in self._parts):
            return None
        return WrittenColumns(
            pa.concat_arrays([part.keys for part in self._parts]),
            pa.concat_arrays([part.written_values for part in self._parts]),
        )

    @cached_property
    def headers(self) -> HeaderSets:
        if not self.has_headers:
            return HeaderSets.none(self.row_count)
        return HeaderSets.concatenated([part.headers for part in self._parts])

    @cached_property
    def is_event(self) -> Booleans | None:
        return self._joined_flags([part.block.is_event for part in self._parts])

    @cached_property
    def is_unreadable(self) -> Booleans | None:
        return self._joined_flags([part.block.is_unreadable for part in self._parts])

    @property
    def has_original_bytes(self) -> bool:
        """Unlike ``original_bytes``, which only screening reads, this is needed after joining."""
        return any(part.block.has_original_bytes for part in self._parts)

    def stored_fields(self, names: Collection[str], as_numbers: Collection[str] = ()) -> FieldTable:
        tables = [part.stored_table(names, as_numbers) for part in self._parts]
        columns = {}
        numbers = {}
        for name in names:
            if any(name in table.columns for table in tables):
                cells = (table.cells(name).at(np.arange(table.row_count)) for table in tables)
                columns[name] = Cells.of(list(chain.from_iterable(cells)))
            if any(name in table.numbers for table in tables):
                numbers[name] = np.concatenate(
                    [table.numbers.get(name, np.full(table.row_count, np.nan)) for table in tables]
                )
        return FieldTable(self.row_count, columns, numbers)

    def stored_row(self, row: int, names: Collection[str]) -> FieldTable:
        block, own_row = self._origin_of(row)
        return block.stored_row(own_row, names)

    def tallied(self, rows: Integers) -> list[TalliedRows]:
        found = []
        for part, start in zip(self._parts, self._starts, strict=True):
            own = rows[(rows >= start) & (rows < start + len(part))] - start
            found += [
                each._replace(rows=start + part.rows.searchsorted(each.rows))
                for each in part.block.tallied(part.rows[own])
            ]
        return found

    def stored_nanos(self) -> Integers | None:
        if any(part.block.stored_nanos() is None for part in self._parts):
            return None
        return np.concatenate([part.record_nanos for part in self._parts])

    def may_have_escapes(self) -> bool:
        return any(part.block.may_have_escapes() for part in self._parts)

    def record(self, row: int) -> Fields:
        block, own_row = self._origin_of(row)
        return block.record(own_row)

    def stored_record(self, row: int) -> Fields:
        block, own_row = self._origin_of(row)
        return block.stored_record(own_row)

    def keep(self) -> None:
        for part in self._parts:
            part.block.keep()

    def share_verdict(self, term: Term) -> None:
        certain, possible = self.verdict(term)
        for part, start in zip(self._parts, self._starts, strict=True):
            own = part.block.verdict(term)
            own.certain[part.rows] = certain[start : start + len(part)]
            own.possible[part.rows] = possible[start : start + len(part)]

    def _joined_flags(self, of_blocks: Sequence[Booleans | None]) -> Booleans | None:
        pairs = zip(self._parts, of_blocks, strict=True)
        selected = [None if flags is None else flags[part.rows] for part, flags in pairs]
        return joined_flags(selected, list(map(len, self._parts)))

    def _origin_of(self, row: int) -> tuple[RecordBlock, int]:
        """Return the block from which a row comes, and its number there."""
        number = bisect_right(self._starts, row) - 1
        part = self._parts[number]
        return part.block, part.rows.item(row - self._starts[number])

    def _first_verdict(self, term: Term) -> MatchVerdict:
        return MatchVerdict(
            np.concatenate([part.block.verdict(term).certain[part.rows] for part in self._parts]),
            np.concatenate([part.block.verdict(term).possible[part.rows] for part in self._parts]),
        )
