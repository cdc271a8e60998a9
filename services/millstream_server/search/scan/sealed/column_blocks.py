"""The row groups of a sealed segment as blocks of columns, which also use its index."""

from collections.abc import Iterator, Sequence
from functools import cached_property

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.table import FieldTable
from millstream_server.search.scan.column_block import ColumnBlock, Positions
from millstream_server.search.scan.messages import ScanFilter
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.scan.sealed.rows import GroupRows
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.source import Selection
from millstream_server.storage.batches.kafka_records import Fields


class SealedBlock(ColumnBlock):
    """One row group."""

    def __init__(
        self,
        segment: SearchedSegment,
        number: int,
        selection: Selection,
        topic: str,
        names: Sequence[str],
    ) -> None:
        self._segment = segment
        self._names = names
        self._rows = rows = GroupRows(segment, number, cached=False)
        wanted = rows.selected(selection.offsets, selection.times_ms)
        super().__init__(topic, rows.offsets, rows.sort_ms, wanted)

    @cached_property
    def table(self) -> FieldTable:
        """The stored columns of the named fields."""
        return self._segment.fields([self._rows.number], self._names)

    def may_match(self, wanted: ScanFilter) -> bool:
        """False if the summaries or the bitmaps rule the row group out."""
        return bool(self._segment.may_match(wanted, [self._rows.number]))

    def candidates(self, wanted: Mask, prefilter: Prefilter | None) -> Iterator[tuple[int, Fields]]:
        """Yield the wanted rows, the last first, except some that the prefilter excludes."""
        for _, _, offset, _, fields in self._rows.candidates(wanted, prefilter, backwards=True):
            yield self._row_at[offset], fields

    def values(self, rows: Positions) -> Sequence[bytes | None]:
        """Return the values of some rows."""
        return self._rows.values(rows)

    @cached_property
    def _row_at(self) -> dict[int, int]:
        return {offset: row for row, offset in enumerate(self.offsets.tolist())}
