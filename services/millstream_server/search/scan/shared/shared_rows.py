"""Consecutive records that all queries of a scan share, so that each is decoded and parsed once."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property

import numpy as np
from numpy.typing import NDArray

from millstream_server.logs.line.fields import Line
from millstream_server.logs.patterns.signatures import Signature, signature_of
from millstream_server.sealing.columns.cells import IRREGULAR, Mask, Readings, Verdict, as_readings
from millstream_server.sealing.columns.extraction import Lines, extract
from millstream_server.sealing.columns.table import FieldTable, Integers
from millstream_server.search.scan.needles import Prefilter
from millstream_server.search.scan.shared.old_lines import is_old
from millstream_server.search.scan.source import Candidate, RecordSource, Selection
from millstream_server.storage.batches.kafka_records import Fields

_ROWS_MAX = 8192
_BYTES_MAX = 4 << 20

Positions = NDArray[np.intp]


class SharedRows(ABC):
    """A ``Table`` of rows in the order of their offsets, which keeps what queries compute."""

    def __init__(self, topic: str, offsets: Integers, sort_ms: Integers, wanted: Mask) -> None:
        self.offsets = offsets
        self.sort_ms = sort_ms
        #: The rows at the offsets and in the time range of the scan.
        self.wanted = wanted
        self._topic = topic
        self._lines: dict[int, Line] = {}
        self._signatures: dict[int, Signature] = {}
        self._readings: dict[str, list[Readings | None]] = {}
        self._irregular: dict[str, Mask] = {}
        self._is_dated = np.zeros(len(offsets), bool)
        self._is_old = np.zeros(len(offsets), bool)

    @property
    @abstractmethod
    def table(self) -> FieldTable:
        """The cells of the fields that the queries name."""

    @abstractmethod
    def candidates(self, wanted: Mask, prefilter: Prefilter | None) -> Iterator[tuple[int, Fields]]:
        """Yield the wanted rows, the last first, except some that the prefilter excludes."""

    @abstractmethod
    def _values(self, rows: Positions) -> Sequence[bytes | None]: ...

    def may_match(self, query: str) -> bool:
        """False if an index shows that no row matches."""
        return True

    def irregular(self, field: str) -> Mask:
        """Return the rows whose lines must be parsed for a field."""
        if (rows := self._irregular.get(field)) is None:
            rows = self._irregular[field] = self.table.cells(field).irregular()
        return rows

    def test(self, field: str, accepts: Callable[[Readings], bool]) -> Verdict:
        """Return the rows with an accepted cell."""
        cells = self.table.cells(field)
        if (readings := self._readings.get(field)) is None:
            readings = [None if cell is IRREGULAR else as_readings(cell) for cell in cells.distinct]
            self._readings[field] = readings
        is_accepted = [cell is not None and accepts(cell) for cell in readings]
        certain = np.array(is_accepted, bool).take(cells.codes)
        return Verdict(certain, certain | self.irregular(field))

    def undecided(self) -> Verdict:
        """Return the verdict that any row may match."""
        return self.table.undecided()

    def line(self, row: int, fields: Fields) -> Line:
        """Return the line of a candidate."""
        if (line := self._lines.get(row)) is None:
            line = self._lines[row] = Line(self._topic, *fields[2:])
        return line

    def signature(self, row: int, line: Line) -> Signature:
        """Return the signature of a row's line."""
        if (signature := self._signatures.get(row)) is None:
            signature = self._signatures[row] = signature_of(line)
        return signature

    def old(self, wanted: Mask) -> Mask:
        """Return the wanted rows whose lines are much older than their records."""
        if len(rows := (wanted & ~self._is_dated).nonzero()[0]):
            self._is_old[rows] = list(map(is_old, self._values(rows), self.sort_ms[rows].tolist()))
            self._is_dated |= wanted
        return wanted & self._is_old


#: Some rows, and the index of the source's block that has the last of them.
Step = tuple[SharedRows, int]


class _DecodedRows(SharedRows):
    def __init__(self, topic: str, candidates: Sequence[Candidate], names: Sequence[str]) -> None:
        sort_ms, _, offsets, _, self._records = zip(*candidates, strict=True)
        super().__init__(topic, np.array(offsets), np.array(sort_ms), np.ones(len(offsets), bool))
        self._names = names

    @cached_property
    def table(self) -> FieldTable:
        _, _, _, values, headers = zip(*self._records, strict=True)
        return extract(self._names, Lines(values, headers))

    def candidates(self, wanted: Mask, prefilter: Prefilter | None) -> Iterator[tuple[int, Fields]]:
        if prefilter is not None:
            data, ends = self._joined
            if (positions := prefilter.positions_in(data)) is not None:
                has_needle = np.zeros(len(wanted), bool)
                has_needle[ends.searchsorted(positions, "right")] = True
                wanted = wanted & has_needle
        rows = wanted.nonzero()[0][::-1].tolist()
        return zip(rows, map(self._records.__getitem__, rows), strict=True)

    def _values(self, rows: Positions) -> Sequence[bytes | None]:
        return [self._records[row][3] for row in rows.tolist()]

    @cached_property
    def _joined(self) -> tuple[bytes, Integers]:
        """The bytes of all records, and the position after each of them."""
        contents = list(map(_content, self._records))
        return b"".join(contents), np.cumsum(list(map(len, contents)))


def decoded_steps(
    source: RecordSource,
    selection: Selection,
    topic: str,
    names: Sequence[str],
    on_undecodable: Callable[[int, str], None],
) -> Iterator[Step]:
    """Yield the selected records of a source, the last first. Small batches are joined, because
    each step has a fixed cost for each query."""
    found: list[Candidate] = []
    size_bytes = last_index = 0
    since_ms, until_ms = selection.times_ms.start, selection.times_ms.stop
    for index, decode in source.blocks(selection):
        try:
            for candidate in () if (block := decode()) is None else block.candidates:
                if not since_ms <= candidate[0] < until_ms:
                    continue
                if len(found) >= _ROWS_MAX or size_bytes >= _BYTES_MAX:
                    yield _DecodedRows(topic, found[::-1], names), last_index
                    found, size_bytes = [], 0
                last_index = last_index if found else index
                found.append(candidate)
                size_bytes += len(candidate[4][3] or b"")
        except ValueError as error:
            on_undecodable(source.offsets(range(index, index + 1)).start, str(error))
    if found:
        yield _DecodedRows(topic, found[::-1], names), last_index


def _content(record: Fields) -> bytes:
    _, _, key, value, headers = record
    if key is None and not headers:
        return value or b""
    parts = [part for name, content in headers for part in (name.encode(), content or b"")]
    return b"".join([value or b"", key or b"", *parts])
