"""A stale row group as a block. It is decoded from its original bytes, like unsealed batches."""

from collections.abc import Hashable, Sequence
from functools import cached_property

import numpy as np
import pyarrow as pa

from millstream_server.logs.columns.buffers import Strings, number_array, strings_of
from millstream_server.logs.columns.cells import Booleans
from millstream_server.logs.columns.table import Integers
from millstream_server.schemas.decoding.columns import TooMuchTextError, WrittenColumns
from millstream_server.sealing.columns.tallies.reader import TalliedRows
from millstream_server.sealing.rows import schema
from millstream_server.sealing.rows.lines import Lines, lines_for, unpacked_rows
from millstream_server.sealing.rows.schema import Rows
from millstream_server.search.scan.batches.block import UnsealedBlock
from millstream_server.search.scan.prefilter.literals import LiteralSet
from millstream_server.search.scan.record_block import LiteralPlaces, RecordBlock
from millstream_server.search.scan.sealed.block import SealedBlock
from millstream_server.storage.batches.kafka_records import Fields


class StaleBlock(UnsealedBlock, SealedBlock):
    """Uses the record columns of one row group, and nothing that was derived from its lines."""

    is_sealed = False

    def fits(self) -> bool:
        """Decode the rows. Returns False if their text is too large, so that the block is useless
        except for its ``stored_rows``."""
        try:
            _ = self._lines
        except TooMuchTextError:
            return False
        return True

    def stored_rows(self) -> Rows:
        """Return the columns for ``BatchColumns``."""
        numbers = {
            schema.OFFSET: self.offsets,
            schema.SORT_TIME: self.sort_ms,
            schema.TIMESTAMP: self.times_ms,
            schema.APPEND_TIME: self.append_ms,
            schema.LEADER_EPOCH: self.epochs,
        }
        rows = {
            name: number_array(own.astype(np.int64), pa.int64()) for name, own in numbers.items()
        }
        rows[schema.KEY], rows[schema.VALUE] = self.original_bytes
        rows[schema.HEADERS] = self.headers.to_arrow()
        return rows

    @cached_property
    def keys(self) -> Strings | None:
        keys = self._lines.keys
        return None if keys.null_count == len(keys) else strings_of(keys)

    @property
    def values(self) -> pa.Array:
        return self._lines.values

    @cached_property
    def is_event(self) -> Booleans | None:
        return self._lines.is_event

    @cached_property
    def is_unreadable(self) -> Booleans | None:
        return unpacked_rows(self._lines.note.unreadable, self.row_count)

    @property
    def original_bytes(self) -> Sequence[pa.Array]:
        return self._array(schema.KEY), self._array(schema.VALUE)

    @property
    def written(self) -> WrittenColumns | None:
        return self._lines.written

    @cached_property
    def value_sizes(self) -> Integers:
        return np.diff(strings_of(self.written_values).bounds)

    def stored_record(self, row: int) -> Fields:
        key, value = (column[row].as_py() for column in self.original_bytes)
        return 0, 0, key, value, self.headers.at(row)

    def tallied(self, rows: Integers) -> list[TalliedRows]:
        return []

    def stored_nanos(self) -> Integers | None:
        return None

    def places_of(self, literals: LiteralSet, rows: Integers) -> LiteralPlaces:
        return RecordBlock.places_of(self, literals, rows)

    def may_have_escapes(self) -> bool:
        return True

    def _decoding(self) -> Hashable:
        """Return the schemas that have become known, so that no cached block outlives an import,
        and the edits for the scan's fields."""
        schemas, note = self._segment.schemas.schemas, self._segment.schemas.note(self.numbers[0])
        new = filter(None, map(schemas.decoder, note.unknown))
        new_uses = {(each.schema.id, is_key) for each in new for is_key in (False, True)}
        return frozenset(new_uses), schemas.edits_of([*note.used, *new_uses])

    def _pages(self) -> None:
        return None

    @property
    def _lines(self) -> Lines:
        columns = self._columns
        if columns.lines is None:
            self._read_arrays(schema.KEY, schema.VALUE)
            keys, values = self.original_bytes
            columns.lines = lines_for(keys, values, self.headers, self._segment.schemas.schemas)
            columns.column_bytes += columns.lines.keys.nbytes + columns.lines.values.nbytes
            columns.column_bytes += sum(each.nbytes for each in columns.lines.written or ())
        return columns.lines
