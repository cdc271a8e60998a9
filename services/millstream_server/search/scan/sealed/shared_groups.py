"""The row groups of a sealed segment as shared rows. They use its columns and its index."""

from collections.abc import Iterator, Sequence
from functools import cached_property

from millstream_server.sealing.columns.cells import Mask
from millstream_server.sealing.columns.table import FieldTable
from millstream_server.search.scan.needles import Prefilter
from millstream_server.search.scan.sealed.rows import GroupRows
from millstream_server.search.scan.sealed.segment import SearchedSegment
from millstream_server.search.scan.shared.shared_rows import Positions, SharedRows, Step
from millstream_server.search.scan.source import Selection
from millstream_server.storage.batches.kafka_records import Fields


class _SealedRows(SharedRows):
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
        return self._segment.fields([self._rows.number], self._names)

    def may_match(self, query: str) -> bool:
        return bool(self._segment.may_match(query, [self._rows.number]))

    def candidates(self, wanted: Mask, prefilter: Prefilter | None) -> Iterator[tuple[int, Fields]]:
        for _, _, offset, _, fields in self._rows.candidates(wanted, prefilter, backwards=True):
            yield self._row_at[offset], fields

    def _values(self, rows: Positions) -> Sequence[bytes | None]:
        return self._rows.values(rows)

    @cached_property
    def _row_at(self) -> dict[int, int]:
        return {offset: row for row, offset in enumerate(self.offsets.tolist())}


def sealed_steps(
    segment: SearchedSegment,
    numbers: Sequence[int],
    selection: Selection,
    topic: str,
    names: Sequence[str],
) -> Iterator[Step]:
    """Yield the row groups with these numbers, which are the blocks of a source, the last first."""
    segment.read_ahead.expect(numbers[::-1])
    for index in reversed(range(len(numbers))):
        yield _SealedRows(segment, numbers[index], selection, topic, names), index
