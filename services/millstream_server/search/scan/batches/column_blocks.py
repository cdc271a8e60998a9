"""Extracts blocks of columns from the records of batches. No I/O."""

from collections.abc import Iterator, Sequence
from functools import cached_property

import numpy as np

from millstream_server.logs.columns.cells import Mask
from millstream_server.logs.columns.parsing.parsed_lines import ParsedLines
from millstream_server.logs.columns.raw_lines import RawLines
from millstream_server.logs.columns.table import FieldTable, Integers
from millstream_server.search.scan.column_block import ColumnBlock, Positions
from millstream_server.search.scan.prefilter.literals import Prefilter
from millstream_server.search.scan.source import Candidate, OnUndecodable, RecordSource, Selection
from millstream_server.storage.batches.kafka_records import Fields

_ROWS_MAX = 8192
_BYTES_MAX = 4 << 20


class _DecodedBlock(ColumnBlock):
    def __init__(self, topic: str, candidates: Sequence[Candidate], names: Sequence[str]) -> None:
        sort_ms, _, offsets, _, self._records = zip(*candidates, strict=True)
        super().__init__(topic, np.array(offsets), np.array(sort_ms), np.ones(len(offsets), bool))
        self._names = names

    @cached_property
    def table(self) -> FieldTable:
        _, _, _, values, headers = zip(*self._records, strict=True)
        return ParsedLines(RawLines.of(values, headers)).table(self._names)

    def candidates(self, wanted: Mask, prefilter: Prefilter | None) -> Iterator[tuple[int, Fields]]:
        if prefilter is not None:
            data, ends = self._joined
            positions = prefilter.positions_in(data)
            if positions is not None:
                has_literal = np.zeros(len(wanted), bool)
                has_literal[ends.searchsorted(positions, "right")] = True
                wanted = wanted & has_literal
        rows = wanted.nonzero()[0][::-1].tolist()
        return zip(rows, map(self._records.__getitem__, rows), strict=True)

    def values(self, rows: Positions) -> Sequence[bytes | None]:
        return [self._records[row][3] for row in rows.tolist()]

    @cached_property
    def _joined(self) -> tuple[bytes, Integers]:
        """The bytes of all records, and the position after each of them."""
        contents = list(map(_content, self._records))
        return b"".join(contents), np.cumsum(list(map(len, contents)))


def decoded_blocks(
    source: RecordSource,
    selection: Selection,
    topic: str,
    names: Sequence[str],
    on_undecodable: OnUndecodable,
) -> Iterator[tuple[int, ColumnBlock]]:
    """Yield the selected records of a source, the last first. Small batches are joined, because
    each block has a fixed cost for each query."""
    found: list[Candidate] = []
    size_bytes = 0
    last_index = 0
    since_ms = selection.times_ms.start
    until_ms = selection.times_ms.stop
    for index, decode in source.blocks(selection):
        try:
            block = decode()
            for candidate in () if block is None else block.candidates:
                sort_ms, _, _, _, (_, _, _, value, _) = candidate
                if not since_ms <= sort_ms < until_ms:
                    continue
                if len(found) >= _ROWS_MAX or size_bytes >= _BYTES_MAX:
                    yield last_index, _DecodedBlock(topic, found[::-1], names)
                    found = []
                    size_bytes = 0
                last_index = last_index if found else index
                found.append(candidate)
                size_bytes += len(value or b"")
        except ValueError as error:
            on_undecodable(source.offsets(range(index, index + 1)).start, str(error))
    if found:
        yield last_index, _DecodedBlock(topic, found[::-1], names)


def _content(record: Fields) -> bytes:
    _, _, key, value, headers = record
    if key is None and not headers:
        return value or b""
    parts = [part for name, content in headers for part in (name.encode(), content or b"")]
    return b"".join([value or b"", key or b"", *parts])
